//! The TLS and SASL configurations that all cores share, and the thread that renews them.

mod audit_log;
mod brokers;
mod credentials;
mod http_ports;
mod own_listener;
mod renewable;
mod replaced;
mod sources;
mod trial;
mod variables;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use millstream_security::SecurityError;
use millstream_security::connector::Connector;
use millstream_security::rustls::server::ResolvesServerCertUsingSni;
use millstream_security::sasl::{Credentials as _, SaslServer};
use millstream_security::tls::TlsServer;

pub(crate) use self::audit_log::AuditLog;
use self::brokers::KnownBrokers;
pub(crate) use self::credentials::{LoginCredentials, StoredCredentials};
pub use self::http_ports::ViewerAction;
use self::renewable::{Demanded, Renew, Renewable};
use self::replaced::ReplacedPasswords;
use self::sources::SourceConnectors;
use crate::config::{BrokerSettings, MirrorSource, Outgoing, Place, SecurityOptions};
use crate::metadata::{CarriedRecords, Image};
use crate::types::Timestamp;

/// The `tracing` target of this module's lines.
const TARGET: &str = "millstream::security";
/// The name of the admin port in the settings `listener.name.admin.*`, in logs and in metrics.
pub(crate) const ADMIN_LISTENER: &str = "admin";
/// The environment variable with which an operator reaches a node whose listeners are closed.
const IGNORE_ALTERED: &str = "MILLSTREAM_IGNORE_ALTERED_SECURITY";
/// How often the key and trust stores are checked for changes.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Configurations {
    tls: BTreeMap<String, Renewable<TlsServer>>,
    sasl: BTreeMap<String, Renewable<SaslServer>>,
    to_brokers: Option<Renewable<Connector>>,
    to_controllers: Option<Renewable<Connector>>,
    admin_port: Option<Renewable<TlsServer>>,
    /// Replaces `admin_port` while that is closed. It fails every handshake.
    closed_admin_port: Option<Arc<TlsServer>>,
}

/// The security state of a broker.
#[derive(Debug)]
pub struct Security {
    configurations: Configurations,
    /// The settings of the start.
    of_file: Arc<BrokerSettings>,
    ignores_alterations: bool,
    /// [`BrokerSettings::demands_logins`] at the start.
    has_own_logins: bool,
    /// Used only on a node that is only a controller.
    brokers: KnownBrokers,
    replaced: ReplacedPasswords,
    sources: SourceConnectors,
    /// The first shard's settings, and its ACLs and credentials once it serves.
    latest: Mutex<(Arc<BrokerSettings>, Option<CarriedRecords>)>,
    /// Set once `latest` has the stored alterations.
    has_read_alterations: AtomicBool,
    /// Set once a renewal has loaded the stored alterations.
    has_loaded_alterations: AtomicBool,
    wake_watcher: SyncSender<()>,
    /// Held during a renewal, so that older settings never replace newer ones.
    renewing: Mutex<()>,
    pub(crate) audit: AuditLog,
    pub(crate) failed_renewals: AtomicU64,
    sasl_renewals: AtomicU64,
}

fn warn(listener: &str, warnings: &[String]) {
    for warning in warnings {
        tracing::warn!(target: TARGET, listener, "{warning}");
    }
}

/// Returns `options`, unless `listener` has an invalid alteration that starts with `family`.
fn demanded(
    settings: &BrokerSettings,
    (listener, family): (&str, &str),
    options: Vec<SecurityOptions>,
) -> Demanded {
    settings.skipped_security(listener, family).map_or(Ok(options), |name| Err(name.to_owned()))
}

fn tls_server(
    settings: &BrokerSettings,
    name: &str,
) -> Result<Renewable<TlsServer>, SecurityError> {
    let (listener, name) = (name.to_owned(), name.to_owned());
    let options = move |it: &BrokerSettings| {
        demanded(
            it,
            (&listener, "ssl."),
            vec![it.security_options(&listener, None).without("sasl.")],
        )
    };
    Renewable::new(settings, format!("listener {name}"), options, move |settings| {
        let server = TlsServer::load(&settings.security_options(&name, None))?;
        warn(&name, &server.warnings);
        Ok(server)
    })
}

fn closed_admin_port(settings: &BrokerSettings) -> Result<TlsServer, SecurityError> {
    let settings = variables::resolve(settings, &[settings.admin_tls_options()])?;
    let mut server = TlsServer::load(&settings.admin_tls_options())?;
    Arc::make_mut(&mut server.config).cert_resolver = Arc::new(ResolvesServerCertUsingSni::new());
    Ok(server)
}

