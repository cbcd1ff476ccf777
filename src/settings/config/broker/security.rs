//! Settings for authentication, authorization and the audit log.

use core::time::Duration;
use std::collections::BTreeMap;

use super::{BrokerSettings, cluster};
use crate::acl::AclPolicy;
use crate::config::definition::Definition;
use crate::config::definitions::{self, SASL_MECHANISMS};
use crate::config::error::{Notice, SettingError};
use crate::config::layers::Layers;
use crate::config::listener::{Endpoint, Listener, Listeners, SecurityProtocol};
use crate::config::reader::{Found, Reader};
use crate::config::security_options::{Secret, SecurityOptions};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const NO_AUTHORIZER: &str = "authorizer.class.name is not set, so every client may do everything: \
    set it to org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const CLEAR_PASSWORDS: &str = "without TLS, PLAIN and OAUTHBEARER send their secrets over the \
    network as clear text: use SASL_SSL or SCRAM";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecuritySettings {
    /// False if there is no secured listener, no authorizer and no audit log.
    pub is_used: bool,
    /// `None` if every client may do everything.
    pub authorizer: Option<AuthorizerSettings>,
    /// Whether the node may join its cluster with less security than the other nodes have.
    pub allows_downgrade: bool,
    pub audit: AuditSettings,
    pub tokens: TokenSettings,
    /// The client and controller listeners that are not plaintext, by name.
    pub listeners: BTreeMap<String, ListenerSecurity>,
    /// Maximum size of a request before the login.
    pub login_bytes_max: usize,
    /// Delay of the response to a failed login.
    pub failure_delay: Duration,
    /// How this node connects to brokers; `None` if it has no inter-broker listener.
    pub to_brokers: Option<Outgoing>,
    pub to_controllers: Outgoing,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthorizerSettings {
    pub policy: AclPolicy,
    /// False with `authorizer.mode=log`.
    pub enforces: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditSettings {
    /// Without a file, denials and failed logins go to the broker's log.
    pub file: Option<String>,
    /// Limit on the file and its predecessor together.
    pub bytes_max: u64,
    /// Whether allowed requests are recorded too.
    pub has_grants: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    /// `None` disables delegation tokens.
    pub secret: Option<Secret>,
    pub lifetime_max: Duration,
    /// How long a token is valid without a renewal.
    pub expiry: Duration,
    pub check_interval: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenerSecurity {
    pub protocol: SecurityProtocol,
    /// Each enabled SASL mechanism, with its `connections.max.reauth.ms`. Empty without SASL.
    pub mechanisms: Vec<(&'static str, Option<Duration>)>,
}

/// The listener whose protocol and settings a node uses as a client of other nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    pub listener: String,
    pub protocol: SecurityProtocol,
    /// The SASL mechanism, if the protocol has SASL.
    pub mechanism: Option<String>,
}

impl SecuritySettings {
    /// The protocol codes for a registration. Empty if all endpoints are plaintext.
    pub fn protocol_codes(&self, endpoints: &[Endpoint]) -> Vec<i16> {
        let code = |it: &Endpoint| self.listeners.get(&it.name).map_or(0, |it| it.protocol.code());
        let codes: Vec<i16> = endpoints.iter().map(code).collect();
        if codes.iter().all(|code| *code == 0) { Vec::new() } else { codes }
    }
}

/// Whether a name without its listener's prefix is that of a setting for TLS or logins.
pub(super) fn is_of_security(name: &str) -> bool {
    let prefixes = ["ssl.", "sasl.", "delegation.token.", "connections.max.reauth.ms"];
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// The prefixes of a listener's settings, in ascending precedence.
fn prefixes(listener: &str, mechanism: Option<&str>) -> Vec<String> {
    let of_listener = format!("listener.name.{}.", listener.to_lowercase());
    let of_mechanism = mechanism.map(|it| format!("{of_listener}{}.", it.to_lowercase()));
    [String::new(), of_listener].into_iter().chain(of_mechanism).collect()
}

/// Reads through the prefixes of a listener and a mechanism.
fn with_prefixes<T>(
    layers: &Layers,
    (listener, mechanism): (&str, Option<&str>),
    read: impl FnOnce(&Reader<'_>) -> T,
) -> T {
    let prefixes = prefixes(listener, mechanism);
    let value = |definition: &'static Definition| {
        let name = definition.name;
        let given = prefixes.iter().rev().find_map(|it| layers.given(&format!("{it}{name}")));
        let found = given.map(|it| Found { name, text: it.text.clone(), place: it.place.clone() });
        found.or_else(|| layers.found(definition))
    };
    read(&Reader::new(definitions::broker_setting, &value))
}

impl BrokerSettings {
    /// The TLS and SASL settings of a listener, and of one of its mechanisms.
    pub fn security_options(&self, listener: &str, mechanism: Option<&str>) -> SecurityOptions {
        let mut options = SecurityOptions::default();
        options.listener = Some(listener.to_owned());
        let has_sasl =
            self.security.listeners.get(listener).is_some_and(|it| it.protocol.has_sasl());
        for prefix in prefixes(listener, mechanism) {
            for (written, given) in self.layers.effective() {
                let name = written.strip_prefix(&prefix).unwrap_or_default();
                // A SASL listener asks for certificates only by a setting of its own (KIP-684).
                let is_meant = written != "ssl.client.auth" || !has_sasl;
                if is_meant && (name.starts_with("ssl.") || name.starts_with("sasl.")) {
                    options.set_as(name, &given.text, written);
                }
            }
        }
        options
    }

    /// Whether only this machine reaches a listener, and the HTTP ports that share its logins.
    pub fn takes_only_local_logins(&self, listener: &str) -> bool {
        let of_controller = self.cluster.iter().flat_map(|it| &it.controller_listeners);
        let endpoints = self.listeners.iter().chain(of_controller).map(|it| &it.endpoint);
        let mut ports = self.operation.admin_address.iter().chain(&self.operation.registry_address);
        endpoints.filter(|it| it.name == listener).all(|it| cluster::is_loopback(&it.host))
            && ports.all(|it| it.ip().is_loopback())
    }

    /// The client properties with which this node connects to other nodes.
    pub fn client_options(&self, to: &Outgoing) -> SecurityOptions {
        let mut options = self.security_options(&to.listener, to.mechanism.as_deref());
        options.set("security.protocol", to.protocol.name());
        if let Some(mechanism) = &to.mechanism {
            options.set("sasl.mechanism", mechanism);
        }
        options
    }
}

pub(super) fn read(
    reader: &Reader<'_>,
    layers: &Layers,
    listeners: &Listeners,
    notices: &mut Vec<Notice>,
) -> Result<SecuritySettings, SettingError> {
    let mut secured = BTreeMap::new();
    for listener in listeners.for_clients.iter().chain(&listeners.for_controller) {
        if listener.protocol != SecurityProtocol::Plaintext {
            let security = listener_security(layers, listener, notices)?;
            secured.insert(listener.endpoint.name.clone(), security);
        }
    }
    let authorizer = authorizer(reader, notices)?;
    let outgoing = |listener: &str, protocol: SecurityProtocol, setting| {
        let mechanism = protocol.has_sasl().then_some(reader.text(setting)?);
        Ok::<_, SettingError>(Outgoing { listener: listener.to_owned(), protocol, mechanism })
    };
    let to_brokers = cluster::inter_broker_listener(reader, &listeners.for_clients).ok();
    let to_brokers = to_brokers.and_then(|name| Some((listeners.protocol_of(&name)?, name)));
    let file = Some(reader.text("audit.log.file")?).filter(|file| !file.is_empty());
    let only_logs = authorizer.as_ref().is_some_and(|it| !it.enforces);
    Ok(SecuritySettings {
        is_used: !secured.is_empty() || authorizer.is_some() || file.is_some(),
        audit: AuditSettings {
            has_grants: file.is_some() && (only_logs || reader.boolean("audit.log.allowed")?),
            bytes_max: reader.whole("audit.log.bytes")?,
            file,
        },
        authorizer,
        allows_downgrade: reader.boolean("security.downgrade.enable")?,
        tokens: tokens(reader)?,
        listeners: secured,
        login_bytes_max: reader
            .whole_or_none("sasl.server.max.receive.size")?
            .unwrap_or(usize::MAX),
        failure_delay: reader.millis("connection.failed.authentication.delay.ms")?,
        to_brokers: to_brokers
            .map(|(protocol, name)| {
                outgoing(&name, protocol, "sasl.mechanism.inter.broker.protocol")
            })
            .transpose()?,
        to_controllers: outgoing(
            &listeners.controller_names[0],
            listeners.controller_protocol,
            "sasl.mechanism.controller.protocol",
        )?,
    })
}

fn listener_security(
    layers: &Layers,
    Listener { endpoint, protocol, .. }: &Listener,
    notices: &mut Vec<Notice>,
) -> Result<ListenerSecurity, SettingError> {
    let mut security = ListenerSecurity { protocol: *protocol, mechanisms: Vec::new() };
    if !protocol.has_sasl() {
        return Ok(security);
    }
    let name = endpoint.name.as_str();
    with_prefixes(layers, (name, None), |reader| {
        let refuse =
            |problem: &str| reader.refuse(MECHANISMS, format!("listener {name}: {problem}"));
        let expected = format!("expected some of {}", SASL_MECHANISMS.join(", "));
        for given in reader.list(MECHANISMS)? {
            let known = SASL_MECHANISMS.iter().find(|known| **known == given);
            let mechanism = *known.ok_or_else(|| refuse(&expected))?;
            let lifetime = with_prefixes(layers, (name, Some(mechanism)), |reader| {
                reader.millis_or_none("connections.max.reauth.ms")
            })?;
            security.mechanisms.push((mechanism, lifetime.filter(|it| !it.is_zero())));
        }
        let is_clear =
            security.mechanisms.iter().any(|(it, _)| matches!(*it, "PLAIN" | "OAUTHBEARER"));
        if is_clear && !protocol.has_tls() && !cluster::is_loopback(&endpoint.host) {
            notices.push(Notice::Doubtful(refuse(CLEAR_PASSWORDS)));
        }
        if security.mechanisms.is_empty() { Err(refuse(&expected)) } else { Ok(security) }
    })
}

fn authorizer(
    reader: &Reader<'_>,
    notices: &mut Vec<Notice>,
) -> Result<Option<AuthorizerSettings>, SettingError> {
    let super_users = AclPolicy::parse_super_users(&reader.text("super.users")?);
    let allows_without_acl = reader.boolean("allow.everyone.if.no.acl.found")?;
    let enforces = reader.text("authorizer.mode")? == "enforce";
    if reader.text("authorizer.class.name")?.is_empty() {
        let names = ["super.users", "allow.everyone.if.no.acl.found", "authorizer.mode"];
        let name = names.into_iter().find(|name| !reader.is_default(name));
        let name = name.filter(|_| !allows_without_acl || !super_users.is_empty());
        notices
            .extend(name.map(|it| Notice::Doubtful(reader.refuse(it, NO_AUTHORIZER.to_owned()))));
        return Ok(None);
    }
    if let Some(user) = super_users.iter().find(|user| !user.contains(':')) {
        let problem = format!("{user}: expected User:NAME, with ; between two users");
        return Err(reader.refuse("super.users", problem));
    }
    Ok(Some(AuthorizerSettings { policy: AclPolicy { super_users, allows_without_acl }, enforces }))
}

fn tokens(reader: &Reader<'_>) -> Result<TokenSettings, SettingError> {
    let secret = reader.text("delegation.token.secret.key")?;
    Ok(TokenSettings {
        secret: (!secret.is_empty()).then_some(Secret(secret)),
        lifetime_max: reader.millis("delegation.token.max.lifetime.ms")?,
        expiry: reader.millis("delegation.token.expiry.time.ms")?,
        check_interval: reader.millis("delegation.token.expiry.check.interval.ms")?,
    })
}
