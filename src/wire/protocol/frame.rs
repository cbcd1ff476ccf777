use super::failure::EncodeError;
use super::message::{Message, Request, Response};
use super::messages::headers::{RequestHeader, ResponseHeader};
use super::writer::Writer;

/// Appends a request frame: length, header and body.
///
/// # Errors
///
/// Fails if a field or the frame is too long. Nothing is appended in that case.
pub fn write_request<'a, M: Request<'a>>(
    writer: &mut Writer,
    correlation_id: i32,
    client_id: Option<&str>,
    version: i16,
    request: &M,
) -> Result<(), EncodeError> {
    let header = RequestHeader {
        request_api_key: M::API.key(),
        request_api_version: version,
        correlation_id,
        client_id,
    };
    writer.frame(|writer| {
        header.encode(M::API.request_header_version(version), writer)?;
        request.encode(version, writer)
    })
}

/// Appends a response frame: length, header and body. The length also counts records that the
/// sender splices in later ([`Records::Cut`](super::Records::Cut)).
///
/// # Errors
///
/// Fails if a field or the frame is too long. Nothing is appended in that case.
pub fn write_response<'a, M: Response<'a>>(
    writer: &mut Writer,
    correlation_id: i32,
    version: i16,
    response: &M,
) -> Result<(), EncodeError> {
    let header = ResponseHeader { correlation_id };
    writer.frame(|writer| {
        header.encode(M::API.response_header_version(version), writer)?;
        response.encode(version, writer)
    })
}
