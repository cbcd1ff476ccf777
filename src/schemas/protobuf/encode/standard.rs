//! The messages of `google.protobuf` whose JSON is not an object of their fields.

use prost::Message;
use prost::encoding::{bytes, string};
use prost_reflect::MessageDescriptor;
use prost_reflect::prost_types::{Duration, Timestamp};
use serde::de::Error as _;
use serde_json::value::RawValue;
use serde_json::{Error, Result};

use super::layout::{MessageLayout, PoolLayouts};
use super::scalars::{from_base64, unquoted};
use super::writer::MessageWriter;
use crate::ordered::{RepeatedKeys, raw_members};
use crate::protobuf::decode::{FORMATTED, is_value_in_any, message_of_url, standard_name};

/// The years 1 to 9999, and 10,000 years, as `timestamp.proto` and `duration.proto` demand.
const TIMESTAMP_SECONDS: core::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

impl MessageWriter<'_> {
    pub(super) fn standard_message(
        &mut self,
        message: &MessageLayout,
        json: &RawValue,
    ) -> Result<()> {
        let number = match (standard_name(&message.descriptor), json.get().as_bytes().first()) {
            ("Any", _) => return self.any(&message.descriptor, json),
            // The decoder prints the fields of a value that has no standard string.
            (name, Some(b'{')) if FORMATTED.contains(&name) => {
                return self.fields(message, json, None);
            }
            (name, _) if FORMATTED.contains(&name) => return self.formatted(name, json),
            ("Value", Some(b'n')) => 1,
            ("Value", Some(b'"')) => 3,
            ("Value", Some(b't' | b'f')) => 4,
            ("Value", Some(b'{')) => 5,
            ("Value", Some(b'[')) => 6,
            ("Value", _) => 2,
            _ => 1,
        };
        self.field(message.numbered::<Error>(number)?, json)
    }

    fn formatted(&mut self, name: &str, json: &RawValue) -> Result<()> {
        let text = unquoted(json.get()).map_err(Error::custom)?;
        let (bytes, expected) = match name {
            "Timestamp" => (
                text.and_then(|it| timestamp(&it)),
                "a time such as \"2026-01-31T12:00:00Z\", in whole nanoseconds and not in a leap second",
            ),
            "Duration" => (
                text.and_then(|it| duration(&it)),
                "a duration such as \"1.5s\", in whole nanoseconds",
            ),
            _ => (text.and_then(|it| field_mask(&it)), "paths such as \"id,user.firstName\""),
        };
        let mismatch = || Error::custom(format!("expected {expected}, found {:.100}", json.get()));
        self.out.extend(bytes.ok_or_else(mismatch)?);
        Ok(())
    }

    fn any(&mut self, any: &MessageDescriptor, json: &RawValue) -> Result<()> {
        let members = raw_members(json.get(), RepeatedKeys::Refused)?;
        if members.is_empty() {
            return Ok(());
        }
        let member = |key: &str| members.iter().find(|it| it.0 == key).map(|it| it.1);
        let url = member("@type").ok_or_else(|| Error::custom("an Any needs the key \"@type\""))?;
        let url: String = serde_json::from_str(url.get())?;
        if !url.contains('/') {
            return Err(Error::custom(
                "expected a type such as \"type.googleapis.com/shop.Order\"",
            ));
        }
        string::encode(1, &url, &mut self.out);
        match (
            message_of_url(any.parent_pool(), &url),
            member("value").filter(|_| members.len() == 2),
        ) {
            (Some(message), Some(value)) if is_value_in_any(&message) => {
                self.packed(&message, |writer, layout| writer.message(layout, value))
            }
            (Some(message), _)
                if !is_value_in_any(&message) || standard_name(&message) == "Empty" =>
            {
                self.packed(&message, |writer, layout| {
                    writer.nested(|writer| writer.fields(layout, json, Some("@type")))
                })
            }
            (Some(_), _) => {
                Err(Error::custom(format!("an Any of {url} has only the key \"value\"")))
            }
            (None, Some(value)) => {
                let text: String = serde_json::from_str(value.get())?;
                let data = from_base64(&text).map_err(Error::custom)?;
                if !data.is_empty() {
                    bytes::encode(2, &data, &mut self.out);
                }
                Ok(())
            }
            (None, None) => Err(Error::custom(format!("the schema has no message for {url}"))),
        }
    }

    /// Writes the value of an `Any`.
    fn packed(
        &mut self,
        message: &MessageDescriptor,
        inside: impl FnOnce(&mut MessageWriter<'_>, &MessageLayout) -> Result<()>,
    ) -> Result<()> {
        self.unless_empty(2, |writer| {
            if let Some(layout) = writer.layouts.find(message) {
                return inside(writer, layout);
            }
            // A standard message that the schema does not import is of another pool.
            let layouts = PoolLayouts::new(message);
            let mut inner = MessageWriter::new(&layouts, core::mem::take(&mut writer.out));
            inner.depth = writer.depth;
            let written = inside(&mut inner, &layouts.messages[0]);
            (writer.out, writer.path) = (inner.out, inner.path);
            written
        })
    }
}

/// prost-types drops all digits after the ninth.
fn is_in_nanoseconds(text: &str) -> bool {
    let fraction = text.split_once('.').map_or("", |it| it.1);
    fraction.bytes().take_while(u8::is_ascii_digit).skip(9).all(|it| it == b'0')
}

/// prost-types would also guess a missing time zone, and move a leap second to the one before.
fn timestamp(text: &str) -> Option<Vec<u8>> {
    let has_form = |text: &str, form: &str| {
        let fits = |(found, wanted): (u8, u8)| match wanted {
            b'0'..=b'9' => (b'0'..=wanted).contains(&found),
            _ => found == wanted,
        };
        text.len() == form.len() && text.bytes().zip(form.bytes()).all(fits)
    };
    let (start, rest) = text.split_at_checked(19)?;
    let zone = rest.trim_start_matches(|it: char| it == '.' || it.is_ascii_digit());
    let is_valid = has_form(start, "9999-99-99T99:99:59")
        && ["Z", "+99:99", "-99:99"].iter().any(|it| has_form(zone, it))
        && is_in_nanoseconds(rest);
    let time: Timestamp = is_valid.then(|| text.parse().ok())??;
    TIMESTAMP_SECONDS.contains(&time.seconds).then(|| time.encode_to_vec())
}

fn duration(text: &str) -> Option<Vec<u8>> {
    let span: Duration = text.parse().ok()?;
    let is_valid = is_in_nanoseconds(text) && span.seconds.unsigned_abs() <= DURATION_SECONDS_MAX;
    is_valid.then(|| span.encode_to_vec())
}

fn field_mask(text: &str) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    for path in text.split(',').filter(|_| !text.is_empty()) {
        if path.is_empty() || path.contains('_') {
            return None;
        }
        let mut declared = String::new();
        for letter in path.chars() {
            declared.extend(letter.is_ascii_uppercase().then_some('_'));
            declared.push(letter.to_ascii_lowercase());
        }
        string::encode(1, &declared, &mut out);
    }
    Some(out)
}
