//! Keeps an identity provider's keys current, on a thread of its own.

use core::time::Duration;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::endpoint::ProviderEndpoint;
use super::jwt::{Jwt, ProviderKey, parse_key_set};
use super::millis;
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::{lock, shown};

/// Minimum time between two fetches that tokens cause. Any client can send such a token.
const EARLY_INTERVAL: Duration = Duration::from_secs(2);
/// How long the start, and the logins that need a new key, wait for a fetch.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
struct KeyState {
    keys: Arc<[ProviderKey]>,
    /// Set if the last fetch failed. The keys of the last successful one stay.
    failure: Option<String>,
    /// The number of finished fetches.
    fetches: u64,
    is_wanted: bool,
    /// When a token last caused a fetch, and the value of `fetches` then.
    last_early: Option<(Instant, u64)>,
    is_closed: bool,
}

#[derive(Default)]
struct SharedKeys {
    state: Mutex<KeyState>,
    changed: Condvar,
}

impl SharedKeys {
    fn wait_while(
        &self,
        timeout: Duration,
        condition: impl FnMut(&mut KeyState) -> bool,
    ) -> MutexGuard<'_, KeyState> {
        let result = self.changed.wait_timeout_while(lock(&self.state), timeout, condition);
        result.unwrap_or_else(PoisonError::into_inner).0
    }
}

pub(super) struct ProviderKeys(Arc<SharedKeys>);

impl Drop for ProviderKeys {
    fn drop(&mut self) {
        lock(&self.0.state).is_closed = true;
        self.0.changed.notify_all();
    }
}

impl ProviderKeys {
    /// A provider that is down is only a warning, but a file must be usable.
    pub(super) fn start(
        endpoint: ProviderEndpoint,
        options: &SecurityOptions,
        warnings: &mut Vec<String>,
    ) -> Result<Self, SecurityError> {
        let setting = |name| {
            let time = millis(options, &format!("sasl.oauthbearer.jwks.endpoint.{name}"))?;
            Ok::<_, SecurityError>(time.unwrap_or_default().max(Duration::from_millis(10)))
        };
        let keys = Self(Arc::default());
        let refresher = KeyRefresher {
            shared: Arc::clone(&keys.0),
            interval: setting("refresh.ms")?,
            backoff: setting("retry.backoff.ms")?,
            backoff_max: setting("retry.backoff.max.ms")?,
            endpoint,
        };
        if refresher.endpoint.is_file() {
            lock(&keys.0.state).keys = refresher.fetch().map_err(SecurityError)?.into();
        }
        std::thread::Builder::new()
            .name("oauth-keys".to_owned())
            .spawn(move || refresher.run())
            .map_err(|error| SecurityError(format!("cannot start a thread: {error}")))?;
        let failure = keys.0.wait_while(WAIT_MAX, |state| state.fetches == 0).failure.clone();
        warnings
            .extend(failure.map(|it| format!("{it}; OAUTHBEARER logins fail until it answers")));
        Ok(keys)
    }

    /// Checks a token's signature, and returns the cause of a failure.
    pub(super) fn verify(&self, token: &Jwt<'_>) -> Result<(), String> {
        let is_named = |key: &ProviderKey| {
            token.key_id().is_none() || key.id.is_none() || key.id.as_deref() == token.key_id()
        };
        let fits = |key: &ProviderKey| is_named(key) && key.verifies(token);
        let keys = Arc::clone(&lock(&self.0.state).keys);
        if keys.iter().any(fits) {
            return Ok(());
        }
        let (fresh, failure) = self.refresh_early();
        if !Arc::ptr_eq(&keys, &fresh) && fresh.iter().any(fits) {
            return Ok(());
        }
        let id = shown(token.key_id().unwrap_or_default());
        let cause = match fresh.iter().any(is_named) {
            true => format!("the {} signature does not fit key {id:?}", shown(token.algorithm())),
            false => format!("the key set has no key {id:?}"),
        };
        Err(failure.into_iter().fold(cause, |cause, failure| format!("{cause}; {failure}")))
    }

    /// Fetches the keys now, because the provider may have rotated them. Logins share one fetch and
    /// one deadline, and do not wait for a provider that is known to be down.
    fn refresh_early(&self) -> (Arc<[ProviderKey]>, Option<String>) {
        let mut state = lock(&self.0.state);
        let recent = state.last_early.filter(|(since, _)| since.elapsed() < EARLY_INTERVAL);
        let (since, fetches) = recent.unwrap_or((Instant::now(), state.fetches));
        if recent.is_none() {
            (state.last_early, state.is_wanted) = (Some((since, fetches)), true);
            self.0.changed.notify_all();
        }
        drop(state);
        let timeout = WAIT_MAX.saturating_sub(since.elapsed());
        let state = self.0.wait_while(timeout, |it| it.fetches == fetches && it.failure.is_none());
        (Arc::clone(&state.keys), state.failure.clone())
    }
}

struct KeyRefresher {
    shared: Arc<SharedKeys>,
    endpoint: ProviderEndpoint,
    interval: Duration,
    backoff: Duration,
    backoff_max: Duration,
}

impl KeyRefresher {
    fn fetch(&self) -> Result<Vec<ProviderKey>, String> {
        let keys = self.endpoint.get().and_then(|bytes| parse_key_set(&bytes));
        keys.map_err(|problem| {
            let endpoint = &self.endpoint;
            format!(
                "cannot get the keys of sasl.oauthbearer.jwks.endpoint.url {endpoint}: {problem}"
            )
        })
    }

    fn run(&self) {
        let mut backoff = self.backoff;
        loop {
            let pause;
            (pause, backoff) = match self.refresh() {
                true => (self.interval, self.backoff),
                false => (backoff, backoff.saturating_mul(2).min(self.backoff_max)),
            };
            let mut state = self.shared.wait_while(pause, |it| !it.is_wanted && !it.is_closed);
            if state.is_closed {
                return;
            }
            state.is_wanted = false;
        }
    }

    /// Returns whether the fetch succeeded. It logs the start and the end of an outage.
    fn refresh(&self) -> bool {
        let result = self.fetch();
        let mut state = lock(&self.shared.state);
        match result {
            Ok(keys) => {
                if state.failure.take().is_some() {
                    tracing::info!("the OAuth keys at {} are available again", self.endpoint);
                }
                state.keys = keys.into();
            }
            Err(failure) => {
                if state.failure.is_none() && state.fetches > 0 {
                    tracing::warn!("{failure}; the known keys stay in use");
                }
                state.failure = Some(failure);
            }
        }
        state.fetches += 1;
        self.shared.changed.notify_all();
        state.failure.is_none()
    }
}
