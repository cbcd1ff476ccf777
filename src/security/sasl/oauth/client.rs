//! The client's side of OAUTHBEARER: caches a token and sends it.

use core::fmt;
use core::time::Duration;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::source::TokenSource;
use super::{SEPARATOR, module, number};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::client::{ClientExchange, ClientMechanism};
use crate::sasl::jaas::JaasContext;
use crate::sasl::{OAUTHBEARER, lock, now};

/// Minimum time between two requests after a failure, however many connections want a token.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The times are milliseconds on the wall clock, which also runs while the machine sleeps.
struct CachedToken {
    token: String,
    obtained: i64,
    renew_at: i64,
    expires: i64,
}

#[derive(Default)]
struct TokenCache {
    current: Option<CachedToken>,
    failure: Option<(Instant, SecurityError)>,
}

pub(in crate::sasl) struct TokenClient {
    source: TokenSource,
    /// `name=value` fields, each followed by the separator.
    extensions: String,
    /// The part of a token's lifetime after which it is renewed.
    renewal_factor: f64,
    cache: Mutex<TokenCache>,
}

impl fmt::Debug for TokenClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenClient")
    }
}

impl TokenClient {
    pub(in crate::sasl) fn load(options: &SecurityOptions) -> Result<Arc<Self>, SecurityError> {
        let jaas = JaasContext::load(options, OAUTHBEARER)?;
        let module = module(&jaas);
        let listed = options.list("sasl.oauthbearer.extensions");
        let listed = listed.map(|it| it.split_once('=').unwrap_or((it, "")));
        let in_jaas = ["extension_", "unsecuredLoginExtension_"].map(|it| module.with_prefix(it));
        let mut extensions = String::new();
        for (name, value) in in_jaas.into_iter().flatten().chain(listed) {
            let is_name = name != "auth" && name.bytes().all(|it| it.is_ascii_alphabetic());
            let is_value =
                value.bytes().all(|it| it.is_ascii_graphic() || it.is_ascii_whitespace());
            if !is_name || !is_value || name.is_empty() || value.is_empty() {
                return Err(SecurityError(format!(
                    "OAUTHBEARER extension {name:?}: expected letters other than auth as the name, \
                     and printable ASCII as the value"
                )));
            }
            extensions += &format!("{name}={value}{SEPARATOR}");
        }
        let factor: Option<f64> = number(options, "sasl.login.refresh.window.factor")?;
        Ok(Arc::new(Self {
            source: TokenSource::load(options, &jaas)?,
            extensions,
            renewal_factor: factor.unwrap_or(0.8).clamp(0.5, 1.0),
            cache: Mutex::default(),
        }))
    }

    /// While the provider is down, the old token is used until it expires.
    fn current(&self) -> Result<String, SecurityError> {
        let mut cache = lock(&self.cache);
        let started = now().get();
        if let Some(current) = cache.current.as_ref().filter(|it| started < it.renew_at) {
            return Ok(current.token.clone());
        }
        let recent = cache.failure.clone().filter(|(at, _)| at.elapsed() < RETRY_PAUSE);
        let error = match recent.map_or_else(|| self.renew(&mut cache, started), |it| Err(it.1)) {
            Ok(token) => return Ok(token),
            Err(error) => error,
        };
        let valid = cache.current.as_ref().filter(|it| now().get() < it.expires);
        valid.map(|it| it.token.clone()).ok_or(error)
    }

    fn renew(&self, cache: &mut TokenCache, obtained: i64) -> Result<String, SecurityError> {
        let result = self.source.obtain();
        cache.failure = result.as_ref().err().map(|error| (Instant::now(), error.clone()));
        let (token, lifetime) = result?;
        let after =
            |part: f64| obtained.saturating_add((lifetime.as_millis() as f64 * part) as i64);
        let (renew_at, expires) = (after(self.renewal_factor), after(1.0));
        cache.current = Some(CachedToken { token: token.clone(), obtained, renew_at, expires });
        Ok(token)
    }

    /// Renews the token soon, because the provider may have withdrawn the key that signed it.
    fn note_rejection(&self) {
        if let Some(current) = &mut lock(&self.cache).current {
            let soon = current.obtained + RETRY_PAUSE.as_millis() as i64;
            current.renew_at = current.renew_at.min(soon);
        }
    }
}

impl ClientMechanism for Arc<TokenClient> {
    fn begin(&self, _: &str) -> Result<Box<dyn ClientExchange>, SecurityError> {
        let token = self.current()?;
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(SecurityError("the OAuth token is empty or not one word of ASCII".into()));
        }
        let message = format!("n,,\x01auth=Bearer {token}\x01{}\x01", self.extensions);
        Ok(Box::new(TokenLogin { client: Arc::clone(self), message: Some(message), failed: false }))
    }

    fn token(&self) -> Result<Option<String>, SecurityError> {
        self.current().map(Some)
    }
}

struct TokenLogin {
    client: Arc<TokenClient>,
    message: Option<String>,
    failed: bool,
}

impl ClientExchange for TokenLogin {
    fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        if let Some(message) = self.message.take() {
            return Ok(Some(message.into_bytes()));
        }
        if self.failed {
            return Err(SecurityError("the broker has rejected the OAuth token".to_owned()));
        }
        if reply.is_empty() {
            return Ok(None);
        }
        // A reply is an error. The broker fails the login when the client acknowledges it.
        self.failed = true;
        self.client.note_rejection();
        Ok(Some(vec![SEPARATOR as u8]))
    }
}
