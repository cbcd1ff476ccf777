//! Sends the HTTP requests of `object_store` with ureq. Each call blocks the thread that awaits it,
//! which belongs to a pool and has nothing else to do.

use core::time::Duration;
use std::io::{self, Read as _};
use std::sync::Mutex;

use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use millstream_security::tls::TlsClient;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use ureq::http::header::CONTENT_LENGTH;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::{Agent, BodyReader, SendBody};

use crate::pacer::SendRate;
use crate::pieces::pieces;

/// The largest response. A manifest of this size has four million segments.
const BODY_BYTES_MAX: u64 = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const BODY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub(crate) struct BlockingHttp(Agent, SendRate);

impl BlockingHttp {
    pub(crate) fn new(tls: Option<TlsClient>, rate: SendRate) -> Self {
        let config = Agent::config_builder()
            .timeout_resolve(Some(CONNECT_TIMEOUT))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_send_request(Some(RESPONSE_TIMEOUT))
            .timeout_send_body(Some(BODY_TIMEOUT))
            .timeout_recv_response(Some(RESPONSE_TIMEOUT))
            .timeout_recv_body(Some(BODY_TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(32)
            .max_idle_connections_per_host(32)
            .proxy(None)
            .user_agent("millstream")
            .build();
        Self(millstream_security::http_agent(config, tls), rate)
    }

    fn send(&self, request: Request<Vec<u8>>) -> Result<HttpResponse, ureq::Error> {
        let response = match *request.method() {
            Method::PUT if request.headers().contains_key(CONTENT_LENGTH) => {
                let (head, body) = request.into_parts();
                let mut body = self.1.spread(&body);
                self.0.run(Request::from_parts(head, SendBody::from_reader(&mut body)))?
            }
            Method::PUT | Method::POST => self.0.run(request)?,
            _ => self.0.run(request.map(drop))?,
        };
        let (head, body) = response.into_parts();
        let len = body.content_length().unwrap_or(BODY_BYTES_MAX);
        let mut reader = body.into_with_config().limit(BODY_BYTES_MAX).reader();
        if head.status == StatusCode::PARTIAL_CONTENT {
            return Ok(Response::from_parts(head, streamed(reader, len)));
        }
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes)?;
        Ok(Response::from_parts(head, bytes.into()))
    }
}

/// A body that is read as its pieces are asked for.
fn streamed(reader: BodyReader<'static>, len: u64) -> HttpResponseBody {
    // A body has to be `Sync`.
    let mut pieces = Mutex::new(pieces(reader, len));
    let frames = core::iter::from_fn(move || pieces.get_mut().ok()?.next()).map(|piece| {
        piece.map(|it| Frame::data(it.into())).map_err(|error| http_error(error.into()))
    });
    HttpResponseBody::new(StreamBody::new(stream::iter(frames)))
}

fn http_error(error: ureq::Error) -> HttpError {
    HttpError::new(kind_of(&error), error)
}

impl HttpConnector for BlockingHttp {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for BlockingHttp {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        self.send(Request::from_parts(head, body.into())).map_err(http_error)
    }
}

/// The kind decides whether `object_store` retries. Every request of tiered storage may be repeated,
/// but one that has timed out has taken long enough.
fn kind_of(error: &ureq::Error) -> HttpErrorKind {
    match error {
        ureq::Error::Io(error) if error.kind() != io::ErrorKind::InvalidData => {
            HttpErrorKind::Request
        }
        ureq::Error::ConnectionFailed | ureq::Error::HostNotFound => HttpErrorKind::Connect,
        _ => HttpErrorKind::Unknown,
    }
}
