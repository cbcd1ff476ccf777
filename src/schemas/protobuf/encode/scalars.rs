//! Converts one JSON value to a number, a string or bytes of Protobuf, without changing it.

use std::borrow::Cow;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::WireType;
use prost_reflect::Kind;

use crate::ordered::numbers::{BinaryFloat, check_digits, exact_integer, nearest_float};

pub(super) const NULL_VALUE: &str = "google.protobuf.NullValue";

/// Appends the value without a key. `json` is one valid JSON value.
pub(super) fn put_scalar(kind: &Kind, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
    let text = unquoted(json)?;
    let bits = match (kind, text.as_deref()) {
        (Kind::String, Some(text)) => {
            put_bytes(text.as_bytes(), out);
            return Ok(());
        }
        (Kind::Bytes, Some(text)) => return from_base64(text).map(|it| put_bytes(&it, out)),
        (Kind::Bool, None) => json.parse::<bool>().ok().map(u64::from),
        (Kind::Enum(symbols), Some(name)) => {
            symbols.get_value_by_name(name).map(|it| i64::from(it.number()).cast_unsigned())
        }
        (Kind::Enum(symbols), None) if symbols.full_name() == NULL_VALUE => {
            matches!(json, "null" | "0").then_some(0)
        }
        (_, text) => number_bits(kind, text.unwrap_or(json))?,
    };
    put_bits(kind, bits.ok_or_else(|| format!("expected {kind:?}, found {json:.100}"))?, out);
    Ok(())
}

/// Appends a map's key, which JSON always writes as a string.
pub(super) fn put_map_key(kind: &Kind, key: &str, out: &mut Vec<u8>) -> Result<(), String> {
    let bits = match kind {
        Kind::String => {
            put_bytes(key.as_bytes(), out);
            return Ok(());
        }
        Kind::Bool => key.parse::<bool>().ok().map(u64::from),
        _ => number_bits(kind, key)?,
    };
    put_bits(kind, bits.ok_or_else(|| format!("the key is no {kind:?}"))?, out);
    Ok(())
}

/// The content of a JSON string. `None` for any other value.
pub(super) fn unquoted(json: &str) -> Result<Option<Cow<'_, str>>, String> {
    match json.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(escaped) if escaped.contains('\\') => {
            serde_json::from_str(json).map(Some).map_err(|it| it.to_string())
        }
        plain => Ok(plain.map(Cow::Borrowed)),
    }
}

/// Takes both alphabets, with or without padding. Bits beyond the last byte would be lost.
pub(super) fn from_base64(text: &str) -> Result<Vec<u8>, String> {
    const CONFIG: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    static ENGINES: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&STANDARD, CONFIG), GeneralPurpose::new(&URL_SAFE, CONFIG)];
    (ENGINES[0].decode(text).or_else(|_| ENGINES[1].decode(text)))
        .map_err(|_| format!("expected bytes in base64, found \"{text:.100}\""))
}

/// Like prost's function, which makes a call to copy each byte.
pub(super) fn put_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn put_key(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    put_varint(u64::from(number) << 3 | wire_type as u64, out);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn put_bits(kind: &Kind, bits: u64, out: &mut Vec<u8>) {
    match kind.wire_type() {
        WireType::ThirtyTwoBit => out.extend_from_slice(&(bits as u32).to_le_bytes()),
        WireType::SixtyFourBit => out.extend_from_slice(&bits.to_le_bytes()),
        _ => put_varint(bits, out),
    }
}

/// `None` if the text is not a number of this kind.
fn number_bits(kind: &Kind, text: &str) -> Result<Option<u64>, String> {
    let narrow = || exact_integer::<i32>(text).map(i64::from);
    let zigzag = |number: i64| ((number << 1) ^ (number >> 63)).cast_unsigned();
    Ok(match kind {
        Kind::Int32 | Kind::Sfixed32 | Kind::Enum(_) => narrow().map(i64::cast_unsigned),
        Kind::Int64 | Kind::Sfixed64 => exact_integer(text).map(i64::cast_unsigned),
        Kind::Sint32 => narrow().map(zigzag),
        Kind::Sint64 => exact_integer(text).map(zigzag),
        Kind::Uint32 | Kind::Fixed32 => exact_integer::<u32>(text).map(u64::from),
        Kind::Uint64 | Kind::Fixed64 => exact_integer(text),
        Kind::Float => floating::<f32>(text)?.map(|it| it.to_bits().into()),
        Kind::Double => floating::<f64>(text)?.map(f64::to_bits),
        Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => None,
    })
}

fn floating<T: BinaryFloat>(text: &str) -> Result<Option<T>, String> {
    if matches!(text, "NaN" | "Infinity" | "-Infinity") {
        return Ok(text.parse().ok());
    }
    nearest_float(text).map(|it| check_digits(text, it).map(|()| it)).transpose()
}
