//! Splits encoded messages into their fields, without copying.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

#[derive(Clone, Copy)]
pub(super) struct EncodedField<'a> {
    pub(super) number: u32,
    pub(super) wire_type: WireType,
    /// The value, without a length or a group's end.
    pub(super) value: &'a [u8],
    pub(super) whole: &'a [u8],
}

pub(super) fn take_varint(data: &mut &[u8]) -> Result<u64, String> {
    decode_varint(data).map_err(|it| it.to_string())
}

pub(super) fn take_field<'a>(data: &mut &'a [u8]) -> Result<EncodedField<'a>, String> {
    let start = *data;
    let (number, wire_type) = decode_key(data).map_err(|it| it.to_string())?;
    let body = *data;
    let mut trailing = 0;
    if wire_type == WireType::StartGroup {
        loop {
            let before = data.len();
            let (inner, kind) = decode_key(data).map_err(|it| it.to_string())?;
            if (inner, kind) == (number, WireType::EndGroup) {
                trailing = before - data.len();
                break;
            }
            skip_field(kind, inner, data, DecodeContext::default()).map_err(|it| it.to_string())?;
        }
    } else {
        skip_field(wire_type, number, data, DecodeContext::default())
            .map_err(|it| it.to_string())?;
    }
    let mut value = &body[..body.len() - data.len() - trailing];
    if wire_type == WireType::LengthDelimited {
        take_varint(&mut value)?;
    }
    Ok(EncodedField { number, wire_type, value, whole: &start[..start.len() - data.len()] })
}

/// The fields before the end or the first malformed one.
pub(super) fn fields(mut data: &[u8]) -> impl Iterator<Item = EncodedField<'_>> {
    std::iter::from_fn(move || if data.is_empty() { None } else { take_field(&mut data).ok() })
}

pub(super) fn from_zigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}