fn admin_port_tls(settings: &BrokerSettings) -> Result<Renewable<TlsServer>, SecurityError> {
    let options = |it: &BrokerSettings| {
        let options = demanded(it, (ADMIN_LISTENER, "ssl."), vec![it.admin_tls_options()])?;
        demanded(it, (it.admin_tls_listener().unwrap_or(ADMIN_LISTENER), "ssl."), options)
    };
    let load = move |settings: &BrokerSettings| {
        let server = TlsServer::load(&settings.admin_tls_options())?;
        if settings.admin_tls_listener().is_none() {
            warn(ADMIN_LISTENER, &server.warnings);
        }
        Ok(server)
    };
    Renewable::new(settings, "admin.ssl.enable".to_owned(), options, load)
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
        demanded(it, (&listener, "sasl."), options.map(|it| it.without("ssl.")).collect())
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
    let options = move |it: &BrokerSettings| Ok(vec![it.client_options(&one)]);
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
        let operation = &settings.operation;
        let has_http = operation.admin_address.or(operation.registry_address).is_some();
        if settings.admin_has_tls() && has_http {
            all.admin_port = Some(admin_port_tls(settings)?);
            all.closed_admin_port = Some(Arc::new(closed_admin_port(settings)?));
        }
        Ok(all)
    }

    fn all(&self) -> impl Iterator<Item = &dyn Renew> {
        let connectors = self.to_brokers.iter().chain(&self.to_controllers);
        let tls = self.tls.values().chain(&self.admin_port).map(|it| it as &dyn Renew);
        let sasl = self.sasl.values().map(|it| it as &dyn Renew);
        tls.chain(sasl).chain(connectors.map(|it| it as &dyn Renew))
    }

    fn connector(&self, is_for_controllers: bool) -> Option<&Renewable<Connector>> {
        if is_for_controllers { self.to_controllers.as_ref() } else { self.to_brokers.as_ref() }
    }
}

impl Security {
    /// Loads the stores and mechanisms of all listeners, and opens the audit log.
    ///
    /// # Errors
    /// A setting is incomplete, or a file cannot be used.
    pub fn start(settings: &Arc<BrokerSettings>) -> Result<Arc<Self>, SecurityError> {
        Self::start_in(settings, None)
    }

    /// [`Self::start`] for a node that serves. `root` is its first log directory.
    pub(crate) fn start_in(
        settings: &Arc<BrokerSettings>,
        root: Option<PathBuf>,
    ) -> Result<Arc<Self>, SecurityError> {
        millstream_security::files::require_regular();
        let (wake_watcher, woken) = sync_channel(1);
        let ignores_alterations = std::env::var_os(IGNORE_ALTERED).is_some_and(|it| it == "true");
        if ignores_alterations {
            tracing::warn!(target: TARGET, "{IGNORE_ALTERED}: altered TLS and SASL settings have no effect");
        }
        let security = Arc::new(Self {
            of_file: Arc::clone(settings),
            ignores_alterations,
            has_own_logins: settings.demands_logins(),
            brokers: KnownBrokers::read(root.clone().filter(|_| settings.listeners.is_empty())),
            replaced: ReplacedPasswords::new(root),
            sources: SourceConnectors::default(),
            configurations: Configurations::load(settings)?,
            latest: Mutex::new((Arc::clone(settings), None)),
            has_read_alterations: AtomicBool::new(false),
            has_loaded_alterations: AtomicBool::new(false),
            wake_watcher,
            renewing: Mutex::new(()),
            audit: AuditLog::start(&settings.security)?,
            failed_renewals: AtomicU64::new(0),
            sasl_renewals: AtomicU64::new(0),
        });
        security.all_sasl().for_each(|it| security.replaced.watch(&it));
        let all = &security.configurations;
        let has_connectors = all.to_brokers.is_some() || all.to_controllers.is_some();
        // The HTTP ports admit no password before a renewal has loaded the stored alterations.
        let for_http = all.admin_port.is_some()
            || settings.operation.registry_address.is_some()
            || settings.admin_needs_login()
            || settings.listeners.is_empty();
        if security.has_logins() || has_connectors || for_http {
            let watched = Arc::downgrade(&security);
            let thread = std::thread::Builder::new().name("renewal".to_owned());
            let started = thread.spawn(move || watch(&watched, &woken));
            started.map_err(|error| SecurityError(format!("cannot start a thread: {error}")))?;
        }
        Ok(security)
    }

    /// It may read files.
    pub(crate) fn source_connector(
        &self,
        source: &MirrorSource,
    ) -> Result<Arc<Connector>, SecurityError> {
        self.sources.of(source, &self.settings())
    }

    /// Whether any listener has TLS or SASL.
    pub(crate) fn has_logins(&self) -> bool {
        !self.configurations.tls.is_empty() || !self.configurations.sasl.is_empty()
    }

