//! Chooses the proxy for a request. ureq's own choice ignores the request's scheme, and knows neither
//! subdomains nor networks in `NO_PROXY`.

use core::net::IpAddr;

use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

#[derive(Clone, Debug, Default)]
pub(crate) struct ProxyRules {
    for_tls: Option<Proxy>,
    /// An `http:` endpoint and its proxy. Other plain requests ask a metadata service for
    /// credentials, which no proxy may see.
    for_plain: Option<(Uri, Proxy)>,
    /// `NO_PROXY` in lower case.
    exceptions: String,
}

impl ProxyRules {
    /// The setting overrules all variables of the environment.
    pub(crate) fn new(
        setting: Option<&str>,
        endpoint: Option<&str>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let variable = |name: &str| variable(&name.to_lowercase()).or_else(|| variable(name));
        let proxy = |name| match setting {
            Some("none") => Ok(None),
            Some(url) => parse("remote.log.storage.proxy", url).map(Some),
            None => variable(name).map(|url| parse(name, &url)).transpose(),
        };
        let plain = endpoint.filter(|it| it.starts_with("http:"));
        let for_plain = match plain.and_then(|it| it.parse().ok()) {
            Some(endpoint) => proxy("HTTP_PROXY")?.map(|proxy| (endpoint, proxy)),
            None => None,
        };
        let exceptions = variable("NO_PROXY").filter(|_| setting.is_none()).unwrap_or_default();
        Ok(Self {
            for_tls: proxy("HTTPS_PROXY")?,
            for_plain,
            exceptions: exceptions.to_lowercase(),
        })
    }

    pub(crate) fn proxy_for(&self, uri: &Uri) -> Option<Proxy> {
        let (host, port) = address_of(uri);
        let proxy = match uri.scheme_str() {
            Some("https") => self.for_tls.as_ref()?,
            _ => &self.for_plain.as_ref().filter(|it| address_of(&it.0) == address_of(uri))?.1,
        };
        let port = format!(":{port}");
        let mut entries = self.exceptions.split([',', ' ']).filter(|it| !it.is_empty());
        let is_direct = entries.any(|it| covers(it.strip_suffix(&port).unwrap_or(it), &host));
        (!is_direct).then(|| proxy.clone())
    }
}

fn address_of(uri: &Uri) -> (String, u16) {
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    (uri.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase(), port)
}

/// The error leaves out the URL, which may have a password.
fn parse(source: &str, url: &str) -> Result<Proxy, String> {
    let is_http = |it: &Proxy| matches!(it.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    Proxy::new(url).ok().filter(is_http).and_then(|it| tunnelling(&it)).ok_or_else(|| {
        format!(
            "{source} cannot be used for the bucket: write http://HOST:PORT or \
             http://USER:PASSWORD@HOST:PORT, or set remote.log.storage.proxy=none"
        )
    })
}

/// Plain requests take a tunnel too, so that the proxy neither caches a manifest nor changes a signed
/// header.
fn tunnelling(proxy: &Proxy) -> Option<Proxy> {
    let mut builder = Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port());
    if let Some(user) = proxy.username() {
        builder = builder.username(user).password(proxy.password().unwrap_or_default());
    }
    builder.force_tunnel(true).build().ok()
}

/// Whether an entry of `NO_PROXY` names the host, its domain or its network.
fn covers(entry: &str, host: &str) -> bool {
    let Some((network, bits)) = entry.split_once('/') else {
        let domain = entry.trim_start_matches(['*', '.']).trim_matches(['[', ']']);
        let rest = host.strip_suffix(domain);
        return entry == "*" || rest.is_some_and(|it| it.is_empty() || it.ends_with('.'));
    };
    let equal_bits = match (network.parse(), host.parse()) {
        (Ok(IpAddr::V4(one)), Ok(IpAddr::V4(two))) => {
            (one.to_bits() ^ two.to_bits()).leading_zeros()
        }
        (Ok(IpAddr::V6(one)), Ok(IpAddr::V6(two))) => {
            (one.to_bits() ^ two.to_bits()).leading_zeros()
        }
        _ => return false,
    };
    bits.parse().is_ok_and(|bits: u32| bits <= equal_bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(setting: Option<&str>) -> Result<ProxyRules, String> {
        let variables = [
            ("https_proxy", "tls:1"),
            ("HTTP_PROXY", "http://plain:1/"),
            ("NO_PROXY", "Own.test, .inner.test,192.0.2.0/25,::1,port.test:9000,"),
        ];
        let variable = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned());
        ProxyRules::new(setting, Some("http://store.test:80"), &variable)
    }

    #[test]
    fn the_setting_the_scheme_and_the_exceptions_choose_the_proxy() {
        for (setting, url, expected) in [
            (None, "http://store.test/key", Some("plain")),
            (None, "http://credentials.test", None),
            (None, "https://s3.own.test", None),
            (None, "https://known.test", Some("tls")),
            (None, "https://inner.test", None),
            (None, "https://192.0.2.127", None),
            (None, "https://192.0.2.128", Some("tls")),
            (None, "https://[::1]:9000", None),
            (None, "https://port.test:9000", None),
            (None, "https://port.test", Some("tls")),
            (Some("none"), "https://known.test", None),
            (Some("http://a:b@set:1"), "https://own.test", Some("set")),
            (Some("http://set:1"), "http://credentials.test", None),
        ] {
            let proxy = rules(setting).unwrap().proxy_for(&url.parse().unwrap());
            assert_eq!(proxy.as_ref().map(Proxy::host), expected, "{url} with {setting:?}");
        }
        assert!(!rules(Some("socks5://a:hunter2@set")).unwrap_err().contains("hunter2"));
    }
}
