//! Framing of all coordinator records: a key starts with the record type, a value with its version.

use crate::protocol::{DecodeError, Message, Writer};

/// Splits a key or value into its 16-bit prefix and the remaining bytes.
pub(super) fn prefix(bytes: &[u8]) -> Result<(i16, &[u8]), DecodeError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(DecodeError::Truncated)?;
    Ok((i16::from_be_bytes(*number), rest))
}

/// Encodes a key or value after its 16-bit prefix.
pub(super) fn encode<'a>(prefix: i16, message: &impl Message<'a>, version: i16) -> Vec<u8> {
    let mut writer = Writer::new();
    message.encode(version, &mut writer).expect("what came by the wire fits the same prefixes");
    let mut bytes = prefix.to_be_bytes().to_vec();
    bytes.extend_from_slice(writer.bytes());
    bytes
}
