//! Decides how a viewer reaches the brokers, and what the viewer may do.

use core::time::Duration;
use std::net::IpAddr;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use super::failure::ApiError;
use super::viewer::{Identity, Rights, Viewer};
use crate::client::Cluster;
use crate::config::{BrokerSettings, Secret, SecurityOptions, SecurityProtocol};
use crate::metadata::Broker;
use crate::runtime::{Observer, ViewerAction};
use crate::security::connector::Connector;
use crate::security::http::BearerToken;
use crate::types::{Address, ColdSort as _, Principal};

/// Limit on each wait for a core or a broker. A page must load while a node hangs.
const TIMEOUT: Duration = Duration::from_secs(3);
const SCRAM: [(i8, &str); 2] = [(2, "SCRAM-SHA-512"), (1, "SCRAM-SHA-256")];
const OAUTHBEARER: &str = "OAUTHBEARER";
/// The listener's settings that a viewer's client takes over. The node's key and passwords are not
/// among them.
const TRUST_SETTINGS: [&str; 6] = [
    "ssl.truststore.type",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.certificates",
    "ssl.endpoint.identification.algorithm",
    "ssl.enabled.protocols",
];
const NEEDS_USER: &str = "this needs the login of a user, so that ACLs apply";
const NEEDS_REGISTRY_ACCESS: &str = "without a user's login, this registry's schemas are shown \
    only where records are; console.records.enable=true shows both here";
const NO_OWN_LOGIN: &str = "the broker has no usable credentials for its own listener: log in as a \
    user, or check the listener's key store and the username and password of its JAAS entry";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LoginForm {
    pub(super) user: String,
    password: String,
    token: String,
}

impl LoginForm {
    pub(super) fn is_empty(&self) -> bool {
        self.user.is_empty() && self.token.is_empty()
    }
}

/// The way of one viewer's clients to the brokers.
#[derive(Debug)]
pub(super) struct ClientRoute {
    observer: Observer,
    /// `None` for the listener and the credentials that the node uses itself.
    own_login: Option<(String, Arc<Connector>)>,
}

impl ClientRoute {
    /// Returns a client that knows this node first, and then the other registered brokers.
    pub(super) fn client(&self) -> Result<Cluster, ApiError> {
        let (security, mut brokers) = (self.observer.security(), registered(&self.observer)?);
        let settings = security.settings();
        let (listener, connector) = match &self.own_login {
            Some((listener, connector)) => (Some(listener), Some(Arc::clone(connector))),
            None if settings.cluster.is_none() => {
                let listener = standalone_listener(&settings);
                let connector = listener.map_or(Ok(None), |it| security.standalone_connector(it));
                // The cause tells of the node's settings, which this viewer may not see.
                (
                    listener,
                    connector.map_err(|_| ApiError::unavailable(NO_OWN_LOGIN))?.map(Arc::new),
                )
            }
            None => (
                settings.security.to_brokers.as_ref().map(|it| &it.listener),
                security.connector(false),
            ),
        };
        brokers.cold_sort_by_key(|it| (it.is_fenced, it.id != settings.node_id));
        let address = |broker: &Broker| {
            let endpoint = listener
                .and_then(|name| broker.endpoint(name))
                .or(broker.endpoints.first().filter(|_| self.own_login.is_none()))?;
            let host = if endpoint.is_wildcard() { "localhost" } else { &endpoint.host };
            Some(Address { host: host.into(), port: endpoint.port }.to_string())
        };
        let addresses = brokers.iter().filter_map(address).collect::<Vec<_>>().join(",");
        let mut cluster = match connector {
            _ if addresses.is_empty() => {
                return Err(ApiError::unavailable("no broker has registered yet"));
            }
            Some(connector) => Cluster::secured(&addresses, connector)?,
            None => Cluster::new(&addresses)?,
        };
        cluster.set_timeout(TIMEOUT);
        cluster.skip_silent_brokers();
        Ok(cluster)
    }

    /// A value that changes when a broker registers or is fenced.
    pub(super) fn membership(&self) -> Vec<(i64, bool)> {
        registered(&self.observer)
            .into_iter()
            .flatten()
            .map(|it| (it.epoch.get(), it.is_fenced))
            .collect()
    }
}

/// The inter-broker listener, or else the listener that needs the fewest credentials.
fn standalone_listener(settings: &BrokerSettings) -> Option<&String> {
    let advertised = settings.listeners.iter().filter(|it| it.advertised.is_some());
    let simplest = advertised.min_by_key(|it| (it.protocol.has_sasl(), it.protocol.has_tls()));
    let named = settings.security.to_brokers.as_ref().map(|it| &it.listener);
    named.or(simplest.map(|it| &it.endpoint.name))
}

fn registered(observer: &Observer) -> Result<Vec<Broker>, ApiError> {
    observer
        .brokers(TIMEOUT)
        .ok_or_else(|| ApiError::unavailable("this node is starting, or one of its cores hangs"))
}

