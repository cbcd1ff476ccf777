//! A configuration that is loaded again when its settings or its files change.

use core::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millstream_security::{SecurityError, tls};

use super::TARGET;
use crate::config::{BrokerSettings, SecurityOptions};

/// A failure may pass without a change of the files, as when descriptors have run out.
const RETRY: Duration = Duration::from_secs(60);

/// The inode, size and change time of a file; `None` if it is missing.
type FileState = Option<(u64, u64, i64, i64)>;
type Sources = (Vec<SecurityOptions>, Vec<FileState>);
type OfSettings<T> = Box<dyn Fn(&BrokerSettings) -> T + Send + Sync>;

pub(super) struct Renewable<T> {
    subject: String,
    options: OfSettings<Vec<SecurityOptions>>,
    load: OfSettings<Result<T, SecurityError>>,
    current: Mutex<Arc<T>>,
    /// The state of the sources before the last attempt to load them.
    /// After a failure, also when it happened.
    tried: Mutex<(Sources, Option<Instant>)>,
}

fn sources(options: Vec<SecurityOptions>) -> Sources {
    let state = |path| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
    };
    let files = options.iter().flat_map(tls::files).map(state).collect();
    (options, files)
}

impl<T> Renewable<T> {
    /// `options` returns the settings that `load` depends on.
    pub(super) fn new(
        settings: &BrokerSettings,
        subject: String,
        options: impl Fn(&BrokerSettings) -> Vec<SecurityOptions> + Send + Sync + 'static,
        load: impl Fn(&BrokerSettings) -> Result<T, SecurityError> + Send + Sync + 'static,
    ) -> Result<Self, SecurityError> {
        let tried = Mutex::new((sources(options(settings)), None));
        let loaded =
            load(settings).map_err(|error| SecurityError(format!("{subject}: {error}")))?;
        let (options, load) = (Box::new(options), Box::new(load));
        Ok(Self { subject, options, load, current: Mutex::new(Arc::new(loaded)), tried })
    }

    pub(super) fn get(&self) -> Arc<T> {
        Arc::clone(&self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Loads the configuration if its sources have changed. Returns false if that fails.
    pub(super) fn renew(&self, settings: &BrokerSettings) -> bool {
        let found = sources((self.options)(settings));
        let mut tried = self.tried.lock().unwrap_or_else(PoisonError::into_inner);
        if tried.0 == found && tried.1.is_none_or(|failed| failed.elapsed() < RETRY) {
            return true;
        }
        *tried = (found, None);
        let subject = &self.subject;
        match (self.load)(settings) {
            Ok(loaded) => {
                *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
                tracing::info!(target: TARGET, "{subject}: new connections use the renewed files and settings");
                true
            }
            Err(error) => {
                tried.1 = Some(Instant::now());
                tracing::warn!(target: TARGET, "{subject}: keeps its previous files and settings: {error}");
                false
            }
        }
    }
}

impl<T> fmt::Debug for Renewable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.subject)
    }
}
