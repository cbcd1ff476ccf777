//! Converts the options of `serve` to settings.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use super::listeners::address_of;
use super::{ServeArgs, ServeError};
use crate::cli::units;
use crate::config::{Endpoint, Properties, parse_address};

/// Kafka's default port.
const PORT: u16 = 9092;
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
/// Distance between the default ports of consecutive node ids: node 1 uses 9092, node 2 uses 9192.
pub(in crate::cli) const PORT_STEP: u16 = 100;

/// The command-line options, together with the configuration file that they override.
pub(super) struct ServeOptions<'a> {
    pub(super) args: &'a ServeArgs,
    pub(super) file: Option<&'a Properties>,
    /// `name=value` settings that apply unless the command line or the file sets them.
    pub(super) defaults: &'a [String],
    /// The node id stored in the configured log directories, or else in the default directory.
    pub(super) stored_node: Option<i32>,
}

/// Converts a value with a unit in `name=value`, such as `7d`, to a plain number. Text without `=`
/// is returned unchanged and rejected later, when the settings are parsed.
pub(super) fn without_unit(option: &str, setting: &str) -> Result<String, ServeError> {
    let Some((name, value)) = setting.split_once('=') else { return Ok(setting.to_owned()) };
    let value = units::with_units_resolved(name.trim(), value);
    let value = value.map_err(|problem| ServeError::Request(format!("{option} {problem}")))?;
    Ok(format!("{name}={value}"))
}