/// The security settings of the node at the time of one request.
pub(super) struct ClusterAccess<'a> {
    observer: &'a Observer,
    settings: Arc<BrokerSettings>,
    /// The protocols of the brokers' listeners, if this node is only a controller and so has none of them.
    of_brokers: Vec<SecurityProtocol>,
}

impl<'a> ClusterAccess<'a> {
    pub(super) fn new(observer: &'a Observer) -> Self {
        let settings = observer.security().settings();
        let is_only_controller = settings.cluster.as_ref().is_some_and(|it| !it.is_broker);
        let of_brokers = match is_only_controller.then(|| registered(observer)) {
            None => Vec::new(),
            Some(Ok(brokers)) if !brokers.is_empty() => {
                let codes = brokers.iter().flat_map(|it| &it.security_protocols);
                codes.filter_map(|code| SecurityProtocol::from_code(*code)).collect()
            }
            // A broker may register before this request reaches it.
            Some(_) => vec![SecurityProtocol::SaslTls],
        };
        Self { observer, settings, of_brokers }
    }

    fn brokers_have_sasl(&self) -> bool {
        self.of_brokers.iter().any(|it| it.has_sasl())
    }

    pub(super) fn node(&self) -> i32 {
        self.settings.node_id.get()
    }

    fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.settings
            .security
            .listeners
            .values()
            .flat_map(|it| it.mechanisms.iter().map(|(name, _)| *name))
    }

    fn has_passwords(&self) -> bool {
        self.brokers_have_sasl()
            || self.mechanisms().any(|name| name == "PLAIN" || name.starts_with("SCRAM"))
    }

    fn has_tokens(&self) -> bool {
        self.brokers_have_sasl() || self.mechanisms().any(|name| name == OAUTHBEARER)
    }

    /// Whether a listener requires client certificates. A node that is only a controller does not
    /// know that of the brokers' TLS listeners, and assumes it.
    fn has_certificates(&self) -> bool {
        let requires = |listener: &str| {
            let options = self.settings.security_options(listener, None);
            options.get("ssl.client.auth").is_some_and(|it| it.eq_ignore_ascii_case("required"))
        };
        self.of_brokers.iter().any(|it| it.has_tls())
            || self.settings.security.listeners.keys().any(|name| requires(name))
    }

    /// Whether clients are told apart. The node's own listener may then allow more than a stranger may do.
    fn has_users(&self) -> bool {
        self.settings.security.authorizer.is_some()
            || self.brokers_have_sasl()
            || self.mechanisms().next().is_some()
            || self.has_certificates()
    }

    pub(super) fn needs_login(&self) -> bool {
        self.observer.security().admin_needs_login() || self.has_passwords() || self.has_tokens()
    }

    fn admin_token(&self) -> Option<&Secret> {
        let token = self.settings.operation.admin_token.as_ref();
        token.filter(|_| self.observer.security().admin_needs_login())
    }

    /// Refuses what the ACLs deny to the viewer's address, which the brokers do not see.
    pub(super) fn check_host(
        &self,
        viewer: &Viewer,
        host: IpAddr,
        action: ViewerAction<'_>,
    ) -> Result<(), ApiError> {
        if viewer.identity == Identity::Node {
            return Ok(());
        }
        match self.observer.security().admits_viewer(viewer.principal.as_ref(), host, action) {
            Some(true) => Ok(()),
            Some(false) => Err(ApiError::forbidden(format!(
                "ACLs with a host restrict this user at the address {host}: use the console from \
                 another address, or use the commands"
            ))),
            None => Err(ApiError::unavailable("this node has not loaded its ACLs yet")),
        }
    }

    pub(super) fn login_methods(&self) -> Value {
        let has_admin_token = self.admin_token().is_some();
        json!({ "password": self.has_passwords(), "token": has_admin_token || self.has_tokens() })
    }

    /// Whether a viewer is known to reach the registry's port without the console.
    fn is_registry_open(&self, is_local: bool) -> bool {
        let operation = &self.settings.operation;
        let is_reached = |ip: IpAddr| {
            is_local
                || ip.is_unspecified()
                || !ip.is_loopback() && operation.admin_address.is_some_and(|it| it.ip() == ip)
        };
        operation.console_registry_url.is_none()
            && operation.registry_address.is_some_and(|it| is_reached(it.ip()))
    }

    pub(super) fn rights(&self, viewer: &Viewer, is_local: bool) -> Rights {
        let (console, is_user) =
            (self.settings.operation.console, viewer.identity != Identity::Node);
        let details = if is_user || !self.has_users() { Ok(()) } else { Err(NEEDS_USER) };
        let is_open_to_this_machine = is_local && self.settings.security.listeners.is_empty();
        let records = match console.shows_records {
            Some(false) => Err("records are hidden by console.records.enable=false"),
            None if !is_user && !is_open_to_this_machine => Err(
                "records are shown only after a user's login, or while admin.listen is a loopback address; \
                 console.records.enable=true shows them here",
            ),
            _ => Ok(()),
        };
        let schemas = match is_user || self.is_registry_open(is_local) {
            true => details,
            false => details.and(records.map_err(|_| NEEDS_REGISTRY_ACCESS)),
        };
        let changes = if console.allows_changes {
            Ok(())
        } else {
            Err("the console is read-only; console.changes.enable=true allows changes")
        };
        let administration = match console.allows_administration {
            true => details,
            false => Err("deleting and editing ACLs need console.administration.enable=true"),
        };
        Rights {
            details,
            records: details.and(records),
            schemas,
            changes: changes.and(details),
            administration,
        }
    }

    pub(super) fn without_user(&self) -> Viewer {
        Viewer::new(
            Identity::Node,
            None,
            ClientRoute { observer: self.observer.clone(), own_login: None },
        )
    }

    /// Checks the form, a user's password or token by a login at a broker.
    pub(super) fn log_in(&self, form: &LoginForm, is_certified: bool) -> Result<Viewer, ApiError> {
        let token = form.token.trim();
        let bearer = BearerToken::new(Secret(token.to_owned()));
        let admin_token = self.admin_token().filter(|_| !token.is_empty());
        if form.is_empty() && is_certified || admin_token.is_some_and(|it| bearer.matches(it)) {
            return Ok(self.without_user());
        }
        let mut options = SecurityOptions::default();
        let (identity, mechanisms) = if !token.is_empty() {
            options.set("sasl.oauthbearer.token", token);
            (Identity::Token, vec![OAUTHBEARER])
        } else if form.user.trim().is_empty() || form.password.trim().is_empty() {
            return Err(ApiError::no_login("enter a user and a password, or a token"));
        } else if form.user.trim() != form.user {
            // The client would log in with the trimmed name, and the audit log would name another user.
            return Err(wrong_login());
        } else {
            options.set("sasl.username", &form.user);
            options.set("sasl.password", &form.password);
            (Identity::User(form.user.clone()), self.password_mechanisms(&form.user))
        };
        let route = self.route(options, &mechanisms)?;
        let of_token = |(listener, _): &(String, _)| {
            self.observer.security().token_principal(listener, &bearer)
        };
        let principal = match identity.name() {
            Some(user) => Some(Principal::user(user)),
            None => route.own_login.as_ref().and_then(of_token),
        };
        let viewer = Viewer::new(identity, principal, route);
        match viewer.ask(|cluster| Ok(cluster.brokers().map(drop)?)) {
            // The broker's words name the mechanism, which would tell whether the user exists.
            Err(error) if error.needs_login() => Err(wrong_login()),
            checked => checked.map(|()| viewer),
        }
    }

    /// The mechanisms that may know `user`, the most likely first.
    fn password_mechanisms(&self, user: &str) -> Vec<&'static str> {
        let stored = SCRAM
            .iter()
            .filter(|(code, _)| self.observer.security().has_scram_credential(*code, user));
        stored.map(|(_, name)| *name).chain(["PLAIN", SCRAM[0].1, SCRAM[1].1]).collect()
    }

    /// Chooses a listener that offers one of `mechanisms`. One with TLS is preferred, and then one that
    /// is meant for clients.
    fn route(
        &self,
        mut options: SecurityOptions,
        mechanisms: &[&'static str],
    ) -> Result<ClientRoute, ApiError> {
        let (security, brokers) = (&self.settings.security, registered(self.observer)?);
        let own = brokers.iter().find(|it| it.id == self.settings.node_id).or(brokers.first());
        let own = own.ok_or_else(|| ApiError::unavailable("no broker has registered yet"))?;
        let choices = own.endpoints.iter().enumerate().filter_map(|(at, endpoint)| {
            // A node without the broker role lacks the settings of the brokers' listeners.
            let known = security.listeners.get(&endpoint.name);
            let registered = || SecurityProtocol::from_code(*own.security_protocols.get(at)?);
            let protocol =
                known.map(|it| it.protocol).or_else(registered).filter(|it| it.has_sasl())?;
            let rank = mechanisms.iter().position(|name| {
                known.is_none_or(|it| it.mechanisms.iter().any(|it| it.0 == *name))
            })?;
            let is_internal =
                security.to_brokers.as_ref().is_some_and(|it| it.listener == endpoint.name);
            Some(((rank, !protocol.has_tls(), is_internal), &endpoint.name, protocol))
        });
        let ((rank, ..), listener, protocol) =
            choices.min_by_key(|it| it.0).ok_or_else(wrong_login)?;
        options.set("security.protocol", protocol.name());
        options.set("sasl.mechanism", mechanisms[rank]);
        let of_listener = self.settings.security_options(listener, None);
        for name in TRUST_SETTINGS {
            of_listener.given(name).into_iter().for_each(|value| options.set(name, value));
        }
        let connector = self.observer.security().connector_to(listener, &options);
        let connector = connector.map_err(|error| match mechanisms[rank] {
            OAUTHBEARER => wrong_login(),
            _ => ApiError::unavailable(error.0),
        })?;
        Ok(ClientRoute {
            observer: self.observer.clone(),
            own_login: Some((listener.clone(), Arc::new(connector))),
        })
    }
}

fn wrong_login() -> ApiError {
    ApiError::no_login("invalid user, password or token")
}
