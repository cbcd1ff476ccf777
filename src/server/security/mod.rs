//! The TLS and SASL configurations that all cores share, and the thread that renews them.

mod audit_log;
mod credentials;
mod renewable;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use millstream_security::SecurityError;
use millstream_security::connector::Connector;
use millstream_security::sasl::{Credentials as _, SaslServer};
use millstream_security::tls::TlsServer;

pub(crate) use self::audit_log::AuditLog;
pub(crate) use self::credentials::{LoginCredentials, StoredCredentials};
use self::renewable::Renewable;
use crate::config::{BrokerSettings, Outgoing};
use crate::metadata::CarriedRecords;
use crate::types::Timestamp;

/// The `tracing` target of this module's lines.
const TARGET: &str = "millstream::security";
/// The name of the admin port in the settings `listener.name.admin.*`, in logs and in metrics.
pub(crate) const ADMIN_LISTENER: &str = "admin";
/// How often the key and trust stores are checked for changes.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Configurations {
    tls: BTreeMap<String, Renewable<TlsServer>>,
    sasl: BTreeMap<String, Renewable<SaslServer>>,
    to_brokers: Option<Renewable<Connector>>,
    to_controllers: Option<Renewable<Connector>>,
    admin_port: Option<Renewable<TlsServer>>,
}

/// The security state of a broker.
#[derive(Debug)]
pub struct Security {
    configurations: Configurations,
    /// The first shard's settings, and its ACLs and credentials once it serves.
    latest: Mutex<(Arc<BrokerSettings>, Option<CarriedRecords>)>,
    wake_watcher: SyncSender<()>,
    /// Held during a renewal, so that older settings never replace newer ones.
    renewing: Mutex<()>,
    pub(crate) audit: AuditLog,
    pub(crate) failed_renewals: AtomicU64,
}

fn warn(listener: &str, warnings: &[String]) {
    for warning in warnings {
        tracing::warn!(target: TARGET, listener, "{warning}");
    }
}

fn tls_server(
    settings: &BrokerSettings,
    name: &str,
) -> Result<Renewable<TlsServer>, SecurityError> {
    let (listener, name) = (name.to_owned(), name.to_owned());
    let options = move |it: &BrokerSettings| vec![it.security_options(&listener, None)];
    Renewable::new(settings, format!("listener {name}"), options, move |settings| {
        let server = TlsServer::load(&settings.security_options(&name, None))?;
        warn(&name, &server.warnings);
        Ok(server)
    })
}

fn admin_port_tls(settings: &BrokerSettings) -> Result<Renewable<TlsServer>, SecurityError> {
    let options = |settings: &BrokerSettings| {
        let (mut options, name) =
            (settings.security_options(ADMIN_LISTENER, None), "ssl.client.auth");
        // Health checks have no certificate, so only the port's own setting can require one.
        if options.written(name) == name && options.get(name) != Some("none") {
            // Without a trust store, a certificate of any public authority would be a login.
            let stores = ["ssl.truststore.location", "ssl.truststore.certificates"];
            let has_trust = stores.iter().any(|it| options.get(it).is_some());
            let is_login = has_trust && settings.operation.admin_needs_login;
            options.set(name, if is_login { "requested" } else { "none" });
        }
        options
    };
    let load = move |settings: &BrokerSettings| {
        let server = TlsServer::load(&options(settings))?;
        warn(ADMIN_LISTENER, &server.warnings);
        Ok(server)
    };
    Renewable::new(settings, "admin.ssl.enable".to_owned(), move |it| vec![options(it)], load)
}

fn sasl_server(
    settings: &BrokerSettings,
    name: &str,
) -> Result<Renewable<SaslServer>, SecurityError> {
    let (listener, name) = (name.to_owned(), name.to_owned());
    let options = move |it: &BrokerSettings| {
        let mechanisms =
            it.security.listeners.get(&listener).into_iter().flat_map(|it| &it.mechanisms);
        let options =
            mechanisms.map(|(mechanism, _)| it.security_options(&listener, Some(mechanism)));
        // A renewed certificate must not drop the keys that an identity provider has given.
        options.map(|options| options.without("ssl.")).collect()
    };
    Renewable::new(settings, format!("listener {name}"), options, move |settings| {
        let server = SaslServer::load(settings, &name)?;
        warn(&name, &server.warnings);
        Ok(server)
    })
}

fn connector(
    settings: &BrokerSettings,
    to: &Outgoing,
) -> Result<Renewable<Connector>, SecurityError> {
    let (subject, one, other) =
        (format!("connections to listener {}", to.listener), to.clone(), to.clone());
    let options = move |it: &BrokerSettings| vec![it.client_options(&one)];
    Renewable::new(settings, subject, options, move |it| Connector::new(&it.client_options(&other)))
}

impl Configurations {
    fn load(settings: &BrokerSettings) -> Result<Self, SecurityError> {
        let mut all = Self::default();
        let names = settings.cluster.iter().flat_map(|it| &it.controller_listeners);
        let names =
            settings.listeners.iter().chain(names).map(|it| (&it.endpoint.name, it.protocol));
        for (name, protocol) in names {
            if protocol.has_tls() {
                all.tls.insert(name.clone(), tls_server(settings, name)?);
            }
            if protocol.has_sasl() {
                all.sasl.insert(name.clone(), sasl_server(settings, name)?);
            }
        }
        if let Some(cluster) = &settings.cluster {
            let security = &settings.security;
            let load = |to: Option<&Outgoing>| {
                let to = to.filter(|it| it.protocol.has_tls() || it.protocol.has_sasl());
                to.map(|to| connector(settings, to)).transpose()
            };
            all.to_brokers = load(security.to_brokers.as_ref().filter(|_| cluster.is_broker))?;
            all.to_controllers = load(Some(&security.to_controllers))?;
        }
        if settings.operation.admin_has_tls && settings.operation.admin_address.is_some() {
            all.admin_port = Some(admin_port_tls(settings)?);
        }
        Ok(all)
    }

