//! Dynamic configuration: which settings can be altered at runtime, and how items are appended to
//! or subtracted from a list setting.

use core::net::IpAddr;
use std::collections::BTreeMap;

use super::definition::{Definition, Effect, INT_MAX, Kind, Update};
use super::definitions;

/// Per-address connection limits, as a list of `address:number`.
pub(super) const OVERRIDES: &str = "max.connections.per.ip.overrides";
/// Limits that Kafka also accepts per listener.
const LISTENER_LIMITS: &[&str] = &["max.connections", "max.connection.creation.rate"];

/// An operation of IncrementalAlterConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Sets the value.
    Set,
    /// Resets the setting to its default.
    Delete,
    /// Adds items to a list setting, skipping duplicates.
    Append,
    /// Removes items from a list setting.
    Subtract,
}

impl Operation {
    /// Decodes Kafka's `AlterConfigOp.OpType`.
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Set, Self::Delete, Self::Append, Self::Subtract];
        all.get(usize::try_from(code).ok()?).copied()
    }
}

/// The reason why a broker setting cannot be altered at runtime.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unalterable {
    Restart(String),
    /// The setting can be altered per broker only, not cluster-wide.
    PerBroker(String),
    /// The setting can be altered per listener only.
    PerListener(String),
    /// Kafka can alter the setting at runtime, but Millstream needs a restart, because the setting
    /// affects open sockets or how the configuration file is read.
    OtherThanKafka(String),
    /// The setting is a connection limit that would have no effect. Holds its name and the reason.
    NoLimit(String),
    /// The setting is not secret, and has the variable of a config provider. A client could read
    /// the node's files and environment from the resolved value.
    Variable(String),
    /// The name of this secret setting runs into its value, which would be stored and shown as a name.
    Joined(String),
}

impl core::fmt::Display for Unalterable {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Restart(name) => {
                write!(f, "{name} cannot be altered while the broker runs: restart it with another")
            }
            Self::PerBroker(name) => write!(
                f,
                "{name} cannot be altered for all brokers at once: name the id of a broker"
            ),
            Self::PerListener(name) => write!(
                f,
                "{name} can be altered for single listeners only: as listener.name.NAME.{name}"
            ),
            Self::OtherThanKafka(name) => {
                write!(f, "{name} takes a restart here, other than in Kafka")
            }
            Self::NoLimit(problem) => f.write_str(problem),
            Self::Joined(name) => write!(f, "{name}: expected = between the name and the value"),
            Self::Variable(name) => write!(
                f,
                "{name}: an alteration can use the variable of a config provider only for a \
                 password or a key: give the value itself"
            ),
        }
    }
}

/// Checks that `settings` can be altered at runtime, for one broker or cluster-wide (`for_all`).
/// Unknown settings are accepted.
///
/// # Errors
///
/// Returns the first setting that cannot be altered.
pub fn check_alterable(
    settings: &BTreeMap<String, String>,
    for_all: bool,
) -> Result<(), Unalterable> {
    for (name, text) in settings {
        if let Some((start, _)) = name.split_once([':', ' '])
            && definitions::broker_setting(start).is_some_and(Definition::is_sensitive)
        {
            return Err(Unalterable::Joined(start.to_owned()));
        }
        let of_listener = name.starts_with("listener.name.");
        let update = definitions::broker_setting(name).map(|definition| definition.update);
        let is_own = of_listener || update == Some(Update::PerBroker);
        // A listener prefix must not open settings such as the mapping rules or the URL of keys.
        let is_of_login = name.contains(".ssl.") || name.contains(".sasl.");
        if update == Some(Update::ReadOnly) && (!of_listener || is_of_login) {
            return Err(Unalterable::Restart(name.clone()));
        }
        if for_all && is_own {
            return Err(Unalterable::PerBroker(name.clone()));
        }
        if update == Some(Update::PerBroker) && name.starts_with("ssl.") {
            return Err(Unalterable::PerListener(name.clone()));
        }
        if matches!(
            name.as_str(),
            "listeners"
                | "advertised.listeners"
                | "listener.security.protocol.map"
                | "config.providers"
        ) {
            return Err(Unalterable::OtherThanKafka(name.clone()));
        }
        let is_shown = |it: &Definition| !it.is_sensitive() && it.effect == Effect::Effective;
        if text.contains("${") && definitions::broker_setting(name).is_some_and(is_shown) {
            return Err(Unalterable::Variable(name.clone()));
        }
        if let Some(problem) = limit_problem(name, text) {
            return Err(Unalterable::NoLimit(format!("{name}: {problem}")));
        }
    }
    Ok(())
}

