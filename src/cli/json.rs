//! The values that commands print, as JSON or as text tables.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};
use serde_json::value::RawValue;

use super::table::Table;
use super::units;

/// A JSON value.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Json {
    Null,
    Bool(bool),
    /// An integer.
    Number(i128),
    /// A floating-point number.
    Real(f64),
    /// A size in bytes. Text output scales it to a suitable unit.
    Bytes(u64),
    /// A duration in nanoseconds. JSON output shows seconds, and text output a suitable unit.
    Nanos(u64),
    Text(String),
    /// One line of JSON, whose numbers and order of fields are kept.
    Raw(String),
    List(Vec<Json>),
    /// An object whose fields keep their order.
    Object(Vec<(String, Json)>),
}

impl Json {
    pub(super) fn object<const N: usize>(fields: [(&str, Self); N]) -> Self {
        Self::Object(Self::fields(fields))
    }

    /// Builds the fields of an object that gets further fields later.
    pub(super) fn fields<'a>(
        fields: impl IntoIterator<Item = (&'a str, Self)>,
    ) -> Vec<(String, Self)> {
        fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    pub(super) fn text(value: impl ToString) -> Self {
        Self::Text(value.to_string())
    }

    /// Converts a size reported by a broker. A negative size means unknown and becomes null.
    pub(super) fn size(bytes: i64) -> Self {
        u64::try_from(bytes).map_or(Self::Null, Self::Bytes)
    }

    pub(super) fn list(values: impl IntoIterator<Item = Self>) -> Self {
        Self::List(values.into_iter().collect())
    }

    pub(super) fn ids(nodes: &[i32]) -> Self {
        Self::list(nodes.iter().copied().map(Self::from))
    }

    /// Builds a field from arbitrary bytes. Bytes that are not UTF-8 are base64-encoded, and the
    /// field name gets the suffix `_base64`.
    pub(super) fn bytes(name: &str, bytes: Option<&[u8]>) -> (String, Self) {
        match bytes.map(|bytes| (bytes, str::from_utf8(bytes))) {
            None => (name.to_owned(), Self::Null),
            Some((_, Ok(text))) => (name.to_owned(), Self::text(text)),
            Some((bytes, Err(_))) => (format!("{name}_base64"), Self::Text(STANDARD.encode(bytes))),
        }
    }

    /// Renders the value as indented text: one field per line, and lists of uniform objects as
    /// tables.
    pub(super) fn outline(&self) -> String {
        let mut text = String::new();
        self.write_outline(0, &mut text);
        text
    }

    fn write_outline(&self, indent: usize, text: &mut String) {
        let room = " ".repeat(indent);
        match self {
            Self::Object(fields) => {
                let simple = fields.iter().filter(|(_, value)| value.cell().is_some());
                let width = simple.map(|(name, _)| name.len()).max().unwrap_or(0);
                for (name, value) in fields {
                    if let Some(cell) = value.cell() {
                        *text += &format!("{room}{name:<width$}  {cell}\n");
                    } else {
                        *text += &format!("{room}{name}\n");
                        value.write_outline(indent + 2, text);
                    }
                }
            }
            Self::List(values) => match self.as_table(str::to_owned) {
                Some(table) => *text += &table.render(indent),
                None => values.iter().for_each(|value| value.write_outline(indent, text)),
            },
            other => *text += &format!("{room}{}\n", other.cell().unwrap_or_default()),
        }
    }

    /// Renders a list of uniform objects as a table with uppercase headings. Returns `None` for any
    /// other value.
    pub(super) fn table(&self) -> Option<String> {
        // Drop unit suffixes from headings, since each value shows its own unit.
        let headline = |name: &str| {
            let name = name.trim_end_matches("_bytes").replace("_seconds", "_time");
            name.to_uppercase().replace('_', " ")
        };
        Some(self.as_table(headline)?.render(0))
    }

    /// Builds a table if the value is a list of objects with the same scalar fields.
    fn as_table(&self, headline: impl Fn(&str) -> String) -> Option<Table> {
        let Self::List(values) = self else { return None };
        let Some(Self::Object(first)) = values.first() else { return None };
        let names: Vec<&str> = first.iter().map(|(name, _)| name.as_str()).collect();
        let headlines: Vec<String> = names.iter().map(|name| headline(name)).collect();
        let mut table = Table::new(&headlines.iter().map(String::as_str).collect::<Vec<_>>());
        for value in values {
            let Self::Object(fields) = value else { return None };
            let same = fields.iter().map(|(name, _)| name).eq(names.iter());
            let cells: Option<Vec<String>> = fields.iter().map(|(_, value)| value.cell()).collect();
            table.row(cells.filter(|_| same)?);
        }
        Some(table)
    }

    /// Formats a scalar or an empty list as a table cell. Returns `None` for nested values.
    fn cell(&self) -> Option<String> {
        match self {
            Self::Null => Some("-".to_owned()),
            Self::Bool(value) => Some(if *value { "yes" } else { "no" }.to_owned()),
            Self::Number(value) => Some(value.to_string()),
            Self::Real(value) => Some(value.to_string()),
            Self::Bytes(bytes) => Some(units::bytes(*bytes)),
            Self::Nanos(nanos) => Some(units::nanos(*nanos)),
            Self::Text(text) | Self::Raw(text) => Some(text.escape_debug().to_string()),
            Self::List(values) if values.is_empty() => Some("none".to_owned()),
            Self::Object(_) | Self::List(_) => None,
        }
    }

    /// Appends the value to `out` as single-line JSON.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let mut serializer = serde_json::Serializer::with_formatter(out, TerminalFormatter);
        self.serialize(&mut serializer).expect("names are strings, and a vector takes all bytes");
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => to.serialize_none(),
            Self::Bool(value) => to.serialize_bool(*value),
            Self::Number(value) => to.serialize_i128(*value),
            Self::Real(value) => to.serialize_f64(*value),
            Self::Bytes(bytes) => to.serialize_u64(*bytes),
            Self::Nanos(nanos) => to.serialize_f64(*nanos as f64 / 1e9),
            Self::Text(text) => to.serialize_str(text),
            Self::Raw(text) => match serde_json::from_str::<&RawValue>(text) {
                Ok(json) => json.serialize(to),
                Err(_) => to.serialize_str(text),
            },
            Self::List(values) => to.collect_seq(values),
            Self::Object(fields) => to.collect_map(fields.iter().map(|(name, it)| (name, it))),
        }
    }
}

