//! Has `apache-avro` validate the definitions of records, enums and fixed types.
//!
//! The library gets one definition at a time, without the types of its fields. On a whole schema it
//! copies a type for each alias and each enclosing record, and refuses forward references and
//! defaults that Java accepts.

use apache_avro::error::Details;
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator,
};
use apache_avro::{AvroResult, Schema};
use serde_json::{Value, json};

use super::model::AvroField;
use super::text::excerpt;
use crate::ordered::OrderedJson;

/// Limit on a name or a namespace. It bounds the cost of a comparison.
pub(super) const NAME_BYTES_MAX: usize = 1000;

/// Java allows the letters and digits of all scripts, if they are one UTF-16 unit long.
pub(super) fn is_name(name: &str) -> bool {
    let is_allowed = |it: char| it == '_' || (it.is_alphanumeric() && it.len_utf16() == 1);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|it: char| !it.is_numeric())
        && name.chars().all(is_allowed)
}

pub(super) fn invalid_name(what: &str, name: &str) -> String {
    format!(
        "'{}' is not a valid {what}: use 1 to {NAME_BYTES_MAX} letters, digits and underscores, \
         and do not start with a digit",
        excerpt(name)
    )
}

struct JavaNameRule;

impl SchemaNameValidator for JavaNameRule {
    /// Returns the start of the short name, and is only given short names.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        if is_name(name) { Ok(0) } else { Err(Details::InvalidSchemaName(name.into(), "").into()) }
    }
}

impl RecordFieldNameValidator for JavaNameRule {
    fn validate(&self, name: &str) -> AvroResult<()> {
        if is_name(name) { Ok(()) } else { Err(Details::FieldName(name.into()).into()) }
    }
}

impl EnumSymbolNameValidator for JavaNameRule {
    fn validate(&self, name: &str) -> AvroResult<()> {
        if is_name(name) { Ok(()) } else { Err(Details::EnumSymbolName(name.into()).into()) }
    }
}

fn check(outline: Value) -> Result<(), String> {
    // The library keeps the first validators that it is given, and refuses later ones.
    _ = validator::set_schema_name_validator(Box::new(JavaNameRule));
    _ = validator::set_record_field_name_validator(Box::new(JavaNameRule));
    _ = validator::set_enum_symbol_name_validator(Box::new(JavaNameRule));
    Schema::parse(outline).map(drop).map_err(|error| match error.details() {
        Details::InvalidSchemaName(name, _) => invalid_name("type name", name),
        Details::FieldName(name) => invalid_name("field name", name),
        Details::EnumSymbolName(name) => invalid_name("enum symbol", name),
        _ => excerpt(&error.to_string()),
    })
}

pub(super) fn check_record(name: &str, fields: &[AvroField]) -> Result<(), String> {
    let mut outline = json!({"type": "record", "name": name});
    outline["fields"] = fields.iter().map(|it| json!({"name": it.name, "type": "null"})).collect();
    check(outline)
}

pub(super) fn check_enum(
    name: &str,
    symbols: &[&str],
    default: Option<&str>,
) -> Result<(), String> {
    let mut outline = json!({"type": "enum", "name": name, "symbols": symbols});
    if let Some(default) = default {
        outline["default"] = default.into();
    }
    check(outline)
}

/// Returns the size.
pub(super) fn check_fixed(name: &str, size: Option<&OrderedJson>) -> Result<usize, String> {
    /// The length of Java's largest array.
    const SIZE_MAX: usize = i32::MAX as usize - 8;
    let size = size.and_then(|it| it.to_string().parse().ok()).filter(|&it| it <= SIZE_MAX);
    let size = size.ok_or_else(|| format!("a fixed type needs a 'size' from 0 to {SIZE_MAX}"))?;
    check(json!({"type": "fixed", "name": name, "size": size})).map(|()| size)
}