/// Returns the reason why a connection limit would have no effect, or `None` if the limit works.
///
/// Only new values are checked. If a stored override list contains a host name, the list is still
/// used for the entries that are IP addresses.
pub(super) fn limit_problem(name: &str, text: &str) -> Option<String> {
    if let Some(of_listener) = name.strip_prefix("listener.name.") {
        let (_, setting) = of_listener.split_once('.')?;
        let is_limit = LISTENER_LIMITS.contains(&setting) && Some(text.trim()) != INT_MAX;
        return is_limit.then(|| {
            format!(
                "limits of single listeners are not supported yet: set {setting}, for all of them"
            )
        });
    }
    if name != OVERRIDES {
        return None;
    }
    let mut hosts = text.split(',').filter_map(|entry| Some(entry.rsplit_once(':')?.0.trim()));
    let named = hosts.find(|host| host.parse::<IpAddr>().is_err())?;
    Some(format!("{named}: names are not looked up: expected an address"))
}

/// Returns a subset of the settings in `given` that the predicate `go_together` accepts. Tries the
/// settings in name order, and skips each one that makes the predicate fail.
pub(super) fn fitting(
    given: &BTreeMap<String, String>,
    go_together: impl Fn(&BTreeMap<String, String>) -> bool,
) -> BTreeMap<String, String> {
    let mut kept = BTreeMap::new();
    for (name, value) in given {
        kept.insert(name.clone(), value.clone());
        if !go_together(&kept) {
            kept.remove(name);
        }
    }
    kept
}

/// Applies an append or subtract operation to a list setting. Returns `None` if the setting is not
/// a list. As in Kafka, an unset list starts from the default in `definition`, not from the
/// broker's value.
pub fn altered_list(
    definition: Option<&Definition>,
    current: Option<&str>,
    operation: Operation,
    items: &str,
) -> Option<String> {
    let definition = definition.filter(|definition| definition.kind == Kind::List)?;
    let split = |text: &str| -> Vec<String> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(str::to_owned).collect()
    };
    let mut list = split(current.or(definition.default).unwrap_or_default());
    for item in split(items) {
        match operation {
            Operation::Subtract => list.retain(|known| *known != item),
            _ if list.contains(&item) => {}
            _ => list.push(item),
        }
    }
    Some(list.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_grow_and_shrink_from_their_default() {
        let policy = definitions::topic_setting("cleanup.policy");
        let altered = |current, operation, items| altered_list(policy, current, operation, items);
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(altered(None, Operation::Append, "compact"), text("delete,compact"));
        assert_eq!(altered(Some("compact"), Operation::Append, "compact,"), text("compact"));
        assert_eq!(
            altered(Some("delete, compact"), Operation::Subtract, "delete"),
            text("compact")
        );
        assert_eq!(altered(Some("delete"), Operation::Subtract, "delete,compact"), text(""));
        let number = definitions::topic_setting("retention.ms");
        assert_eq!(altered_list(number, None, Operation::Append, "5"), None);
        assert_eq!(altered_list(None, None, Operation::Append, "5"), None);
    }

    #[test]
    fn what_takes_a_restart_or_one_broker_is_refused() {
        let check = |name: &str, for_all| {
            check_alterable(&[(name.to_owned(), String::new())].into(), for_all)
        };
        for for_all in [false, true] {
            assert_eq!(check("log.retention.ms", for_all), Ok(()));
            assert_eq!(check("something.unknown", for_all), Ok(()));
            let name = "num.partitions".to_owned();
            assert_eq!(check(&name, for_all), Err(Unalterable::Restart(name)));
        }
        let name = "listener.name.plaintext.max.connections".to_owned();
        let refused = check(&name, false).unwrap_err().to_string();
        assert!(refused.ends_with("set max.connections, for all of them"), "{refused}");
        assert_eq!(check(&name, true), Err(Unalterable::PerBroker(name)));
        let name = "ssl.keystore.location".to_owned();
        assert_eq!(check(&name, false), Err(Unalterable::PerListener(name.clone())));
        assert_eq!(check(&format!("listener.name.tls.{name}"), false), Ok(()));
        let limits = |text: &str| [(OVERRIDES.to_owned(), text.to_owned())].into();
        assert_eq!(check_alterable(&limits("127.0.0.1:5, ::1:6"), true), Ok(()));
        let refused = check_alterable(&limits("127.0.0.1:5,localhost:6"), true).unwrap_err();
        let problem = "localhost: names are not looked up: expected an address";
        assert_eq!(refused.to_string(), format!("{OVERRIDES}: {problem}"));
        for name in ["listeners", "listener.security.protocol.map", "config.providers"] {
            let refused = Unalterable::OtherThanKafka(name.to_owned());
            assert_eq!(check(name, false), Err(refused));
        }
    }
}