/// The released forms that differ from serde_json's: numbers have neither an exponent nor `.0`,
/// and backspace, form feed and DEL are escaped by their codes.
struct TerminalFormatter;

impl Formatter for TerminalFormatter {
    fn write_f64<W: ?Sized + Write>(&mut self, out: &mut W, value: f64) -> io::Result<()> {
        write!(out, "{value}")
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        text: &str,
    ) -> io::Result<()> {
        match text.contains('\x7f') {
            true => out.write_all(text.replace('\x7f', "\\u007f").as_bytes()),
            false => out.write_all(text.as_bytes()),
        }
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        match escape {
            CharEscape::Backspace => out.write_all(b"\\u0008"),
            CharEscape::FormFeed => out.write_all(b"\\u000c"),
            other => CompactFormatter.write_char_escape(out, other),
        }
    }
}

macro_rules! from_number {
    ($($number:ty)*) => {
        $(impl From<$number> for Json {
            fn from(value: $number) -> Self {
                Self::Number(i128::from(value))
            }
        })*
    };
}
from_number!(i16 i32 i64 u32 u64);

impl<T: Into<Self>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl From<usize> for Json {
    fn from(value: usize) -> Self {
        Self::Number(value as i128)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_order_numbers_and_escapes_keep_their_released_forms() {
        let reals = [2.0, -0.0, 1e21, 1e-7, f64::NAN, f64::INFINITY];
        let json = Json::object([
            ("z", Json::list(reals.map(Json::Real))),
            ("a", Json::list([Json::Nanos(1500), Json::Bytes(u64::MAX), i64::MIN.into()])),
            ("a\n", Json::text("\"\\/\r\t\0\x08\x0c\x1b\x7fé")),
            ("z", Json::list([Json::object([]), Json::list([])])),
        ]);
        let mut out = Vec::new();
        json.write(&mut out);
        let expected = concat!(
            r#"{"z":[2,-0,1000000000000000000000,0.0000001,null,null],"#,
            r#""a":[0.0000015,18446744073709551615,-9223372036854775808],"#,
            r#""a\n":"\"\\/\r\t\u0000\u0008\u000c\u001b\u007fé","z":[{},[]]}"#,
        );
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn writes_what_another_parser_reads() {
        let (name, value) = Json::bytes("value", Some(b"\xff"));
        let text = "quote \" back \\ line \n bell \u{7} del \u{7f} \u{1f600}";
        let json = Json::Object(vec![
            ("text".to_owned(), Json::text(text)),
            ("list".to_owned(), Json::list([Json::Null, Json::Bool(true), Json::from(-5i64)])),
            (name, value),
            Json::bytes("key", None),
        ]);
        let mut out = Vec::new();
        json.write(&mut out);
        let parsed: serde_json::Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(parsed["text"], text);
        assert_eq!(parsed["list"], serde_json::json!([null, true, -5]));
        assert_eq!(parsed["value_base64"], "/w==");
        assert!(parsed["key"].is_null());
    }
}
