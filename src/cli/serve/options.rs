//! Turns the options of `serve` into settings.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use super::listeners::address_of;
use super::{ServeArgs, ServeError};
use crate::config::{Endpoint, Properties, parse_address};

/// Kafka's port.
const PORT: u16 = 9092;
/// The distance between the default ports of two nodes.
pub(in crate::cli) const PORT_STEP: u16 = 100;

/// The command line, over the file that it names.
pub(super) struct ServeOptions<'a> {
    pub(super) args: &'a ServeArgs,
    pub(super) file: Option<&'a Properties>,
}

impl ServeOptions<'_> {
    /// The settings of the command line; later ones win.
    pub(super) fn overrides(&self) -> Result<Vec<String>, ServeError> {
        let args = self.args;
        let mut overrides = args.set.clone();
        if !args.join.is_empty() {
            if let Some(wrong) = args.join.iter().find(|text| parse_address(text).is_none()) {
                return Err(refuse(
                    "--join",
                    wrong,
                    "HOST:PORT of a controller, such as node1:9093",
                ));
            }
            if self.node().is_none() {
                let words = "--join needs --node-id N, a number that no other node has";
                return Err(ServeError::Request(words.to_owned()));
            }
            overrides.push(format!("controller.quorum.bootstrap.servers={}", args.join.join(",")));
        }
        overrides.extend(args.node_id.map(|node| format!("node.id={node}")));
        overrides.extend(self.listeners()?.map(|listeners| format!("listeners={listeners}")));
        overrides.extend(self.data()?.map(|data| format!("log.dirs={data}")));
        overrides.extend(args.cores.map(|cores| format!("cores={cores}")));
        Ok(overrides)
    }

    /// The value of a setting in `--set`, or else in the file.
    fn given(&self, name: &str) -> Option<&str> {
        let mut set = self.args.set.iter().filter_map(|set| set.split_once('='));
        let set = set.rfind(|(given, _)| given.trim() == name).map(|(_, value)| value);
        let in_file = || self.file?.counting().find(|it| it.name == name);
        set.or_else(|| in_file().map(|it| it.value.as_str())).map(str::trim)
    }

    fn node(&self) -> Option<i32> {
        self.args.node_id.or_else(|| self.given("node.id")?.parse().ok())
    }

    /// The id that default ports and directories follow, so that nodes can share a machine.
    fn place(&self) -> i32 {
        self.node().filter(|_| self.args.asks_for_cluster()).unwrap_or(1)
    }

    fn data(&self) -> Result<Option<String>, ServeError> {
        let Some(data) = &self.args.data else {
            let is_given = self.given("log.dirs").or(self.given("log.dir")).is_some();
            // Without --join the node may be a standalone broker that grows, and keeps its data.
            let is_apart = !is_given && !self.args.join.is_empty() && self.place() != 1;
            return Ok(is_apart.then(|| format!("millstream-data-{}", self.place())));
        };
        if data.contains(',') || data.trim() != data || data.is_empty() {
            let expected = "one directory, without commas or blanks around its name";
            return Err(refuse("--data", data, expected));
        }
        Ok(Some(data.clone()))
    }

    /// None if the options leave `listeners` as it is given.
    fn listeners(&self) -> Result<Option<String>, ServeError> {
        let (args, given) = (self.args, self.given("listeners"));
        let chosen = match &args.listen {
            Some(listen) => Some(listener("--listen", "PLAINTEXT", listen)?),
            None if self.file.is_none() && given.is_none() => {
                let port = PORT + PORT_STEP * (self.place().max(0) - 1).rem_euclid(100) as u16;
                Some(format!("PLAINTEXT://{}", SocketAddr::new(self.default_host()?, port)))
            }
            None => None,
        };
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

    /// Loopback, unless the node joins another machine: then the address by which it reaches that one.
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
        let command = ServeArgs::augment_args(Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        let args = ServeArgs::from_arg_matches(&matches).unwrap();
        let overrides = ServeOptions { args: &args, file: None }.overrides();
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
        ] {
            assert!(overrides(line).ends_with(end), "{line}: {}", overrides(line));
        }
    }
}
