//! The client properties of a schema registry, under the names of Confluent's clients.

use super::layer::Layer;
use super::{ClientSettings, TOKEN};
use crate::cli::CliError;
use crate::config::Secret;
use crate::registry::client::{RegistryUrl, basic_login};
use crate::security::tls::TlsClient;

pub(super) const REGISTRY_URL: &str = "schema.registry.url";
pub(super) const USER_INFO: &str = "basic.auth.user.info";
const BEARER_TOKEN: &str = "bearer.auth.token";
const LOGIN_SOURCE: &str = "basic.auth.credentials.source";
const PREFIX: &str = "schema.registry.";

/// Removes the optional prefix from the name of a login's property.
pub(super) fn unprefixed(name: &str) -> &str {
    name.strip_prefix(PREFIX).filter(|it| is_of_login(it)).unwrap_or(name)
}

fn is_of_login(name: &str) -> bool {
    [USER_INFO, BEARER_TOKEN, LOGIN_SOURCE].contains(&name)
}

pub(super) fn is_of_registry(name: &str) -> bool {
    name == REGISTRY_URL
        || is_of_login(unprefixed(name))
        || name.starts_with("schema.registry.ssl.")
}

/// Drops the properties of `lower` that belong to another registry or login than those of `higher`.
pub(super) fn drop_replaced(higher: &Layer, lower: &mut Layer) {
    let urls = |text: &str| {
        Vec::from_iter(text.split(',').map(|it| it.trim().trim_end_matches('/').to_owned()))
    };
    if let Some((chosen, known)) =
        higher.get(REGISTRY_URL).map(urls).zip(lower.get(REGISTRY_URL).map(urls))
        && !chosen.iter().all(|it| known.contains(it))
    {
        lower.properties.retain(|name, _| !is_of_registry(name));
    }
    if higher.has(USER_INFO) || higher.has(BEARER_TOKEN) {
        lower.properties.retain(|name, _| !is_of_login(name));
    }
}

impl ClientSettings {
    /// Applies the URLs from the command line, which `option` names in messages.
    pub(in crate::cli) fn for_registry(
        self,
        option: &str,
        urls: Option<&str>,
    ) -> Result<Self, CliError> {
        if let Some(problem) = self.merged.registry_problem {
            return Err(CliError::Message(problem));
        }
        let mut merged = Layer::default();
        // Properties on the command line belong to the URLs on it, whichever registry a file names.
        let typed = self
            .merged
            .properties
            .iter()
            .filter(|(name, it)| is_of_registry(name) && it.written.starts_with("-X "));
        merged.properties.extend(typed.map(|(name, it)| (name.clone(), it.clone())));
        if let Some(urls) = urls {
            merged.set(REGISTRY_URL, urls.to_owned(), option.to_owned())?;
        }
        merged.complete_from(self.merged);
        Ok(Self { merged, addresses: self.addresses })
    }

    pub(in crate::cli) fn registry_urls(&self) -> Result<Option<Vec<RegistryUrl>>, CliError> {
        let Some(given) = self.merged.properties.get(REGISTRY_URL) else { return Ok(None) };
        let urls = RegistryUrl::list(&given.value.0, self.has_tls());
        urls.map(Some).map_err(|problem| failure!("{}: {problem}", given.written))
    }

    /// The header `authorization` from the registry's own properties.
    pub(in crate::cli) fn registry_login(&self) -> Option<Secret> {
        let basic = self.merged.get(USER_INFO).filter(|it| !it.is_empty()).map(basic_login);
        self.bearer(BEARER_TOKEN).or(basic)
    }

    /// The header `authorization` for the token of `--token-file` and its like.
    pub(in crate::cli) fn token_login(&self) -> Option<Secret> {
        self.bearer(TOKEN)
    }

    fn bearer(&self, name: &str) -> Option<Secret> {
        self.merged
            .get(name)
            .filter(|it| !it.is_empty())
            .map(|it| Secret(format!("Bearer {}", it.trim())))
    }

    pub(in crate::cli) fn has_only_sasl_login(&self) -> bool {
        self.protocol().has_sasl() && self.registry_login().is_none()
    }

    pub(in crate::cli) fn registry_inherits_login(&self) -> bool {
        self.merged.get(LOGIN_SOURCE).is_some_and(|it| it.eq_ignore_ascii_case("SASL_INHERIT"))
    }

    /// Loads the stores of `schema.registry.ssl.*`, completed by `ssl.*`. Without the former it
    /// reuses `of_brokers`, since a store in a pipe can be read only once.
    pub(in crate::cli) fn registry_tls(
        &self,
        of_brokers: Option<&TlsClient>,
    ) -> Result<TlsClient, CliError> {
        let mut merged = Layer::default();
        for (name, property) in &self.merged.properties {
            if let Some(name) = name.strip_prefix(PREFIX).filter(|it| it.starts_with("ssl.")) {
                merged.set(name, property.value.0.clone(), property.written.clone())?;
            }
        }
        if let Some(tls) = of_brokers.filter(|_| merged.properties.is_empty()) {
            return Ok(tls.clone());
        }
        merged.complete_from(self.merged.clone());
        let settings = Self { merged, addresses: self.addresses };
        let mut options = settings.security_options();
        settings.load_key_files(&mut options)?;
        TlsClient::load(&options).map_err(|error| CliError::Message(error.0))
    }
}
