//! The URL of an identity provider's keys or tokens: `https:`, `http:` or `file:`.

use core::fmt;
use core::time::Duration;

use ureq::Agent;
use ureq::http::Uri;

use super::{millis, refuse};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::jaas::LoginModule;
use crate::sasl::shown;
use crate::tls::{self, TlsClient};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: u64 = 1 << 20;

pub(super) enum ProviderEndpoint {
    File(String),
    Http(Agent, Uri),
}

/// Omits the parts of a URL that may hold a secret.
impl fmt::Display for ProviderEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file:{path}"),
            Self::Http(_, uri) => {
                let host = uri.authority().and_then(|it| it.as_str().rsplit('@').next());
                write!(
                    f,
                    "{}://{}{}",
                    uri.scheme_str().unwrap_or(""),
                    host.unwrap_or(""),
                    uri.path()
                )
            }
        }
    }
}

impl ProviderEndpoint {
    /// `None` if the setting is not set. As in Kafka, the `ssl.*` options of the login module apply
    /// to the provider, and those of the listener or client do not.
    pub(super) fn load(
        options: &SecurityOptions,
        setting: &str,
        module: &LoginModule,
    ) -> Result<Option<Self>, SecurityError> {
        let Some(url) = options.get(setting) else { return Ok(None) };
        let invalid = || refuse(options, setting, "expected an https:, http: or file: URL");
        let (scheme, rest) = url.split_once(':').ok_or_else(invalid)?;
        let tls = match scheme.to_ascii_lowercase().as_str() {
            "file" => {
                let path = rest.strip_prefix("//localhost/").map(|path| format!("/{path}"));
                let path = path.unwrap_or_else(|| rest.trim_start_matches("//").to_owned());
                return Ok(Some(Self::File(path.replace("%20", " "))));
            }
            "http" => None,
            "https" => Some(TlsClient::load(&tls_options(module))?),
            _ => return Err(invalid()),
        };
        let uri = url.parse::<Uri>().ok().filter(|uri| uri.host().is_some()).ok_or_else(invalid)?;
        let timeout = |setting| {
            let timeout = millis(options, setting)?.filter(|it| !it.is_zero());
            Ok::<_, SecurityError>(timeout.unwrap_or(TIMEOUT_DEFAULT))
        };
        let connect = timeout("sasl.login.connect.timeout.ms")?;
        let config = Agent::config_builder()
            .timeout_connect(Some(connect))
            .timeout_global(Some(connect + timeout("sasl.login.read.timeout.ms")?))
            .https_only(tls.is_some())
            .http_status_as_error(false)
            .max_idle_connections(0)
            .proxy(None)
            .user_agent("millstream")
            .accept("application/json")
            .build();
        Ok(Some(Self::Http(crate::http_agent(config, tls), uri)))
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    pub(super) fn get(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::File(path) => crate::files::read(path).map_err(|error| error.to_string()),
            Self::Http(agent, uri) => body(agent.get(uri).call()),
        }
    }

    /// Posts a form. It follows no redirect, because the request has a secret.
    pub(super) fn post(&self, authorization: Option<&str>, form: &str) -> Result<Vec<u8>, String> {
        let Self::Http(agent, uri) = self else { return self.get() };
        let mut request = agent.post(uri).config().max_redirects(0).build();
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization);
        }
        body(request.content_type("application/x-www-form-urlencoded").send(form))
    }
}

fn tls_options(module: &LoginModule) -> SecurityOptions {
    let mut options = SecurityOptions::default();
    for (name, value) in module.with_prefix("ssl.") {
        options.set_as(&format!("ssl.{name}"), value, &format!("the JAAS option ssl.{name}"));
    }
    options
}

fn body(
    response: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
) -> Result<Vec<u8>, String> {
    let mut response = response.map_err(describe)?;
    let body = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_vec();
    let body = body.map_err(describe)?;
    if response.status().is_success() {
        return Ok(body);
    }
    // Only the error fields of RFC 6749 are shown: the rest may repeat the request.
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let fields = ["error", "error_description"].into_iter().filter_map(|it| json[it].as_str());
    Err(fields.fold(format!("HTTP {}", response.status()), |all, it| all + ": " + &shown(it)))
}

fn describe(error: ureq::Error) -> String {
    let ureq::Error::Io(error) = error else { return shown(&error.to_string()) };
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error) => format!(
            "{} (for an identity provider, the ssl.* settings are options in sasl.jaas.config)",
            tls::explain(error, false)
        ),
        None => error.to_string(),
    }
}
