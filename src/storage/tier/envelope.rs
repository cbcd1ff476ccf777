//! The header with which the bucket's own formats begin: a checksum, the version and the kind.

use crate::formats::{self, UnknownVersion, tier::Header};
use crate::record::crc32c;

const HEADER_BYTES: usize = size_of::<Header>();
const CRC_BYTES: usize = 4;
pub(super) const DAMAGED: &str = "is damaged";

/// Seals an object that the brokers of format 10 read correctly. An object names the earliest
/// version that can read it, so that a cluster can be upgraded node by node.
pub(super) fn seal(magic: u64, body: &[u8]) -> Vec<u8> {
    seal_as(10, magic, body)
}

pub(super) fn seal_as(version: u32, magic: u64, body: &[u8]) -> Vec<u8> {
    let mut bytes = [&Header::new(0, version, magic).0, body].concat();
    let crc = crc32c(&bytes[CRC_BYTES..]);
    bytes[..CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Returns the body, or the end of a sentence about the object.
pub(super) fn open(magic: u64, bytes: &[u8]) -> Result<&[u8], String> {
    let (header, body) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(DAMAGED)?;
    let header = Header(*header);
    if header.magic() != magic || header.crc() != crc32c(&bytes[CRC_BYTES..]) {
        return Err(DAMAGED.to_owned());
    }
    match formats::is_readable(header.version()) {
        true => Ok(body),
        false => Err(UnknownVersion(header.version()).to_string()),
    }
}
