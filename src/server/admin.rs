//! The admin HTTP port: metrics, liveness and readiness. It runs on its own thread, which queries
//! the cores and shares no state with them.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use super::lag::{AskLeaders, Lag, RemoteLogs, unread};
use super::observer::Observer;
use super::status::Status;
use super::{clock, exposition};
use crate::shard::Stage;

/// Timeout for a core's reply. A core this slow is not serving clients either.
const PATIENCE: Duration = Duration::from_secs(5);
/// Timeout for the timestamp lookups that give consumer lag in seconds. Late results are omitted.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(2);
/// Time limit for a client to send its request and read the response. The connection is then
/// closed, so that it stops counting towards `CONNECTIONS_MAX`.
const CONNECTION_MAX: Duration = Duration::from_secs(15);
/// Limit on concurrent admin connections.
const CONNECTIONS_MAX: usize = 64;
/// Query parameter of `/metrics` that omits the `kafka_*` metrics, which add seven samples per
/// partition.
const WITHOUT_KAFKA_NAMES: &str = "exclude=kafka";
/// Number of consecutive ports to try if no port was configured.
const PORTS_TRIED: u16 = 100;

/// The admin port, bound but not serving yet.
#[derive(Debug)]
pub struct Admin(TcpListener);

impl Admin {
    /// Binds `address`. If `or_next` is set and the port is in use, tries the following ports.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub fn bind(address: SocketAddr, or_next: bool) -> io::Result<Self> {
        let ports = if or_next && address.port() > 0 { PORTS_TRIED } else { 1 };
        let mut address = address;
        for _ in 1..ports {
            match TcpListener::bind(address) {
                Ok(listener) => return Ok(Self(listener)),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
            address.set_port(address.port().wrapping_add(1));
        }
        TcpListener::bind(address).map(Self)
    }

    /// The bound address.
    ///
    /// # Errors
    ///
    /// Fails if `getsockname` fails.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Serves requests on a new thread until the process exits.
    ///
    /// # Errors
    ///
    /// Fails if the thread or its runtime cannot be started.
    pub fn serve(self, observer: Observer, leaders: AskLeaders) -> io::Result<()> {
        self.0.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let serve = move || {
            let ended = runtime.block_on(accept(self.0, Arc::new(observer), leaders));
            tracing::error!(target: "millstream::runtime::admin", error = %ended, "admin port closed");
        };
        std::thread::Builder::new().name("admin".to_owned()).spawn(serve).map(drop)
    }
}

/// Accepts connections. Returns only on a fatal error.
async fn accept(listener: TcpListener, observer: Arc<Observer>, leaders: AskLeaders) -> io::Error {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    let places = Arc::new(());
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // File descriptors may have run out. Pause, so that the retries do not spin.
            tokio::time::sleep(Duration::from_secs(1)).await;
            continue;
        };
        if Arc::strong_count(&places) > CONNECTIONS_MAX {
            continue;
        }
        let (observer, place) = (Arc::clone(&observer), Arc::clone(&places));
        tokio::spawn(async move {
            converse(stream, observer, leaders, CONNECTION_MAX).await;
            drop(place);
        });
    }
}

/// Serves one request, within `time`.
async fn converse(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    observer: Arc<Observer>,
    leaders: AskLeaders,
    time: Duration,
) {
    let answer = service_fn(|request| answer(request, Arc::clone(&observer), leaders));
    let mut http = hyper::server::conn::http1::Builder::new();
    // No keep-alive, so that idle clients do not use up the connection limit.
    let http = http.keep_alive(false).serve_connection(TokioIo::new(stream), answer);
    // Ignore timeouts and I/O errors: they affect only this client.
    let _ = tokio::time::timeout(time, http).await;
}

