//! The addresses of registries.

use core::fmt;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use ureq::http::Uri;

use crate::config::Secret;

/// The text is not quoted, because it may hold a password.
const MALFORMED: &str = "expected URLs such as https://HOST:PORT or https://HOST/PATH, separated \
    by commas; special characters in a login must be percent-encoded";

/// The base URL of a registry's API. It is printed without its login.
#[derive(Clone, Debug)]
pub struct RegistryUrl {
    base: String,
    host: String,
    /// The header `authorization` for the URL's `USER:PASSWORD@`.
    pub(super) login: Option<Secret>,
}

/// The header `authorization` for `USER:PASSWORD`.
pub fn basic_login(user_info: impl AsRef<[u8]>) -> Secret {
    Secret(format!("Basic {}", STANDARD.encode(user_info)))
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

impl RegistryUrl {
    /// Parses comma-separated URLs. One without a scheme has TLS if `has_tls`.
    ///
    /// # Errors
    /// There is no URL, or one is malformed.
    pub fn list(text: &str, has_tls: bool) -> Result<Vec<Self>, &'static str> {
        let texts = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        let urls: Option<Vec<Self>> = texts.map(|it| Self::parse(it, has_tls)).collect();
        urls.filter(|it| !it.is_empty()).ok_or(MALFORMED)
    }

    fn parse(text: &str, has_tls: bool) -> Option<Self> {
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
            // This may be the rest of a password that has a comma.
            None if text.contains('@') => return None,
            None => (if has_tls { "https" } else { "http" }.to_owned(), text),
        };
        let (login, place) = rest.rsplit_once('@').map_or((None, rest), |it| (Some(it.0), it.1));
        let base = format!("{scheme}://{}", place.trim_end_matches('/'));
        let uri: Uri = base.parse().ok()?;
        let host = uri.host().filter(|it| !it.is_empty())?;
        let has_valid_port = uri.port_u16().is_some() || uri.authority()?.as_str() == host;
        let is_valid =
            matches!(&*scheme, "http" | "https") && has_valid_port && !place.contains(['?', '#']);
        let login = login.map(|it| basic_login(Vec::from_iter(percent_decode_str(it))));
        is_valid.then(|| Self { base, host: host.trim_matches(['[', ']']).to_owned(), login })
    }

    pub fn has_tls(&self) -> bool {
        self.base.starts_with("https:")
    }

    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.host)
    }

    pub fn is_on(&self, host: &str) -> bool {
        self.host.eq_ignore_ascii_case(host) || self.is_loopback() && is_loopback(host)
    }

    /// The URL in a form for comparisons, in which `localhost` is its usual address.
    pub(super) fn canonical(&self) -> String {
        self.base.replacen("://localhost:", "://127.0.0.1:", 1)
    }
}

impl fmt::Display for RegistryUrl {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_stays_with_its_url_and_is_never_taken_for_a_host() {
        let urls = RegistryUrl::list("HTTP://a:p%2Cw/@one/apis/v7/, [::1]:8081", true).unwrap();
        assert_eq!(format!("{} {}", urls[0], urls[1]), "http://one/apis/v7 https://[::1]:8081");
        assert_eq!((&urls[0].login, &urls[1].login), (&Some(basic_login("a:p,w/")), &None));
        for text in ["", "ftp://one", "http://a:12,34@one", "http://a:secret", "http://one?key=1"] {
            assert!(RegistryUrl::list(text, false).is_err(), "{text}");
        }
    }
}