impl ServeOptions<'_> {
    /// Returns the command line's settings as `name=value`. Later entries override earlier ones.
    pub(super) fn overrides(&self) -> Result<Vec<String>, ServeError> {
        let args = self.args;
        let mut overrides = self.defaults.to_vec();
        for setting in &args.set {
            overrides.push(without_unit("--set", setting)?);
        }
        if !args.join.is_empty() {
            if let Some(wrong) = args.join.iter().find(|text| parse_address(text).is_none()) {
                return Err(refuse(
                    "--join",
                    wrong,
                    "HOST:PORT of a controller, such as node1:9093",
                ));
            }
            if !self.has_node_id() && self.stored_node.is_none() {
                let words = "--join needs --node-id N, a number that no other node has";
                return Err(ServeError::Request(words.to_owned()));
            }
            overrides.push(format!("controller.quorum.bootstrap.servers={}", args.join.join(",")));
        }
        // Leave a stored id of 1 unset, so that DescribeConfigs reports it as the default value.
        let stored = self.stored_node.filter(|node| !self.has_node_id() && *node != 1);
        overrides.extend(args.node_id.or(stored).map(|node| format!("node.id={node}")));
        if !args.listener_names.is_empty() && self.given(PROTOCOL_MAP).is_none() {
            let entries = args.listener_names.iter().map(|name| format!("{name}:PLAINTEXT"));
            overrides.push(format!("{PROTOCOL_MAP}={}", entries.collect::<Vec<_>>().join(",")));
        }
        overrides.extend(self.listeners()?.map(|listeners| format!("listeners={listeners}")));
        overrides.extend(self.data()?.map(|data| format!("log.dirs={data}")));
        overrides.extend(args.cores.map(|cores| format!("cores={cores}")));
        Ok(overrides)
    }

    /// Returns a setting's value from the command line, or else from the file.
    pub(super) fn given(&self, name: &str) -> Option<&str> {
        let set = self.defaults.iter().chain(&self.args.set);
        let mut set = set.filter_map(|set| set.split_once('='));
        let set = set.rfind(|(given, _)| given.trim() == name).map(|(_, value)| value);
        let in_file = || self.file?.counting().find(|it| it.name == name);
        set.or_else(|| in_file().map(|it| it.value.as_str())).map(str::trim)
    }

    fn has_node_id(&self) -> bool {
        self.args.node_id.is_some() || self.given("node.id").or(self.given("broker.id")).is_some()
    }

    fn node(&self) -> Option<i32> {
        let given = self.given("node.id").or(self.given("broker.id"));
        self.args.node_id.or_else(|| given.map_or(self.stored_node, |id| id.parse().ok()))
    }

    /// Returns the number from which the default ports and data directory are derived: the node id
    /// in a cluster, otherwise 1. This lets several nodes share a machine.
    fn place(&self) -> i32 {
        self.node().filter(|_| self.args.asks_for_cluster()).unwrap_or(1)
    }

    fn data(&self) -> Result<Option<String>, ServeError> {
        let Some(data) = &self.args.data else {
            let is_given = self.given("log.dirs").or(self.given("log.dir")).is_some();
            // Only a joining node gets its own default directory. Any other node may be a former
            // standalone broker, whose data is in the usual one.
            let is_apart = !is_given && !self.args.join.is_empty() && self.place() != 1;
            let apart = format!("millstream-data-{}", self.place());
            // A node that already has data in the usual directory stays there, regardless of its
            // id.
            let is_first = self.stored_node == Some(self.place())
                && !(self.has_node_id() && Path::new(&apart).exists());
            return Ok((is_apart && !is_first).then_some(apart));
        };
        if data.contains(',') || data.trim() != data || data.is_empty() {
            let expected = "one directory, without commas or blanks around its name";
            return Err(refuse("--data", data, expected));
        }
        Ok(Some(data.clone()))
    }

    /// Computes the `listeners` setting. Returns `None` if the options do not change it.
    fn listeners(&self) -> Result<Option<String>, ServeError> {
        let (args, given) = (self.args, self.given("listeners"));
        let chosen = match &args.listen {
            Some(listen) => Some(listener("--listen", "PLAINTEXT", listen)?),
            None if given.is_none() && (self.file.is_none() || !args.listener_names.is_empty()) => {
                let port = PORT + PORT_STEP * (self.place().max(0) - 1).rem_euclid(100) as u16;
                Some(format!("PLAINTEXT://{}", SocketAddr::new(self.default_host()?, port)))
            }
            None => None,
        };
        let chosen = self.named(chosen)?;
        let has_role = |role| self.given("process.roles").is_none_or(|roles| roles.contains(role));
        if !args.asks_for_cluster() || !has_role("controller") {
            return Ok(chosen);
        }
        let names = self.given("controller.listener.names").unwrap_or("CONTROLLER");
        let name = names.split(',').next().unwrap_or_default().trim().to_uppercase();
        let all = chosen.as_deref().or(given).unwrap_or("PLAINTEXT://:9092").split(',');
        let is_own = |text: &&str| Endpoint::parse(text).is_some_and(|it| it.name == name);
        let (own, mut others): (Vec<&str>, Vec<&str>) = all.map(str::trim).partition(is_own);
        let first = others.first().and_then(|text| Endpoint::parse(text));
        let controller = match (&args.controller_listen, first) {
            (Some(listen), _) => listener("--controller-listen", &name, listen)?,
            (None, Some(first)) if own.is_empty() => {
                let port = if first.port == 0 { 0 } else { first.port.saturating_add(1) };
                format!("{name}://{}", address_of(&Endpoint { port, ..first }))
            }
            (None, _) => return Ok(chosen),
        };
        others.retain(|_| has_role("broker"));
        others.push(&controller);
        Ok(Some(others.join(",")))
    }

    /// Expands the single chosen listener into one listener for each name in `--listener-names`.
    fn named(&self, chosen: Option<String>) -> Result<Option<String>, ServeError> {
        let names = &self.args.listener_names;
        if names.is_empty() {
            return Ok(chosen);
        }
        let refused = |expected| refuse("--listener-names", &names.join(","), expected);
        let first = chosen.as_deref().and_then(Endpoint::parse);
        let first =
            first.ok_or_else(|| refused("--listen HOST:PORT too, since listeners is set"))?;
        // Port offsets are 0, 2, 3 and so on: offset 1 belongs to the controller listener.
        let listeners = names.iter().zip([0].into_iter().chain(2..)).map(|(name, step)| {
            let port = if first.port == 0 { 0 } else { first.port.saturating_add(step) };
            let is_name = !name.is_empty() && !name.contains([':', '/', ' ']);
            is_name.then(|| format!("{name}://{}", address_of(&Endpoint { port, ..first.clone() })))
        });
        let listeners: Option<Vec<String>> = listeners.collect();
        Ok(Some(listeners.ok_or_else(|| refused("names such as PLAINTEXT,INTERNAL"))?.join(",")))
    }

    /// Returns the default address to listen on. This is loopback, unless `--join` names another
    /// machine; then it is the local address from which that machine is reached.
    fn default_host(&self) -> Result<IpAddr, ServeError> {
        let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
        let Some(join) = self.args.join.first() else { return Ok(loopback) };
        let route = |peer: SocketAddr| {
            if peer.ip().is_loopback() {
                return Some(loopback);
            }
            let any: IpAddr = match peer {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            // Connecting a UDP socket looks up the route and sends nothing.
            let socket = UdpSocket::bind((any, 0)).ok()?;
            socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
        };
        let found = join.to_socket_addrs().ok().and_then(|mut peers| peers.find_map(route));
        found
            .ok_or_else(|| refuse("--join", join, "a host that this machine can resolve and reach"))
    }
}

