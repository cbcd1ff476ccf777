//! The connectors of mirrors. All cores share one for each mirror, and so its OAuth token.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use millstream_security::SecurityError;
use millstream_security::connector::{Connector, ONLY_GIVEN};

use super::variables::BoundedProcess;
use crate::config::{BrokerSettings, MirrorSource, SecurityOptions};

type LoadedConnector = (SecurityOptions, Arc<Connector>);

#[derive(Debug, Default)]
pub(super) struct SourceConnectors(Mutex<BTreeMap<Arc<str>, LoadedConnector>>);

impl SourceConnectors {
    /// Variables are resolved for each connection, so that a secret can be rotated in its file.
    pub(super) fn of(
        &self,
        source: &MirrorSource,
        settings: &BrokerSettings,
    ) -> Result<Arc<Connector>, SecurityError> {
        let mut options = source.provided(settings, &BoundedProcess).map_err(SecurityError)?;
        options.set(ONLY_GIVEN, "true");
        let mut loaded = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, connector)) = loaded.get(&source.mirror).filter(|it| it.0 == options) {
            return Ok(Arc::clone(connector));
        }
        let connector = Arc::new(Connector::new(&options)?);
        loaded.retain(|name, _| settings.mirrors.contains_key(name));
        loaded.insert(source.mirror.clone(), (options, Arc::clone(&connector)));
        Ok(connector)
    }
}