    /// Whether the listener must admit no client, because its altered settings cannot be loaded.
    pub(crate) fn is_closed(&self, listener: &str) -> bool {
        let all = &self.configurations;
        all.tls.get(listener).is_some_and(Renew::is_closed)
            || all.sasl.get(listener).is_some_and(Renew::is_closed)
    }

    /// Whether this node must not connect to other nodes, because its altered settings cannot be
    /// loaded.
    pub(crate) fn is_connector_closed(&self, is_for_controllers: bool) -> bool {
        self.configurations.connector(is_for_controllers).is_some_and(Renew::is_closed)
    }

    /// Whether any listener or connector is closed.
    pub(crate) fn has_closed(&self) -> bool {
        self.configurations.all().any(Renew::is_closed)
    }

    /// `None` if the listener has no TLS.
    pub(crate) fn tls(&self, listener: &str) -> Option<Arc<TlsServer>> {
        self.configurations.tls.get(listener).map(Renewable::get)
    }

    pub(crate) fn sasl(&self, listener: &str) -> Option<Arc<SaslServer>> {
        self.configurations.sasl.get(listener).map(Renewable::get)
    }

    /// Rises when a listener's users may have changed.
    #[inline]
    pub(crate) fn sasl_renewals(&self) -> u64 {
        self.sasl_renewals.load(Ordering::Acquire)
    }

    pub(crate) fn all_sasl(&self) -> impl Iterator<Item = Arc<SaslServer>> {
        self.configurations.sasl.values().filter(|it| !it.is_closed()).map(Renewable::get)
    }

    /// `None` if the admin port and the schema registry have no TLS.
    pub(crate) fn admin_tls(&self) -> Option<Arc<TlsServer>> {
        let port = self.configurations.admin_port.as_ref()?;
        let closed = self.configurations.closed_admin_port.as_ref().filter(|_| port.is_closed());
        Some(closed.map_or_else(|| port.get(), Arc::clone))
    }

    /// `None` if those connections are plaintext.
    pub fn connector(&self, is_for_controllers: bool) -> Option<Arc<Connector>> {
        self.configurations.connector(is_for_controllers).map(Renewable::get)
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
    /// meets the file's settings instead. A controller's listener opens before they `are_current`.
    pub(crate) fn apply(&self, settings: &Arc<BrokerSettings>, are_current: bool) {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).0 = Arc::clone(settings);
        if are_current {
            self.note_alterations_read();
        }
        self.renew();
    }

    /// Call after publishing settings that include the stored alterations.
    pub(crate) fn note_alterations_read(&self) {
        if !self.has_read_alterations.swap(true, Ordering::SeqCst) {
            let _ = self.wake_watcher.try_send(());
        }
    }

    /// False while the users and trust stores are those of the file, which may be outdated.
    pub(crate) fn has_loaded_alterations(&self) -> bool {
        self.has_loaded_alterations.load(Ordering::SeqCst)
    }

    /// Logs the stored alterations that no listener reads.
    pub(crate) fn warn_of_unread(&self) {
        let unread = self.settings().unread_security().into_iter().map(|it| it.error);
        for error in unread.filter(|it| it.place == Place::Request) {
            tracing::warn!(target: TARGET, "the altered setting {error}");
        }
    }

    fn renew(&self) {
        let _alone = self.renewing.lock().unwrap_or_else(PoisonError::into_inner);
        let has_alterations = self.has_read_alterations.load(Ordering::SeqCst);
        let latest = self.settings();
        let settings = if self.ignores_alterations { &self.of_file } else { &latest };
        let before = Vec::from_iter(self.all_sasl());
        let failed = self.configurations.all().filter(|it| !it.renew(settings)).count();
        let is_new = |server| !before.iter().any(|it| Arc::ptr_eq(it, &server));
        self.sasl_renewals.fetch_add(self.all_sasl().any(is_new).into(), Ordering::Release);
        self.failed_renewals.fetch_add(failed as u64, Ordering::Relaxed);
        self.all_sasl().for_each(|it| self.replaced.watch(&it));
        self.has_loaded_alterations.store(has_alterations, Ordering::SeqCst);
    }

    /// Takes the credentials that are durable in the journal. A mark must not be ahead of them, or
    /// controllers that crash together would accept neither password from each other.
    pub(crate) fn note_credentials(&self, durable: &Image) {
        if self.replaced.note(durable) {
            let _ = self.wake_watcher.try_send(());
        }
    }

    /// Completes pending writes before the process exits.
    pub(crate) fn finish(&self) {
        self.replaced.write_marks();
        self.brokers.write_files();
        self.audit.finish();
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
        security.replaced.write_marks();
        security.brokers.write_files();
    }
}