async fn answer(
    request: Request<Incoming>,
    observer: Arc<Observer>,
    leaders: AskLeaders,
) -> Result<Response<Full<Bytes>>, Infallible> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(words(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here"));
    }
    let page = match request.uri().path() {
        "/metrics" => {
            let query = request.uri().query().unwrap_or_default();
            let has_kafka_names = query.split('&').all(|part| part != WITHOUT_KAFKA_NAMES);
            ask(move || metrics(&observer, leaders, has_kafka_names)).await
        }
        "/status" => {
            let status = move || Some(Status::of(&observer.report(PATIENCE)?).to_json());
            ask(move || Some(page(StatusCode::OK, "application/json", status()?))).await
        }
        "/health" => {
            let healthy = |_| words(StatusCode::OK, "healthy");
            ask(move || observer.stage(PATIENCE)).await.map(healthy)
        }
        "/ready" => ask(move || observer.stage(PATIENCE)).await.map(readiness),
        "/in-sync" => ask(move || in_sync(&observer)).await,
        _ => {
            let pages = "there are /metrics, /status, /health, /ready and /in-sync";
            return Ok(words(StatusCode::NOT_FOUND, pages));
        }
    };
    let silent = || words(StatusCode::SERVICE_UNAVAILABLE, "a core does not answer");
    Ok(page.unwrap_or_else(silent))
}

/// Runs a query of the cores on a blocking thread, so that other admin clients are still served.
async fn ask<T: Send + 'static>(
    question: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    tokio::task::spawn_blocking(question).await.ok().flatten()
}

fn readiness(stage: Stage) -> Response<Full<Bytes>> {
    match stage {
        Stage::Stopping => words(StatusCode::SERVICE_UNAVAILABLE, "stopping"),
        Stage::Starting => words(StatusCode::SERVICE_UNAVAILABLE, "starting"),
        Stage::Serving => words(StatusCode::OK, "ready"),
    }
}

/// Reports whether this node is ready and in sync, so that a rolling restart may continue. `None`
/// if a core does not reply.
fn in_sync(observer: &Observer) -> Option<Response<Full<Bytes>>> {
    let stage = observer.stage(PATIENCE)?;
    if stage != Stage::Serving {
        return Some(readiness(stage));
    }
    let reports = observer.report(PATIENCE)?;
    let reason = reports.iter().find_map(|it| it.shard.cluster.as_ref()?.out_of_sync.as_deref());
    Some(match reason {
        Some(reason) => words(StatusCode::SERVICE_UNAVAILABLE, reason),
        None => words(StatusCode::OK, "in sync"),
    })
}

/// The Prometheus page, or `None` if a core does not reply.
fn metrics(
    observer: &Observer,
    leaders: AskLeaders,
    has_kafka_names: bool,
) -> Option<Response<Full<Bytes>>> {
    let reports = observer.report(PATIENCE)?;
    let remote = RemoteLogs::gather(&reports, leaders, LOOKUP_PATIENCE);
    let lags = Lag::all(&reports, &remote);
    let mut timestamps = observer.timestamps(&unread(&lags), LOOKUP_PATIENCE);
    timestamps.extend(remote.timestamps);
    let mut text = exposition::text(&reports, &lags, &timestamps, clock::now().timestamp);
    if has_kafka_names {
        text += &exposition::kafka_names(&reports, &lags);
    }
    text += &exposition::client_metrics(&observer.client_metrics.all(Instant::now()));
    Some(page(StatusCode::OK, exposition::CONTENT_TYPE, text))
}

fn words(status: StatusCode, words: &str) -> Response<Full<Bytes>> {
    page(status, "text/plain; charset=utf-8", format!("{words}\n"))
}

fn page(status: StatusCode, kind: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::client_metrics::ClientMetrics;

    /// Otherwise a client that never reads, or never sends a request, would count towards the
    /// connection limit forever.
    #[test]
    fn a_client_that_takes_no_answer_loses_its_place() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        for request in ["GET /metrics HTTP/1.1\r\nhost: here\r\n\r\n", "GET /", ""] {
            let ended = async {
                // The pipe is too small for a response.
                let (mut client, server) = tokio::io::duplex(64);
                client.write_all(request.as_bytes()).await.unwrap();
                let observer = Arc::new(Observer::new(&[], ClientMetrics::default()).0);
                let talk = converse(
                    server,
                    observer,
                    |_, _, _| RemoteLogs::default(),
                    Duration::from_millis(50),
                );
                tokio::time::timeout(Duration::from_secs(60), talk).await
            };
            assert!(runtime.block_on(ended).is_ok(), "{request}");
        }
    }
}
