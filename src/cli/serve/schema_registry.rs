//! Opens the schema registry's port, and starts the registry.

use std::sync::Arc;

use super::ServeError;
use crate::config::BrokerSettings;
use crate::registry::{Registry, follow_on_demand};
use crate::runtime::{Observer, RegistryPort};

/// `None` if the registry is off. Unlike the admin port, clients depend on this one, so a failure
/// stops the start.
pub(super) fn bind(settings: &BrokerSettings) -> Result<Option<RegistryPort>, ServeError> {
    let Some(wanted) = settings.operation.registry_address else { return Ok(None) };
    RegistryPort::bind(wanted).map(Some).map_err(|error| {
        ServeError::Request(format!(
            "schema.registry.listen={wanted}: {error}: free the port, or choose another with \
             --set schema.registry.listen=HOST:PORT"
        ))
    })
}

pub(super) fn start(port: RegistryPort, observer: &Observer) -> Result<Arc<Registry>, ServeError> {
    let failed = |error| ServeError::Request(format!("the schema registry cannot start: {error}"));
    let registry = Registry::start(observer.clone()).map_err(failed)?;
    port.serve(observer, Arc::<Registry>::clone(&registry)).map_err(failed)?;
    Ok(registry)
}

/// Lets a broker without the port validate records by the schemas of the other nodes' registry.
pub(super) fn follow(settings: &BrokerSettings, observer: Observer) -> Result<(), ServeError> {
    if !settings.cluster.as_ref().is_some_and(|it| it.is_broker) {
        return Ok(());
    }
    follow_on_demand(observer)
        .map_err(|error| ServeError::Request(format!("cannot start a thread: {error}")))
}

/// A warning if the port is less protected than the listeners, or if no client can log in.
pub(super) fn notice(settings: &BrokerSettings) -> Option<String> {
    let is_reachable = !settings.operation.registry_address?.ip().is_loopback();
    let protocols = || settings.security.listeners.values().map(|it| it.protocol);
    let has_users = protocols().any(|it| it.has_sasl()) || settings.listeners.is_empty();
    let problem = match (settings.demands_logins(), settings.admin_has_tls()) {
        (true, false) if !has_users => {
            "the registry needs a login, but no client can log in: add a SASL listener, or set \
             admin.ssl.enable=true and listener.name.admin.ssl.client.auth=requested"
        }
        (true, false) if is_reachable => {
            "passwords and tokens cross the network as clear text: set admin.ssl.enable=true"
        }
        (false, false) if is_reachable && protocols().any(|it| it.has_tls()) => {
            "listeners have TLS, but the registry has neither TLS nor a login: set \
             admin.ssl.enable=true, and turn on SASL or an authorizer"
        }
        _ => return None,
    };
    Some(format!("schema.registry.listen: {problem}"))
}
