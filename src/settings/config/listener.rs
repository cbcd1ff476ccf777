//! Listeners: their `name://host:port` addresses, security protocols and advertised addresses.

use std::collections::BTreeMap;

use super::error::{Notice, SettingError};
use super::reader::Reader;
use crate::types::{Address, ColdSort as _};

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const CONTROLLERS: &str = "controller.listener.names";
const REPLACED: &str = "the command line has other listeners";

/// The security protocol of a listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SecurityProtocol {
    /// Neither encryption nor authentication.
    Plaintext,
    Tls,
    /// Authentication by SASL, without encryption.
    SaslPlaintext,
    /// Authentication by SASL over TLS.
    SaslTls,
}

impl SecurityProtocol {
    /// Parses Kafka's name for a protocol, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        match name.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => Some(Self::Plaintext),
            "SSL" => Some(Self::Tls),
            "SASL_PLAINTEXT" => Some(Self::SaslPlaintext),
            "SASL_SSL" => Some(Self::SaslTls),
            _ => None,
        }
    }

    /// The protocol's code in the registrations of nodes.
    pub fn code(self) -> i16 {
        self as i16
    }

    pub fn from_code(code: i16) -> Option<Self> {
        [Self::Plaintext, Self::Tls, Self::SaslPlaintext, Self::SaslTls]
            .into_iter()
            .find(|it| it.code() == code)
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Tls | Self::SaslTls)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslTls)
    }

    /// Kafka's name for the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Tls => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslTls => "SASL_SSL",
        }
    }
}

/// An address with the name of its listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// The listener's name, in upper case.
    pub name: String,
    /// A host name, or an IP address without brackets. Empty if omitted.
    pub host: String,
    /// Port 0 lets the OS choose one.
    pub port: u16,
}

impl Endpoint {
    /// Parses `name://host:port`.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, address) = text.rsplit_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.strip_prefix('[').unwrap_or(host);
        let host = host.strip_suffix(']').unwrap_or(host);
        let is_of_host = |byte: u8| {
            byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'%' | b'.' | b'_' | b':')
        };
        let is_port = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
        if name.is_empty() || !is_port || !host.bytes().all(is_of_host) {
            return None;
        }
        let port = port.parse().ok()?;
        Some(Self { name: name.to_uppercase(), host: host.to_owned(), port })
    }

    /// Whether the host means all interfaces, and so is not an address that clients can connect to.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::")
    }
}

/// Parses `host:port`.
pub fn parse_address(text: &str) -> Option<Address> {
    let Endpoint { name, host, port } = Endpoint::parse(&format!("-://{text}"))?;
    (name == "-" && !host.is_empty()).then_some(Address { host, port })
}

/// A client listener or a controller listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listener {
    pub endpoint: Endpoint,
    pub protocol: SecurityProtocol,
    /// The address given to clients; `None` if the listener is not advertised. A wildcard host
    /// stands for the machine's host name, and port 0 for the bound port.
    pub advertised: Option<Endpoint>,
}

/// The listeners of a node.
pub(super) struct Listeners {
    pub(super) for_clients: Vec<Listener>,
    /// The controller listeners, in the order of `controller_names`. Each has an advertised address
    /// only if `advertised.listeners` gives one.
    pub(super) for_controller: Vec<Listener>,
    /// The names in `controller.listener.names`, in upper case; at least one.
    pub(super) controller_names: Vec<String>,
    /// The protocol that this node uses to connect to controllers.
    pub(super) controller_protocol: SecurityProtocol,
    /// The entries of `listener.security.protocol.map`.
    protocols: BTreeMap<String, SecurityProtocol>,
}

impl Listeners {
    /// The protocol of a client listener, which a controller may know only from the map.
    pub(super) fn protocol_of(&self, name: &str) -> Option<SecurityProtocol> {
        let own = self.for_clients.iter().find(|it| it.endpoint.name == name);
        own.map(|it| it.protocol).or_else(|| self.protocols.get(name).copied())
    }
}

pub(super) fn listeners(
    reader: &Reader<'_>,
    is_broker: bool,
    notices: &mut Vec<Notice>,
) -> Result<Listeners, SettingError> {
    let endpoints = endpoints(reader, "listeners")?;
    check_ports(reader, &endpoints)?;
    let protocols = Protocols::read(reader)?;
    let advertised = advertised(reader, &endpoints, notices)?;
    let (mut listeners, mut for_controller) = (Vec::new(), Vec::<Listener>::new());
    for endpoint in endpoints {
        if protocols.controllers.contains(&endpoint.name) {
            let protocol = protocols.of_controller(&endpoint.name);
            let told = advertised.iter().flatten().find(|told| told.name == endpoint.name).cloned();
            for_controller.push(Listener { endpoint, protocol, advertised: told });
            continue;
        }
        let protocol = protocols.of(reader, &endpoint.name)?;
        let advertised = match &advertised {
            None => Some(endpoint.clone()),
            Some(advertised) => advertised.iter().find(|told| told.name == endpoint.name).cloned(),
        };
        listeners.push(Listener { endpoint, protocol, advertised });
    }
    if is_broker && !listeners.iter().any(|listener| listener.advertised.is_some()) {
        let problem = "expected a listener that is advertised to clients".to_owned();
        return Err(reader.refuse_pair("listeners", CONTROLLERS, problem));
    }
    let names = protocols.controllers.clone();
    for_controller.cold_sort_by_key(|it| names.iter().position(|name| *name == it.endpoint.name));
    Ok(Listeners {
        for_clients: listeners,
        for_controller,
        controller_protocol: protocols.of_controller(&names[0]),
        controller_names: names,
        protocols: protocols.by_name,
    })
}

