//! How the records of all coordinators begin: a key with the record's type, a value with its version.

use crate::protocol::{DecodeError, Message, Writer};

/// The number in front of a key or value, and the rest.
pub(super) fn prefix(bytes: &[u8]) -> Result<(i16, &[u8]), DecodeError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(DecodeError::Truncated)?;
    Ok((i16::from_be_bytes(*number), rest))
}

/// A key or value with the number that stands in front of it.
pub(super) fn encode<'a>(prefix: i16, message: &impl Message<'a>, version: i16) -> Vec<u8> {
    let mut writer = Writer::new();
    message.encode(version, &mut writer).expect("what came by the wire fits the same prefixes");
    let mut bytes = prefix.to_be_bytes().to_vec();
    bytes.extend_from_slice(writer.bytes());
    bytes
}
