//! Leads a command to its schema registry, and decides which login that registry gets.

use core::time::Duration;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;

use clap::{Args, ValueEnum};

use super::admin_port::{connect, reachable_at};
use super::client_settings::ClientSettings;
use super::{Bootstrap, CliError};
use crate::client::configs::{self, Resource};
use crate::client::{Cluster, host_of};
use crate::config::Secret;
use crate::registry::client::{
    HttpRegistry, LoginSupplier, RecordPart, RegistryClient, RegistryUrl, RestEndpoint,
    RestFailure, RestLogin, basic_login,
};
use crate::security::connector::Connector;
use crate::security::http_get;

const TIMEOUT_SECONDS: u64 = 30;
/// Limit on the wait for a broker whose answer is not essential.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);
const NAMING_ADVICE: &str =
    "name it with --registry URL, MILLSTREAM_REGISTRY, or schema.registry.url in a profile";
const LOGIN_ADVICE: &str = "add --user NAME, --token-file FILE, --tls-cert FILE or --profile NAME. \
    The brokers' login goes only to their own registry, unless you add -X \
    basic.auth.credentials.source=SASL_INHERIT; basic.auth.user.info=USER:PASSWORD gives another one";
const SOURCE_LOGIN_ADVICE: &str =
    "add --source-user NAME, --source-token-file FILE or --source-command-config FILE";

/// The parts of a record that have a schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum SchemaParts {
    Key,
    Value,
    Both,
}

impl SchemaParts {
    pub(super) fn has(self, part: RecordPart) -> bool {
        matches!(
            (self, part),
            (Self::Both, _) | (Self::Key, RecordPart::Key) | (Self::Value, RecordPart::Value)
        )
    }
}

#[derive(Clone, Debug, Args)]
pub(super) struct RegistryArg {
    /// URLs of the schema registry, comma-separated [env: MILLSTREAM_REGISTRY] [default:
    /// schema.registry.url of the profile, or the brokers' own registry]
    #[arg(long, alias = "schema-registry", value_name = "URL", help_heading = "Connection")]
    registry: Option<String>,
}

impl From<RestFailure> for CliError {
    fn from(error: RestFailure) -> Self {
        Self::Message(error.to_string())
    }
}

impl RegistryArg {
    pub(super) fn is_given(&self) -> bool {
        self.registry.is_some()
    }

    /// Whether no option, variable or profile names a registry, so that the brokers' own is used.
    pub(super) fn is_of_brokers(&self, bootstrap: &Bootstrap) -> Result<bool, CliError> {
        let settings =
            bootstrap.settings()?.for_registry("--registry", self.registry.as_deref())?;
        Ok(settings.registry_urls()?.is_none())
    }

    /// For a command that also talks to brokers, so that its login is meant for them.
    pub(super) fn beside(
        &self,
        bootstrap: &Bootstrap,
        cluster: &mut Cluster,
    ) -> Result<RegistryClient, CliError> {
        let settings =
            bootstrap.settings()?.for_registry("--registry", self.registry.as_deref())?;
        let urls = settings.registry_urls()?.map_or_else(|| discover(cluster), Ok)?;
        let mut brokers = bootstrap_list(bootstrap)?;
        brokers.extend(cluster.brokers()?.values().cloned());
        let route = RegistryRoute { bootstrap, settings, urls, brokers, is_login_meant: false };
        route.connect(Some(Arc::clone(cluster.connector())), LOGIN_ADVICE)
    }

    /// For a command that needs brokers only to find the registry.
    pub(super) fn alone(&self, bootstrap: &Bootstrap) -> Result<RegistryClient, CliError> {
        let settings =
            bootstrap.settings()?.for_registry("--registry", self.registry.as_deref())?;
        match settings.registry_urls()? {
            Some(urls) => {
                RegistryRoute::named(bootstrap, settings, urls)?.connect(None, LOGIN_ADVICE)
            }
            None => self.beside(bootstrap, &mut bootstrap.cluster()?),
        }
    }
}

/// A client of the registry that an import reads.
pub(super) fn source_registry(
    bootstrap: &Bootstrap,
    urls: &str,
) -> Result<RegistryClient, CliError> {
    let settings = bootstrap.settings()?.for_registry("the source", Some(urls))?;
    let urls = settings.registry_urls()?.unwrap_or_default();
    RegistryRoute::named(bootstrap, settings, urls)?.connect(None, SOURCE_LOGIN_ADVICE)
}

fn bootstrap_list(bootstrap: &Bootstrap) -> Result<Vec<String>, CliError> {
    let bare = |address: &str| address.rsplit("://").next().unwrap_or(address).trim().to_owned();
    Ok(bootstrap.addresses()?.split(',').map(bare).collect())
}

struct RegistryRoute<'a> {
    bootstrap: &'a Bootstrap,
    settings: ClientSettings,
    urls: Vec<RegistryUrl>,
    /// The known addresses of brokers. Empty if the settings name a registry and no cluster.
    brokers: Vec<String>,
    /// Set if `--user` or `--token-file` can be meant for nothing but the registry.
    is_login_meant: bool,
}

impl<'a> RegistryRoute<'a> {
    fn named(
        bootstrap: &'a Bootstrap,
        settings: ClientSettings,
        urls: Vec<RegistryUrl>,
    ) -> Result<Self, CliError> {
        let brokers =
            if bootstrap.names_a_cluster()? { bootstrap_list(bootstrap)? } else { Vec::new() };
        let is_login_meant = bootstrap.client.names_a_login();
        let needs_brokers = !brokers.is_empty()
            && !is_login_meant
            && settings.has_only_sasl_login()
            && !settings.registry_inherits_login();
        let mut route = Self { bootstrap, settings, urls, brokers, is_login_meant };
        if needs_brokers && !route.urls.iter().all(|it| route.may_be_of_brokers(it)) {
            let mut cluster = bootstrap.cluster()?;
            cluster.set_timeout(BROKER_TIMEOUT);
            route.brokers.extend(cluster.brokers().into_iter().flat_map(|it| it.values().cloned()));
        }
        Ok(route)
    }

