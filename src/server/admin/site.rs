//! Hosts the web console on the admin port. The console is a crate above this one, so the port knows
//! it only as a [`Site`]. This module keeps foreign pages out and bounds the console's share of the
//! port; the site decides what each viewer may do.

use std::net::IpAddr;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};

use super::pages::words;
use super::{AdminClient, AdminService, CONNECTIONS_MAX, hosts};
use crate::audit::bounded;
use crate::types::{Principal, Requester};

/// Limit on the requests that the site works on, so that turns are left for metrics.
const REQUESTS_MAX: usize = CONNECTIONS_MAX / 2;
const BODY_BYTES_MAX: usize = 2 << 20;
/// Every request to `/api/` must have this header, with the viewer's session or empty. A browser
/// lets a foreign page send it only after a CORS preflight, which this port never grants.
const SESSION_HEADER: &str = "x-millstream-session";
const API: &str = "/api/";
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";
/// The mechanism of a console login in logs.
const MECHANISM: &str = "console";

/// The pages of the admin port other than metrics and health checks.
pub trait Site: Send + Sync {
    /// Runs on a thread of its own, and may block for some seconds.
    fn answer(&self, request: &SiteRequest) -> SiteResponse;
}

#[derive(Debug)]
pub struct SiteRequest {
    pub path: String,
    /// The query of the URL, still encoded.
    pub query: String,
    /// The body of a POST; `None` for a GET.
    pub body: Option<Vec<u8>>,
    pub session: String,
    /// The address of the viewer, or of its proxy.
    pub host: IpAddr,
    /// Set if the port listens on loopback, and the request shows no sign of a proxy.
    pub is_local: bool,
    /// Set if the port's own login has admitted the client's certificate.
    pub is_certified: bool,
}

#[derive(Debug)]
pub struct SiteResponse {
    pub status: u16,
    pub content_type: &'static str,
    pub body: Vec<u8>,
    /// A login that the request has attempted, for the audit log.
    pub login: Option<SiteLogin>,
}

#[derive(Debug)]
pub struct SiteLogin {
    /// `None` for a token.
    pub user: Option<String>,
    pub failure: Option<String>,
}

fn text(headers: &HeaderMap, name: impl header::AsHeaderName) -> Option<String> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

/// Whether the browser says that another origin has caused the request. Older browsers send only
/// `Origin`.
pub(super) fn is_foreign(headers: &HeaderMap) -> bool {
    if let Some(site) = text(headers, "sec-fetch-site") {
        return !matches!(site.as_str(), "same-origin" | "none");
    }
    let host = text(headers, header::HOST);
    text(headers, header::ORIGIN)
        .is_some_and(|it| it.split_once("://").map(|it| it.1) != host.as_deref())
}

fn is_direct(headers: &HeaderMap) -> bool {
    let is_loopback = |host: String| {
        let host = hosts::without_port(&host);
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    let of_proxies = ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-real-ip", "via"];
    text(headers, header::HOST).is_some_and(is_loopback)
        && !of_proxies.iter().any(|it| headers.contains_key(*it))
}

impl AdminService {
    pub(super) async fn answer_site(
        &self,
        site: &Arc<dyn Site>,
        request: Request<Incoming>,
        client: &AdminClient,
    ) -> Response<Full<Bytes>> {
        let ((head, body), security) = (request.into_parts(), &self.observer.security);
        let (headers, settings, is_api) =
            (&head.headers, security.settings(), head.uri.path().starts_with(API));
        // Unlike metrics, the console is never open under any name: it runs in browsers.
        let is_known =
            |host: String| hosts::is_known(&host, &settings, security.admin_tls().as_deref());
        if !text(headers, header::HOST).is_none_or(is_known) {
            return words(StatusCode::FORBIDDEN, hosts::UNKNOWN);
        }
        let session = text(headers, SESSION_HEADER);
        if is_api && (session.is_none() || is_foreign(headers)) {
            return words(StatusCode::FORBIDDEN, "only the console's own pages may use /api/");
        }
        let body = match head.method {
            Method::GET | Method::HEAD => None,
            Method::POST if is_api => match Limited::new(body, BODY_BYTES_MAX).collect().await {
                Ok(body) => Some(body.to_bytes().to_vec()),
                Err(_) => return words(StatusCode::PAYLOAD_TOO_LARGE, "a request may have 2 MiB"),
            },
            _ => return words(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered here"),
        };
        let _turn = client.take_turn(&self.turns).await;
        // Each request in progress holds a reference to the site.
        if Arc::strong_count(site) > REQUESTS_MAX {
            return words(StatusCode::TOO_MANY_REQUESTS, "the console is busy: try again");
        }
        let tries_certificate =
            body.is_some() && head.uri.path() == "/api/login" && security.admin_needs_login();
        let request = SiteRequest {
            path: head.uri.path().to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            body,
            session: session.unwrap_or_default(),
            host: client.host,
            is_local: self.is_on_loopback && is_direct(headers),
            is_certified: tries_certificate && self.logins.admit(client, None).await.is_ok(),
        };
        let site = Arc::clone(site);
        let Ok(answer) = tokio::task::spawn_blocking(move || site.answer(&request)).await else {
            return words(StatusCode::SERVICE_UNAVAILABLE, "the console is stopping");
        };
        match &answer.login {
            Some(SiteLogin { user, failure: Some(cause) }) => {
                self.logins.access.report_failure(client.host, user.as_deref(), MECHANISM, cause);
                tokio::time::sleep(settings.security.failure_delay).await;
            }
            Some(SiteLogin { user: Some(user), .. }) => {
                let who =
                    Requester { principal: Principal::user(bounded(user)), host: client.host };
                self.logins.access.report_success(&who, MECHANISM);
            }
            _ => {}
        }
        with_headers(answer)
    }
}

fn with_headers(answer: SiteResponse) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(answer.body));
    *response.status_mut() =
        StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    for (name, value) in [
        (header::CONTENT_TYPE, answer.content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
