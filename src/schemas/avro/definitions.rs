//! Validates the definitions of records, enums and fixed types, by the rules of Avro's Java library.

use std::collections::BTreeSet;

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

fn check_name(what: &str, name: &str) -> Result<(), String> {
    if is_name(name) { Ok(()) } else { Err(invalid_name(what, name)) }
}

fn check_members<'a>(what: &str, mut names: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    names.try_for_each(|name| {
        check_name(what, name)?;
        if seen.insert(name) {
            Ok(())
        } else {
            Err(format!("duplicate {what} '{}'", excerpt(name)))
        }
    })
}

pub(super) fn check_record(name: &str, fields: &[AvroField]) -> Result<(), String> {
    check_name("type name", name)?;
    check_members("field name", fields.iter().map(|it| &*it.name))
}

pub(super) fn check_enum(
    name: &str,
    symbols: &[&str],
    default: Option<&str>,
) -> Result<(), String> {
    check_name("type name", name)?;
    check_members("enum symbol", symbols.iter().copied())?;
    match default.filter(|it| !symbols.contains(it)) {
        Some(other) => Err(format!("the default '{}' is not a symbol of the enum", excerpt(other))),
        None => Ok(()),
    }
}

/// Returns the size.
pub(super) fn check_fixed(name: &str, size: Option<&OrderedJson>) -> Result<usize, String> {
    /// The length of Java's largest array.
    const SIZE_MAX: usize = i32::MAX as usize - 8;
    let size = size.and_then(|it| it.to_string().parse().ok()).filter(|&it| it <= SIZE_MAX);
    let size = size.ok_or_else(|| format!("a fixed type needs a 'size' from 0 to {SIZE_MAX}"))?;
    check_name("type name", name).map(|()| size)
}