    /// Whether `url` may be the brokers' own registry, and protects their login as well as they do.
    fn may_be_of_brokers(&self, url: &RegistryUrl) -> bool {
        let is_protected = url.has_tls() || url.is_loopback() || !self.settings.has_tls();
        is_protected
            && (self.brokers.is_empty() || self.brokers.iter().any(|it| url.is_on(host_of(it))))
    }

    /// Loads `connector` if the login needs it, which may ask for a password.
    fn sasl_login(
        &self,
        connector: &mut Option<Arc<Connector>>,
    ) -> Result<LoginSupplier, CliError> {
        if let Some(header) = self.settings.token_login() {
            return Ok(Arc::new(move || Ok(Some(header.clone()))));
        }
        let connector =
            Arc::clone(connector.insert(Arc::clone(self.bootstrap.cluster()?.connector())));
        Ok(Arc::new(move || {
            let bearer = connector
                .token()
                .map_err(|error| error.0)?
                .map(|it| Secret(format!("Bearer {it}")));
            Ok(bearer
                .or(connector.password().map(|(user, it)| basic_login(format!("{user}:{it}")))))
        }))
    }

    fn connect(
        self,
        mut connector: Option<Arc<Connector>>,
        advice: &'static str,
    ) -> Result<RegistryClient, CliError> {
        let mut logins = Vec::new();
        for url in &self.urls {
            logins.push(match self.settings.registry_login() {
                _ if self.is_login_meant || self.settings.registry_inherits_login() => {
                    RestLogin::Always(self.sasl_login(&mut connector)?)
                }
                Some(header) => RestLogin::fixed(header),
                None if self.may_be_of_brokers(url) => {
                    RestLogin::OfBrokers(self.sasl_login(&mut connector)?)
                }
                None => RestLogin::Anonymous,
            });
        }
        let load_tls = || self.settings.registry_tls(connector.as_deref().and_then(Connector::tls));
        let tls = self.urls.iter().any(RegistryUrl::has_tls).then(load_tls).transpose()?;
        let endpoints = self
            .urls
            .into_iter()
            .zip(logins)
            .map(|(url, login)| RestEndpoint::new(url, tls.clone(), login));
        let timeout = Duration::from_secs(self.bootstrap.timeout.unwrap_or(TIMEOUT_SECONDS));
        Ok(RegistryClient::new(HttpRegistry::new(endpoints.collect(), timeout, advice)))
    }
}

/// Looks the registry up in the brokers' settings. No port is guessed: the ids of another registry
/// would mean other schemas.
fn discover(cluster: &mut Cluster) -> Result<Vec<RegistryUrl>, CliError> {
    const URLS_MAX: usize = 3;
    let unknown = |cause: String| failure!("found no schema registry: {NAMING_ADVICE} ({cause})");
    let brokers = cluster.brokers().map_err(|error| unknown(error.to_string()))?.clone();
    let mut cause = "no broker has a schema.registry.listen that is reachable from here".to_owned();
    let (mut urls, timeout) = (Vec::new(), cluster.timeout());
    cluster.set_timeout(timeout.min(BROKER_TIMEOUT));
    for (node, address) in brokers {
        match configs::describe(cluster, &Resource::Broker(node)) {
            Ok(settings) => {
                let value =
                    |name: &str| settings.iter().find(|it| it.name == name)?.value.as_deref();
                let found =
                    value("schema.registry.listen").and_then(listen_address).and_then(|listen| {
                        let reachable = reachable_at(listen, host_of(&address))?;
                        // Without the setting, the registry has TLS if any listener has.
                        let has_tls = value("admin.ssl.enable").map_or_else(
                            || cluster.connector().tls().is_some() || demands_tls(&reachable),
                            |it| it.eq_ignore_ascii_case("true"),
                        );
                        // A certificate names the broker's host rather than the address that it binds.
                        let by_name = format!("{}:{}", address.rsplit_once(':')?.0, listen.port());
                        RegistryUrl::list(if has_tls { &by_name } else { &reachable }, has_tls).ok()
                    });
                urls.extend(found.into_iter().flatten());
            }
            Err(error) => cause = error.to_string(),
        }
        if urls.len() == URLS_MAX {
            break;
        }
    }
    cluster.set_timeout(timeout);
    if urls.is_empty() { Err(unknown(cause)) } else { Ok(urls) }
}

/// Whether the registry at `address` refuses a request without TLS. The request has no login.
fn demands_tls(address: &str) -> bool {
    const NO_TLS: &str = "40001";
    let ask = || {
        let stream = connect(address.to_socket_addrs()?, BROKER_TIMEOUT)?;
        stream.set_read_timeout(Some(BROKER_TIMEOUT))?;
        http_get(stream, None, &format!("{address}/schemas/types"), None)
    };
    matches!(ask(), Ok(Some((400, body))) if body.contains(NO_TLS))
}

fn listen_address(text: &str) -> Option<SocketAddr> {
    match text.rsplit_once(':')? {
        ("", port) => format!("0.0.0.0:{port}").parse().ok(),
        ("localhost", port) => format!("127.0.0.1:{port}").parse().ok(),
        _ => text.parse().ok(),
    }
}
