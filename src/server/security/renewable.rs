//! A configuration that is loaded again when its settings or its files change.
//!
//! If only files have changed and cannot be loaded, the previous configuration stays in use. If the
//! settings have changed, it may be weaker than they demand, so the configuration is *closed*.

use core::fmt;
use std::borrow::Cow;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millstream_security::{SecurityError, tls};

use super::{IGNORE_ALTERED, TARGET, variables};
use crate::config::{BrokerSettings, SecurityOptions};

/// A failure may pass without a change of the files, as when descriptors have run out.
const RETRY: Duration = Duration::from_secs(60);

/// The inode, size and change time of a file; `None` if it is missing.
type FileState = Option<(u64, u64, i64, i64)>;
/// The resolved options and the states of their files, or the reason why there are no options.
type Sources = Result<(Vec<SecurityOptions>, Vec<FileState>), String>;
type OfSettings<T> = Box<dyn Fn(&BrokerSettings) -> T + Send + Sync>;
/// The settings that a configuration depends on, or the name of an invalid alteration among them.
pub(super) type Demanded = Result<Vec<SecurityOptions>, String>;

pub(super) struct Renewable<T> {
    subject: String,
    options: OfSettings<Demanded>,
    load: OfSettings<Result<T, SecurityError>>,
    current: Mutex<Arc<T>>,
    is_closed: AtomicBool,
    attempts: Mutex<LoadAttempts>,
}

struct LoadAttempts {
    /// The settings of `current`, with their variables unresolved.
    loaded: Demanded,
    /// The settings and their sources before the last attempt.
    tried: (Demanded, Sources),
    failed_at: Option<Instant>,
}

/// The operations of a [`Renewable`] that do not depend on its content.
pub(super) trait Renew {
    /// Loads the configuration if its sources have changed. Returns false if that fails.
    fn renew(&self, settings: &BrokerSettings) -> bool;
    /// Loads and discards the configuration if an alteration changes it. The error is for a client.
    fn try_change(&self, before: &BrokerSettings, after: &BrokerSettings) -> Result<(), String>;
    fn is_closed(&self) -> bool;
}

fn sources(options: Demanded) -> Sources {
    let state = |path| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
    };
    let options = options?;
    let files = options.iter().flat_map(tls::files).map(state).collect();
    Ok((options, files))
}

/// The step before every load: at the start, in a renewal, and in the trial of an alteration.
fn resolve<'a>(
    settings: &'a BrokerSettings,
    demanded: &Demanded,
) -> Result<Cow<'a, BrokerSettings>, SecurityError> {
    match demanded {
        Ok(options) => variables::resolve(settings, options),
        Err(name) => Err(SecurityError(format!("the altered value of {name} is invalid"))),
    }
}

impl<T> Renewable<T> {
    /// `options` returns the settings that `load` depends on.
    pub(super) fn new(
        settings: &BrokerSettings,
        subject: String,
        options: impl Fn(&BrokerSettings) -> Demanded + Send + Sync + 'static,
        load: impl Fn(&BrokerSettings) -> Result<T, SecurityError> + Send + Sync + 'static,
    ) -> Result<Self, SecurityError> {
        let named = |error| SecurityError(format!("{subject}: {error}"));
        let loaded = options(settings);
        let resolved = resolve(settings, &loaded).map_err(named)?;
        let tried = (loaded.clone(), sources(options(&resolved)));
        Ok(Self {
            current: Mutex::new(Arc::new(load(&resolved).map_err(named)?)),
            is_closed: AtomicBool::new(false),
            attempts: Mutex::new(LoadAttempts { loaded, tried, failed_at: None }),
            options: Box::new(options),
            load: Box::new(load),
            subject,
        })
    }

    /// The configuration that was last loaded, also if it is closed.
    pub(super) fn get(&self) -> Arc<T> {
        Arc::clone(&self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<T> Renew for Renewable<T> {
    fn renew(&self, settings: &BrokerSettings) -> bool {
        let (subject, demanded) = (&self.subject, (self.options)(settings));
        let resolved = resolve(settings, &demanded);
        let options =
            resolved.as_ref().map_err(|it| it.0.clone()).and_then(|it| (self.options)(it));
        let found = (demanded.clone(), sources(options));
        let mut attempts = self.attempts.lock().unwrap_or_else(PoisonError::into_inner);
        if attempts.tried == found && attempts.failed_at.is_none_or(|it| it.elapsed() < RETRY) {
            return true;
        }
        let loaded = resolved.and_then(|it| (self.load)(&it));
        (attempts.tried, attempts.failed_at) = (found, loaded.is_err().then(Instant::now));
        let is_closed = loaded.is_err() && attempts.loaded != demanded;
        let outcome = loaded.map(|loaded| {
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
            attempts.loaded = demanded;
        });
        self.is_closed.store(is_closed, Ordering::SeqCst);
        match &outcome {
            Ok(()) => {
                tracing::info!(target: TARGET, "{subject}: new connections use the renewed files and settings");
            }
            Err(error) if is_closed => tracing::error!(
                target: TARGET,
                "{subject}: closed, since the altered settings cannot be loaded: {error}; restore \
                 the file, or correct the setting with `millstream configs`, if necessary after a \
                 start with {IGNORE_ALTERED}=true"
            ),
            Err(error) => {
                tracing::warn!(target: TARGET, "{subject}: keeps its previous files and settings: {error}");
            }
        }
        outcome.is_ok()
    }

    fn try_change(&self, before: &BrokerSettings, after: &BrokerSettings) -> Result<(), String> {
        let (subject, demanded) = (&self.subject, (self.options)(after));
        if demanded == (self.options)(before) {
            return Ok(());
        }
        let Err(error) = resolve(after, &demanded).and_then(|it| (self.load)(&it)) else {
            return Ok(());
        };
        tracing::warn!(target: TARGET, "{subject}: an alteration is refused: {error}");
        if variables::unresolved(after, &demanded.unwrap_or_default()).is_empty() {
            return Err(format!("{subject}: {error}"));
        }
        // The cause may tell of the variable's value.
        Err(format!(
            "{subject}: the settings cannot be loaded; since they have the variable of a config \
             provider, the cause is only in the log of node {}",
            after.node_id
        ))
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}

impl<T> fmt::Debug for Renewable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.subject)
    }
}
