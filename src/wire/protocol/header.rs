use super::api::ApiKey;
use super::failure::DecodeError;
use super::field::Field as _;
use super::message::{Format, Message as _};
use super::messages::headers::{RequestHeader, ResponseHeader};
use super::reader::Reader;

const CLASSIC: Format = Format { version: 1, flexible: false, open_end: false };

impl<'a> RequestHeader<'a> {
    /// Splits a request frame into header and body. An unsupported API version is not an error
    /// here, because the error response needs the correlation id from the header. For an unknown
    /// API, header version 1 is assumed, so any tagged fields of the header become part of the
    /// body.
    ///
    /// # Errors
    ///
    /// Fails if the header is malformed.
    pub fn split_frame(frame: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        let mut reader = Reader::new(frame);
        let key = i16::read(&mut reader, CLASSIC)?;
        let version = i16::read(&mut reader, CLASSIC)?;
        let header = ApiKey::from_key(key).map_or(1, |api| api.request_header_version(version));
        Self::decode_prefix(frame, header)
    }

    /// The requested API; `None` if the key is unknown.
    pub fn api(&self) -> Option<ApiKey> {
        ApiKey::from_key(self.request_api_key)
    }
}

impl ResponseHeader {
    /// Splits a response frame for `api` and `version` into header and body.
    ///
    /// # Errors
    ///
    /// Fails if the header is malformed.
    pub fn split_frame(
        frame: &[u8],
        api: ApiKey,
        version: i16,
    ) -> Result<(Self, &[u8]), DecodeError> {
        Self::decode_prefix(frame, api.response_header_version(version))
    }
}
