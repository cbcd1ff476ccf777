//! The query of a URL.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::failure::ApiError;

/// Limit on the bytes of a value: a name travels in a string of Kafka's protocol.
const VALUE_BYTES_MAX: usize = 32_000;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct UrlQuery(BTreeMap<String, String>);

impl UrlQuery {
    pub(super) fn parse(text: &str) -> Self {
        let decoded = |text: &str| {
            percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
        };
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (decoded(name), decoded(value))).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, ApiError> {
        let value = self.get(name).filter(|it| it.len() <= VALUE_BYTES_MAX);
        value.ok_or_else(|| ApiError::invalid(format!("{name} is missing or too long")))
    }
}
