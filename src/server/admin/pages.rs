//! The pages of the admin port.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode, Uri};

use crate::figures::NodeMirrors;
use crate::lag::{AskLeaders, Lag};
use crate::observer::Observer;
use crate::shard::Stage;
use crate::status::Status;
use crate::{clock, exposition};

/// Timeout for a core's reply. A core this slow is not serving clients either.
const PATIENCE: Duration = Duration::from_secs(5);
const VERDICT_AGE_MAX: Duration = Duration::from_millis(200);
/// Query parameter of `/metrics` that omits the `kafka_*` metrics, which add seven samples per
/// partition.
const WITHOUT_KAFKA_NAMES: &str = "exclude=kafka";

/// Whether `path` is a health check, which needs no login.
pub(super) fn is_health_check(path: &str) -> bool {
    matches!(path, "/health" | "/ready" | "/in-sync")
}

/// Whether `path` is one of the pages that this module answers.
pub(super) fn is_own(path: &str) -> bool {
    is_health_check(path) || matches!(path, "/metrics" | "/status")
}

/// The page at `uri`. Without `has_details`, a health check gives only its verdict.
pub(super) async fn answer(
    uri: &Uri,
    observer: Arc<Observer>,
    leaders: AskLeaders,
    has_details: bool,
) -> Response<Full<Bytes>> {
    let page = match uri.path() {
        "/metrics" => {
            let query = uri.query().unwrap_or_default();
            let has_kafka_names = query.split('&').all(|part| part != WITHOUT_KAFKA_NAMES);
            ask(move || metrics(&observer, leaders, has_kafka_names)).await
        }
        "/status" => {
            let status =
                move || Some(Status::of(&observer.report(PATIENCE)?, &observer.security).to_json());
            ask(move || Some(page(StatusCode::OK, "application/json", status()?))).await
        }
        "/health" => {
            let healthy = |_| words(StatusCode::OK, "healthy");
            ask(move || observer.stage(PATIENCE)).await.map(healthy)
        }
        "/ready" | "/in-sync" if observer.security.has_closed() => {
            let problem = "altered TLS or SASL settings cannot be loaded: see the log";
            return words(StatusCode::SERVICE_UNAVAILABLE, problem);
        }
        "/ready" => ask(move || observer.stage(PATIENCE)).await.map(readiness),
        "/in-sync" if has_details => ask(move || in_sync(&observer, true)).await,
        "/in-sync" => ask(move || in_sync_for_strangers(&observer)).await,
        _ => {
            let pages = "there are /metrics, /status, /health, /ready and /in-sync";
            return words(StatusCode::NOT_FOUND, pages);
        }
    };
    let silent = || words(StatusCode::SERVICE_UNAVAILABLE, "a core does not answer");
    page.unwrap_or_else(silent)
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
fn in_sync(observer: &Observer, has_details: bool) -> Option<Response<Full<Bytes>>> {
    let stage = observer.stage(PATIENCE)?;
    if stage != Stage::Serving {
        return Some(readiness(stage));
    }
    let reports = observer.report(PATIENCE)?;
    let reason = reports.iter().find_map(|it| it.shard.cluster.as_ref()?.out_of_sync.as_deref());
    Some(match reason {
        Some(reason) if has_details => words(StatusCode::SERVICE_UNAVAILABLE, reason),
        // The reason may name topics.
        Some(_) => words(StatusCode::SERVICE_UNAVAILABLE, "not in sync; log in for the reason"),
        None => words(StatusCode::OK, "in sync"),
    })
}

/// Repeats a recent verdict, so that clients without a login cannot keep the cores building reports.
fn in_sync_for_strangers(observer: &Observer) -> Option<Response<Full<Bytes>>> {
    type Verdict = Option<Response<Full<Bytes>>>;
    static LAST: Mutex<Option<(Instant, Verdict)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    last.take_if(|(at, _)| at.elapsed() > VERDICT_AGE_MAX);
    let ask = || {
        let verdict = in_sync(observer, false);
        (Instant::now(), verdict)
    };
    last.get_or_insert_with(ask).1.clone()
}

/// The Prometheus page, or `None` if a core does not reply.
fn metrics(
    observer: &Observer,
    leaders: AskLeaders,
    has_kafka_names: bool,
) -> Option<Response<Full<Bytes>>> {
    let reports = observer.report(PATIENCE)?;
    let (lags, timestamps) = Lag::measure(observer, &reports, leaders);
    let mut text = exposition::text(&reports, &lags, &timestamps, clock::now().timestamp);
    let pulse = observer.pulse(PATIENCE)?;
    let figures = observer.history().objectives(&pulse);
    text += &exposition::objectives(&figures);
    let first = &reports.first()?.shard;
    let mirrors = if first.has_mirrors { NodeMirrors::read(observer)? } else { Default::default() };
    text += &exposition::mirrors(&mirrors, first.node);
    if has_kafka_names {
        text += &exposition::kafka_names(&reports, &lags);
    }
    text += &exposition::client_metrics(&observer.client_metrics.all(Instant::now()));
    Some(page(StatusCode::OK, exposition::CONTENT_TYPE, text))
}

pub(super) fn words(status: StatusCode, words: &str) -> Response<Full<Bytes>> {
    page(status, "text/plain; charset=utf-8", format!("{words}\n"))
}

fn page(status: StatusCode, kind: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
