//! Chooses the records that `consume` prints.

use clap::Args;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;

use crate::record::Record;
use crate::registry::client::{FramedData, RecordPart};

// A share group would accept the records that a filter hides, and no other member would get them.
#[derive(Debug, Args)]
#[command(next_help_heading = "Filters")]
#[group(conflicts_with = "share_group")]
pub(super) struct RecordFilterArgs {
    /// Print only records whose key, after decoding, contains this text in any case
    #[arg(long, value_name = "TEXT", value_parser = pattern)]
    key_contains: Option<Regex>,
    /// Print only records whose value, after decoding, contains this text in any case
    #[arg(long, alias = "filter", value_name = "TEXT", value_parser = pattern)]
    value_contains: Option<Regex>,
    /// Print only records whose value is JSON with this field, as in customer.city=Oslo; may be given
    /// several times
    #[arg(long = "where", value_name = "FIELD=VALUE", value_parser = crate::cli::units::key_and_value)]
    fields: Vec<(String, String)>,
}

fn pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build()
}

impl RecordFilterArgs {
    /// Whether a filter applies to a key or value that names a schema.
    pub(super) fn reads_encoded(&self, record: &Record<'_>) -> bool {
        let is_encoded = |part| FramedData::of(record, part).is_some();
        let reads_value = self.value_contains.is_some() || !self.fields.is_empty();
        self.key_contains.is_some() && is_encoded(RecordPart::Key)
            || reads_value && is_encoded(RecordPart::Value)
    }

    pub(super) fn admits(&self, record: &Record<'_>) -> bool {
        let has = |pattern: &Option<Regex>, bytes: Option<&[u8]>| {
            pattern.as_ref().is_none_or(|it| bytes.is_some_and(|bytes| it.is_match(bytes)))
        };
        let has_fields = |json: Value| {
            self.fields.iter().all(|(path, wanted)| {
                has_field(&json, path, wanted)
                    || path.contains('_') && has_field(&json, &camel_case(path), wanted)
            })
        };
        has(&self.key_contains, record.key)
            && has(&self.value_contains, record.value)
            && (self.fields.is_empty()
                || serde_json::from_slice(record.value.unwrap_or_default()).is_ok_and(has_fields))
    }
}

/// Protobuf's JSON has `itemCount` for a field that is declared as `item_count`.
fn camel_case(path: &str) -> String {
    let pairs = path.chars().zip(" ".chars().chain(path.chars())).filter(|it| it.0 != '_');
    pairs.map(|(it, previous)| if previous == '_' { it.to_ascii_uppercase() } else { it }).collect()
}

/// Any item of an array may match. Names may contain dots, as those of Avro's union branches do.
fn has_field(json: &Value, path: &str, wanted: &str) -> bool {
    match json {
        Value::Array(items) => items.iter().any(|it| has_field(it, path, wanted)),
        Value::Object(fields) => fields.iter().any(|(name, it)| {
            let rest = match path.strip_prefix(name.as_str()) {
                Some("") => Some(""),
                // Avro wraps the value of a union in an object with one field.
                None if path.is_empty() && fields.len() == 1 => Some(""),
                rest => rest.and_then(|it| it.strip_prefix('.')),
            };
            rest.is_some_and(|rest| has_field(it, rest, wanted))
        }),
        _ if !path.is_empty() => false,
        Value::String(text) => text == wanted,
        Value::Number(number) if number.is_f64() => number.as_f64() == wanted.parse().ok(),
        other => wanted.parse::<Value>().is_ok_and(|it| it == *other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_in_arrays_and_unions() {
        let json = serde_json::json!({ "a": [{ "b": 1 }, { "b": 2.0 }], "u": { "string": "x" }, "n.m": null });
        for (path, wanted) in
            [("a.b", "1"), ("a.b", "2"), ("u", "x"), ("u.string", "x"), ("n.m", "null")]
        {
            assert!(has_field(&json, path, wanted), "{path}");
            assert!(!has_field(&json, path, "3"), "{path}");
        }
        assert!(!has_field(&json, "b", "1") && !has_field(&json, "ab", "1"));
    }
}
