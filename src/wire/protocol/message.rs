use core::ops::RangeInclusive;

use super::api::ApiKey;
use super::failure::{DecodeError, EncodeError};
use super::field::Field;
use super::reader::Reader;
use super::writer::Writer;

/// The encoding of a message: its version, and whether that version is flexible.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Format {
    pub version: i16,
    /// Whether lengths are varints and structs end with tagged fields (KIP-482).
    pub flexible: bool,
    /// Set while reading the last element of an already validated array. No element follows, so
    /// decoding need not scan an array at the end of this element to find where it ends.
    pub(super) open_end: bool,
}

impl Format {
    #[inline]
    pub(super) const fn with_open_end(self, open_end: bool) -> Self {
        Self { open_end, ..self }
    }

    /// Returns this format with fixed-width length prefixes, for fields that use them even in
    /// flexible versions.
    #[inline]
    pub const fn classic(self) -> Self {
        Self { flexible: false, ..self }
    }
}

/// A top-level struct: a request, a response, or a record's key or value.
pub trait Message<'a>: Field<'a> {
    /// The name as Kafka spells it.
    const NAME: &'static str;
    /// The versions in the schema.
    const VERSIONS: RangeInclusive<i16>;
    /// The first flexible version, which has compact lengths and tagged fields.
    const FLEXIBLE_FROM: Option<i16>;

    #[inline]
    fn format(version: i16) -> Format {
        let flexible = Self::FLEXIBLE_FROM.is_some_and(|first| version >= first);
        Format { version, flexible, open_end: false }
    }

    /// Decodes the message at the start of `bytes`. Trailing bytes are ignored, as Kafka's broker
    /// does for requests, because a newer client may append data.
    ///
    /// # Errors
    ///
    /// Fails if the message is malformed or the version is not defined.
    #[inline]
    fn decode(bytes: &'a [u8], version: i16) -> Result<Self, DecodeError> {
        Self::decode_prefix(bytes, version).map(|(message, _)| message)
    }

    /// Decodes a message that must fill all of `bytes`.
    ///
    /// # Errors
    ///
    /// Fails if the message is malformed, the version is not defined, or bytes are left over.
    #[inline]
    fn decode_exact(bytes: &'a [u8], version: i16) -> Result<Self, DecodeError> {
        match Self::decode_prefix(bytes, version)? {
            (message, []) => Ok(message),
            _ => Err(DecodeError::TrailingBytes),
        }
    }

    /// Decodes the message at the start of `bytes`, and also returns the remaining bytes.
    ///
    /// # Errors
    ///
    /// Fails if the message is malformed or the version is not defined.
    #[inline]
    fn decode_prefix(bytes: &'a [u8], version: i16) -> Result<(Self, &'a [u8]), DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(DecodeError::UnsupportedVersion);
        }
        let mut reader = Reader::new(bytes);
        let message = Self::read(&mut reader, Self::format(version))?;
        Ok((message, reader.rest()))
    }

    /// Appends the encoded message. Fields that the version lacks are omitted, and null is encoded
    /// as empty where the version does not allow null.
    ///
    /// # Errors
    ///
    /// Fails if a field is too long for its length prefix. Nothing is appended in that case.
    ///
    /// # Panics
    ///
    /// Panics if the version is not defined. Callers have already decoded or chosen the version.
    #[inline]
    fn encode(&self, version: i16, writer: &mut Writer) -> Result<(), EncodeError> {
        let name = Self::NAME;
        assert!(Self::VERSIONS.contains(&version), "{name} has no version {version}");
        writer.all_or_nothing(|writer| {
            self.write(writer, Self::format(version));
            Ok(())
        })
    }
}

/// A message that a client sends.
pub trait Request<'a>: Message<'a> {
    const API: ApiKey;
    type Response<'b>: Response<'b>;
}

/// A message that a broker sends in reply to a request.
pub trait Response<'a>: Message<'a> {
    const API: ApiKey;
}

/// A type-erased description of a message, for tools that handle all messages generically.
#[derive(Clone, Debug)]
pub struct MessageInfo {
    /// The name as Kafka spells it.
    pub name: &'static str,
    /// The versions in the schema.
    pub versions: RangeInclusive<i16>,
    /// The first flexible version, which has compact lengths and tagged fields.
    pub flexible_from: Option<i16>,
    /// Decodes the message in one version and re-encodes it in another.
    pub transcode: fn(&[u8], i16, i16, &mut Writer) -> Result<(), DecodeError>,
}
