//! Sends the HTTP requests of `object_store` with ureq. Each call blocks the thread that awaits it,
//! which belongs to a pool and has nothing else to do.

use core::time::Duration;
use std::io::{self, Read as _};
use std::sync::Mutex;
use std::time::Instant;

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
use ureq::{Agent, AsSendBody, Body, BodyReader, SendBody, Timeout};

use crate::pacer::SendRate;
use crate::pieces::pieces;
use crate::proxy::ProxyRules;

/// The largest response. A manifest of this size has four million segments.
const BODY_BYTES_MAX: u64 = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const BODY_TIMEOUT: Duration = Duration::from_secs(120);
/// A download that gets no byte for so long is repeated.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_LOG_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct BlockingHttp {
    agent: Agent,
    proxies: ProxyRules,
    rate: SendRate,
}

impl BlockingHttp {
    pub(crate) fn new(tls: Option<TlsClient>, proxies: ProxyRules, rate: SendRate) -> Self {
        let config = Agent::config_builder()
            .timeout_resolve(Some(CONNECT_TIMEOUT))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_send_request(Some(RESPONSE_TIMEOUT))
            .timeout_send_body(Some(BODY_TIMEOUT))
            .timeout_recv_response(Some(RESPONSE_TIMEOUT))
            .timeout_recv_body(Some(BODY_TIMEOUT))
            .timeout_per_write(Some(RESPONSE_TIMEOUT))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(32)
            .max_idle_connections_per_host(32)
            .proxy(None)
            .user_agent("millstream")
            .build();
        Self { agent: millstream_security::http_agent(config, tls), proxies, rate }
    }

    fn run(
        &self,
        request: Request<impl AsSendBody>,
        silence_max: Duration,
    ) -> Result<Response<Body>, ureq::Error> {
        let proxy = self.proxies.proxy_for(request.uri());
        let request = self.agent.configure_request(request).proxy(proxy);
        self.agent.run(request.timeout_per_read(Some(silence_max)).build())
    }

    /// The second attempt waits longer, so that a store that is always slow can still be read.
    fn download(&self, request: Request<()>) -> Result<Response<Body>, ureq::Error> {
        match self.run(request.clone(), STALL_TIMEOUT) {
            Err(ureq::Error::Timeout(Timeout::PerRead)) => {
                log_stall();
                self.run(request, RESPONSE_TIMEOUT)
            }
            result => result,
        }
    }

    fn send(&self, request: Request<Vec<u8>>) -> Result<HttpResponse, ureq::Error> {
        let response = match *request.method() {
            Method::PUT if request.headers().contains_key(CONTENT_LENGTH) => {
                let (head, body) = request.into_parts();
                let mut body = self.rate.spread(&body);
                self.run(Request::from_parts(head, SendBody::from_reader(&mut body)), BODY_TIMEOUT)?
            }
            Method::PUT | Method::POST => self.run(request, BODY_TIMEOUT)?,
            Method::GET => self.download(request.map(drop))?,
            _ => self.run(request.map(drop), RESPONSE_TIMEOUT)?,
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

/// A repetition that succeeds leaves no other sign of the delay.
fn log_stall() {
    static LOGGED: Mutex<Option<Instant>> = Mutex::new(None);
    let mut logged = LOGGED.lock().expect("no thread panics with it");
    if logged.is_none_or(|at| at.elapsed() >= STALL_LOG_PAUSE) {
        *logged = Some(Instant::now());
        tracing::warn!(
            "tiered storage: a download from the bucket has stalled, and is repeated: check the \
             store and the network"
        );
    }
}

fn http_error(error: ureq::Error) -> HttpError {
    if matches!(error, ureq::Error::Timeout(Timeout::PerRead)) {
        log_stall();
    }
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
/// but one that has used up its whole time limit has taken long enough.
fn kind_of(error: &ureq::Error) -> HttpErrorKind {
    match error {
        ureq::Error::Io(error) if error.kind() != io::ErrorKind::InvalidData => {
            HttpErrorKind::Request
        }
        ureq::Error::ConnectionFailed | ureq::Error::HostNotFound => HttpErrorKind::Connect,
        ureq::Error::Timeout(Timeout::PerRead) => HttpErrorKind::Timeout,
        _ => HttpErrorKind::Unknown,
    }
}