/// Parses the endpoints of one setting and checks that their names are unique.
fn endpoints(reader: &Reader<'_>, setting: &str) -> Result<Vec<Endpoint>, SettingError> {
    let mut endpoints = Vec::<Endpoint>::new();
    for text in reader.list(setting)? {
        let Some(endpoint) = Endpoint::parse(&text) else {
            let problem = format!("{text}: expected name://host:port");
            return Err(reader.refuse(setting, problem));
        };
        if endpoints.iter().any(|other| other.name == endpoint.name) {
            let problem = format!("{} comes twice: expected different names", endpoint.name);
            return Err(reader.refuse(setting, problem));
        }
        endpoints.push(endpoint);
    }
    Ok(endpoints)
}

/// Checks that no two listeners share a port, unless one is IPv4 and the other IPv6.
fn check_ports(reader: &Reader<'_>, endpoints: &[Endpoint]) -> Result<(), SettingError> {
    let is_v4 = |endpoint: &Endpoint| endpoint.host.parse::<core::net::Ipv4Addr>().is_ok();
    let is_v6 = |endpoint: &Endpoint| endpoint.host.parse::<core::net::Ipv6Addr>().is_ok();
    for (index, one) in endpoints.iter().enumerate() {
        for other in endpoints[..index].iter().filter(|other| other.port == one.port) {
            let apart = (is_v4(one) && is_v6(other)) || (is_v6(one) && is_v4(other));
            if one.port != 0 && !apart {
                let (first, second, port) = (&other.name, &one.name, one.port);
                let problem =
                    format!("{first} and {second} have port {port}: expected different ones");
                return Err(reader.refuse("listeners", problem));
            }
        }
    }
    Ok(())
}

/// Reads and validates `advertised.listeners`. Returns `None` if no entry applies.
fn advertised(
    reader: &Reader<'_>,
    endpoints: &[Endpoint],
    notices: &mut Vec<Notice>,
) -> Result<Option<Vec<Endpoint>>, SettingError> {
    let mut advertised = self::endpoints(reader, "advertised.listeners")?;
    if replaces(reader, "advertised.listeners") {
        let is_there = |told: &Endpoint| endpoints.iter().any(|it| it.name == told.name);
        for Endpoint { name, host, port } in advertised.extract_if(.., |told| !is_there(told)) {
            let what = format!("advertised listener {name}://{host}:{port}");
            let place = reader.place("advertised.listeners");
            notices.push(Notice::NoEffect { place, what, reason: REPLACED });
        }
    }
    for told in &advertised {
        if !endpoints.iter().any(|endpoint| endpoint.name == told.name) {
            let names: Vec<&str> = endpoints.iter().map(|known| known.name.as_str()).collect();
            let problem =
                format!("{}: expected names from listeners: {}", told.name, names.join(", "));
            return Err(reader.refuse_pair("advertised.listeners", "listeners", problem));
        }
        if told.is_wildcard() && !told.host.is_empty() {
            let problem = format!("{}: expected an address that clients can connect to", told.host);
            return Err(reader.refuse("advertised.listeners", problem));
        }
    }
    Ok((!advertised.is_empty()).then_some(advertised))
}

/// Whether `listeners` comes from a source with higher precedence than `setting` does, such as the
/// command line over the file. In that case, `setting` may still name the file's listeners, which
/// no longer exist.
fn replaces(reader: &Reader<'_>, setting: &str) -> bool {
    reader.place("listeners").distance() < reader.place(setting).distance()
}

/// The security protocol of each listener name.
struct Protocols {
    by_name: BTreeMap<String, SecurityProtocol>,
    controllers: Vec<String>,
}

impl Protocols {
    fn read(reader: &Reader<'_>) -> Result<Self, SettingError> {
        let mut by_name = BTreeMap::new();
        let text = reader.text(PROTOCOL_MAP)?;
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let protocol = entry.rsplit_once(':').and_then(|(name, protocol)| {
                Some((name.trim().to_uppercase(), SecurityProtocol::from_name(protocol.trim())?))
            });
            let Some((name, protocol)) = protocol else {
                let words = "expected name:protocol, of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL";
                return Err(reader.refuse(PROTOCOL_MAP, format!("{entry}: {words}")));
            };
            by_name.insert(name, protocol);
        }
        let controllers = reader.list(CONTROLLERS)?;
        let controllers = controllers.iter().map(|name| name.to_uppercase()).collect();
        Ok(Self { by_name, controllers })
    }

    /// The protocol of a controller listener. As in Kafka, it is plaintext if the map has no entry.
    fn of_controller(&self, name: &str) -> SecurityProtocol {
        self.by_name.get(name).copied().unwrap_or(SecurityProtocol::Plaintext)
    }

    /// The protocol of a client listener.
    fn of(&self, reader: &Reader<'_>, name: &str) -> Result<SecurityProtocol, SettingError> {
        // The file's protocol map may lack a listener that was given on the command line. In that
        // case, treat the listener's name (such as `PLAINTEXT`) as its protocol.
        let by_itself =
            || SecurityProtocol::from_name(name).filter(|_| replaces(reader, PROTOCOL_MAP));
        match self.by_name.get(name).copied().or_else(by_itself) {
            Some(protocol) => Ok(protocol),
            None => {
                let problem = format!("{name}: expected a name from {PROTOCOL_MAP}");
                Err(reader.refuse_pair("listeners", PROTOCOL_MAP, problem))
            }
        }
    }
}