    /// Returns the number of configurations that have changed but cannot be loaded.
    fn renew(&self, settings: &BrokerSettings) -> usize {
        let connectors = self.to_brokers.iter().chain(&self.to_controllers);
        let tls = self.tls.values().chain(&self.admin_port).map(|it| it.renew(settings));
        let sasl = self.sasl.values().map(|it| it.renew(settings));
        let all = tls.chain(sasl).chain(connectors.map(|it| it.renew(settings)));
        all.filter(|is_in_order| !is_in_order).count()
    }
}

impl Security {
    /// Loads the stores and mechanisms of all listeners, and opens the audit log.
    ///
    /// # Errors
    /// A setting is incomplete, or a file cannot be used.
    pub fn start(settings: &Arc<BrokerSettings>) -> Result<Arc<Self>, SecurityError> {
        let (wake_watcher, woken) = sync_channel(1);
        let security = Arc::new(Self {
            configurations: Configurations::load(settings)?,
            latest: Mutex::new((Arc::clone(settings), None)),
            wake_watcher,
            renewing: Mutex::new(()),
            audit: AuditLog::start(&settings.security)?,
            failed_renewals: AtomicU64::new(0),
        });
        let all = &security.configurations;
        let has_connectors = all.to_brokers.is_some() || all.to_controllers.is_some();
        if security.has_logins() || has_connectors || all.admin_port.is_some() {
            let watched = Arc::downgrade(&security);
            let thread = std::thread::Builder::new().name("renewal".to_owned());
            let started = thread.spawn(move || watch(&watched, &woken));
            started.map_err(|error| SecurityError(format!("cannot start a thread: {error}")))?;
        }
        Ok(security)
    }

    /// Whether any listener has TLS or SASL.
    pub(crate) fn has_logins(&self) -> bool {
        !self.configurations.tls.is_empty() || !self.configurations.sasl.is_empty()
    }

    /// `None` if the listener has no TLS.
    pub(crate) fn tls(&self, listener: &str) -> Option<Arc<TlsServer>> {
        self.configurations.tls.get(listener).map(Renewable::get)
    }

    pub(crate) fn sasl(&self, listener: &str) -> Option<Arc<SaslServer>> {
        self.configurations.sasl.get(listener).map(Renewable::get)
    }

    pub(crate) fn all_sasl(&self) -> impl Iterator<Item = Arc<SaslServer>> {
        self.configurations.sasl.values().map(Renewable::get)
    }

    /// `None` if the admin port has no TLS.
    pub(crate) fn admin_tls(&self) -> Option<Arc<TlsServer>> {
        self.configurations.admin_port.as_ref().map(Renewable::get)
    }

    /// `None` if those connections are plaintext.
    pub fn connector(&self, is_for_controllers: bool) -> Option<Arc<Connector>> {
        let all = &self.configurations;
        let connector = if is_for_controllers { &all.to_controllers } else { &all.to_brokers };
        connector.as_ref().map(Renewable::get)
    }

    pub(crate) fn expiries(&self) -> impl Iterator<Item = (&str, Timestamp)> {
        let all = &self.configurations;
        let listeners = all.tls.iter().map(|(name, it)| (name.as_str(), it));
        let admin_port = all.admin_port.iter().map(|it| (ADMIN_LISTENER, it));
        listeners.chain(admin_port).map(|(name, it)| (name, it.get().expires))
    }

    pub fn settings(&self) -> Arc<BrokerSettings> {
        self.latest().0
    }

    /// Whether the metadata has a credential of `user` for the SCRAM mechanism with this code.
    pub fn has_scram_credential(&self, mechanism: i8, user: &str) -> bool {
        self.latest().1.is_some_and(|it| StoredCredentials(&it).scram(mechanism, user).is_some())
    }

    /// The current settings, and the ACLs and credentials once they are loaded.
    pub(crate) fn latest(&self) -> (Arc<BrokerSettings>, Option<CarriedRecords>) {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Loads the stored alterations of `settings` before a core accepts clients, so that no client
    /// meets the file's settings instead.
    pub(crate) fn apply(&self, settings: &Arc<BrokerSettings>) {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).0 = Arc::clone(settings);
        self.renew();
    }

    fn renew(&self) {
        let _alone = self.renewing.lock().unwrap_or_else(PoisonError::into_inner);
        let failed = self.configurations.renew(&self.latest().0);
        self.failed_renewals.fetch_add(failed as u64, Ordering::Relaxed);
    }

    pub(crate) fn publish(&self, settings: &Arc<BrokerSettings>, carried: Option<&CarriedRecords>) {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let is_altered = !Arc::ptr_eq(&latest.0, settings);
        *latest = (Arc::clone(settings), carried.cloned());
        if is_altered {
            // A full queue means that the watcher is about to look anyway.
            let _ = self.wake_watcher.try_send(());
        }
    }
}

fn watch(security: &Weak<Security>, woken: &Receiver<()>) {
    while woken.recv_timeout(WATCH_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
        let Some(security) = security.upgrade() else { return };
        security.renew();
    }
}