fn listener(option: &str, name: &str, address: &str) -> Result<String, ServeError> {
    let text = format!("{name}://{address}");
    match Endpoint::parse(&text) {
        Some(_) => Ok(text),
        None => Err(refuse(option, address, "HOST:PORT, such as 0.0.0.0:9092")),
    }
}

fn refuse(option: &str, value: &str, expected: &str) -> ServeError {
    ServeError::Request(format!("{option} {value}: expected {expected}"))
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn overrides(line: &str) -> String {
        overrides_over(line, None)
    }

    fn overrides_over(line: &str, stored_node: Option<i32>) -> String {
        let command = ServeArgs::augment_args(Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        let args = ServeArgs::from_arg_matches(&matches).unwrap();
        let overrides =
            ServeOptions { args: &args, file: None, defaults: &[], stored_node }.overrides();
        overrides.map_or_else(|error| error.to_string(), |all| all.join(" "))
    }

    #[test]
    fn nodes_on_one_machine_get_their_own_ports_and_directories() {
        for (line, end) in [
            ("--node-id 2", "=PLAINTEXT://127.0.0.1:9092"),
            ("--cluster", "=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093"),
            ("--cluster -l [::1]:0", "=PLAINTEXT://[::1]:0,CONTROLLER://[::1]:0"),
            ("--cluster -s process.roles=controller", "=CONTROLLER://127.0.0.1:9093"),
            ("--controller-listen :7", "=PLAINTEXT://127.0.0.1:9092,CONTROLLER://:7"),
            ("--node-id 3 --join 127.0.0.1:9093", ":9293 log.dirs=millstream-data-3"),
            ("--node-id 2 --join 127.0.0.1:1 -s process.roles=broker -d d", ":9192 log.dirs=d"),
            ("--join 127.0.0.1:9093", "a number that no other node has"),
            ("--join node1", "such as node1:9093"),
            ("--cluster --listener-names A,B -l h:10", "=A://h:10,B://h:12,CONTROLLER://h:11"),
            ("--listener-names A -s listeners=B://:1", "since listeners is set"),
            ("--listener-names A://h:1", "such as PLAINTEXT,INTERNAL"),
        ] {
            assert!(overrides(line).ends_with(end), "{line}: {}", overrides(line));
        }
    }

    #[test]
    fn a_node_keeps_the_id_and_the_directory_of_its_data() {
        for (line, stored, end) in [
            ("--join 127.0.0.1:9093", 1, "CONTROLLER://127.0.0.1:9093"),
            ("--join 127.0.0.1:9093", 3, "CONTROLLER://127.0.0.1:9293"),
            ("--node-id 3 --join 127.0.0.1:9093", 3, "CONTROLLER://127.0.0.1:9293"),
            ("--node-id 2 --join 127.0.0.1:9093", 1, ":9193 log.dirs=millstream-data-2"),
        ] {
            let overrides = overrides_over(line, Some(stored));
            assert!(overrides.ends_with(end), "{line}: {overrides}");
        }
    }
}
