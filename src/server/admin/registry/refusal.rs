//! The errors that the port answers by itself, and the headers of all responses.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use serde_json::json;

use crate::admin::access::{NO_CERTIFICATE, challenge};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RegistryRefusal {
    NoTls,
    NoCertificate,
    BrokenBody,
    NoLogin,
    WrongLogin,
    UnknownHost,
    ForeignOrigin,
    TooLarge,
    Busy,
    Interrupted,
    Starting,
    /// A controller cannot tell yet whether it needs a login.
    NoBrokers,
}

impl RegistryRefusal {
    /// The first three digits of the code are the HTTP status.
    fn code_and_message(self) -> (u16, &'static str) {
        match self {
            Self::NoTls => (40001, "This schema registry speaks TLS: use https://"),
            Self::NoCertificate => (40001, NO_CERTIFICATE),
            Self::BrokenBody => (40002, "The body of the request is incomplete or malformed"),
            Self::NoLogin => (
                40101,
                "This schema registry needs a login: a user and password, an OAuth token, or a \
                 client certificate",
            ),
            Self::WrongLogin => (40101, "Invalid user, password or token"),
            Self::UnknownHost => (
                40302,
                "This host name is unknown to the schema registry: add it to admin.allowed.hosts",
            ),
            Self::ForeignOrigin => (40303, "Web pages of another origin may not use this registry"),
            Self::TooLarge => (42209, "The request is too large: a body may have at most 4 MiB"),
            Self::Busy => (42901, "Too many large requests or responses at once: try again"),
            Self::Interrupted => (50001, "The work on the request was interrupted"),
            Self::Starting => (50301, "This node has not loaded its users and ACLs yet: try again"),
            Self::NoBrokers => (50301, "This controller knows no broker yet: try again"),
        }
    }

    pub(super) fn response(self) -> Response<Full<Bytes>> {
        let (code, message) = self.code_and_message();
        let body = json!({"error_code": code, "message": message}).to_string();
        let mut response = respond(code / 100, body.into());
        let headers = response.headers_mut();
        match self {
            Self::NoLogin | Self::WrongLogin => {
                headers.insert(header::WWW_AUTHENTICATE, challenge());
            }
            Self::Busy | Self::Starting | Self::NoBrokers => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        response
    }

    /// The response, after which the connection ends.
    pub(super) fn last_response(self) -> Response<Full<Bytes>> {
        let mut response = self.response();
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        response
    }
}

pub(super) fn respond(status: u16, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, const { HeaderValue::from_static(CONTENT_TYPE) });
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
    response
}
