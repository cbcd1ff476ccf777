//! Findings about releases, listeners and settings that differ between brokers, and about
//! certificates.

use std::collections::BTreeSet;

use super::Severity::{Problem, Warning};
use super::{Diagnosis, Evidence, some_of};
use crate::client::configs::Setting;
use crate::client::grouped;
use crate::client::reassignments::RATES;
use crate::config::{MAINTENANCE, VERSION};
use crate::insight::{timestamp, units};

const DAY_MILLIS: i64 = 24 * 3600 * 1000;
const CERTIFICATE_WARNING_DAYS: i64 = 30;
const CERTIFICATE_PROBLEM_DAYS: i64 = 7;

/// Settings that name a node or fit its machine, or that another check covers.
const OF_ONE_NODE: &[&str] = &[
    "admin.allowed.hosts",
    "admin.listen",
    "audit.log.file",
    "broker.id",
    "broker.rack",
    "console.administration.enable",
    "console.changes.enable",
    "console.enable",
    "console.records.enable",
    "cores",
    "memory.bytes",
    "node.id",
    "process.roles",
    "sasl.jaas.file",
    "shard.cpus",
    "worker.cpus",
    MAINTENANCE,
    VERSION,
    RATES[0],
    RATES[1],
];
const OF_ONE_NODE_SUFFIXES: &[&str] =
    &["listeners", ".dir", ".dirs", ".location", ".protocol.map", ".certificate.chain"];
const OF_ONE_NODE_PREFIXES: &[&str] = &["controller.quorum.", "controller.listener."];

pub(super) fn check(evidence: &Evidence) -> Vec<Diagnosis> {
    let mut all = Vec::from_iter(releases(evidence));
    all.extend(listeners(evidence));
    all.extend(racks(evidence));
    all.extend(settings(evidence));
    all.extend(certificates(evidence));
    all
}

fn value<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|it| it.name == name)?.value.as_deref().filter(|it| !it.is_empty())
}

/// Lists each value with its nodes, or returns `None` if all nodes agree.
fn disagreement(values: impl Iterator<Item = (i32, String)>) -> Option<String> {
    let nodes = grouped(values.map(|(node, value)| (value, node)));
    let listed =
        nodes.iter().map(|(value, nodes)| format!("{value} on node {}", units::ids(nodes)));
    (nodes.len() > 1).then(|| listed.collect::<Vec<_>>().join("; "))
}

fn releases(evidence: &Evidence) -> Option<Diagnosis> {
    let release = |it| value(it, VERSION).map_or("Kafka".into(), |it| format!("Millstream {it}"));
    let listed = disagreement(evidence.settings.iter().map(|(node, it)| (*node, release(it))))?;
    let finding = format!("the brokers run different releases: {listed}");
    Some(Warning.of("releases", finding, "finish the upgrade or the migration"))
}

/// The names and protocols of the listeners that serve clients and brokers.
fn broker_listeners(settings: &[Setting]) -> String {
    let items = |name| value(settings, name).unwrap_or_default().split(',').map(str::trim);
    let pairs = |name| items(name).filter_map(|item: &str| item.split_once(':'));
    let of_controllers =
        |name: &&str| items("controller.listener.names").any(|it| it.eq_ignore_ascii_case(name));
    let names = pairs("listeners").map(|(name, _)| name).filter(|name| !of_controllers(name));
    let described = names.map(|name| {
        let mapped =
            pairs("listener.security.protocol.map").find(|it| it.0.eq_ignore_ascii_case(name));
        match mapped.filter(|(_, protocol)| !protocol.eq_ignore_ascii_case(name)) {
            Some((_, protocol)) => format!("{name} ({protocol})").to_uppercase(),
            None => name.to_uppercase(),
        }
    });
    Vec::from_iter(described.collect::<BTreeSet<_>>()).join(", ")
}

fn listeners(evidence: &Evidence) -> Option<Diagnosis> {
    let all = evidence.settings.iter().map(|(node, it)| (*node, broker_listeners(it)));
    Some(Problem.of(
        "listeners",
        format!(
            "some clients cannot reach all brokers, whose listeners differ: {}",
            disagreement(all)?
        ),
        "give every broker the same listener names and protocols",
    ))
}

fn racks(evidence: &Evidence) -> Option<Diagnosis> {
    let brokers = || evidence.overview.status.nodes.iter().filter(|node| node.is_broker);
    let without: Vec<i32> = brokers().filter(|it| it.rack.is_none()).map(|it| it.id).collect();
    (!without.is_empty() && without.len() < brokers().count()).then(|| {
        let finding =
            format!("node {} has no broker.rack, unlike the others", units::ids(&without));
        Warning.of("settings", finding, "set broker.rack on all brokers or on none")
    })
}

fn is_of_one_node(name: &str) -> bool {
    OF_ONE_NODE.contains(&name)
        || OF_ONE_NODE_SUFFIXES.iter().any(|it| name.ends_with(it))
        || OF_ONE_NODE_PREFIXES.iter().any(|it| name.starts_with(it))
}

/// Compares the settings that are set on some broker. Defaults may differ between releases.
fn settings(evidence: &Evidence) -> Vec<Diagnosis> {
    let all = || evidence.settings.values().flatten();
    let set = all().filter(|it| it.source_name() != "default" && it.no_effect.is_none());
    let set = set.filter(|it| !it.is_sensitive && !is_of_one_node(&it.name));
    let names: BTreeSet<&str> = set.map(|it| it.name.as_str()).collect();
    let diagnose = |name: &str| {
        let values = evidence.settings.iter().filter_map(|(node, settings)| {
            let setting = settings.iter().find(|it| it.name == name)?;
            Some((*node, value(std::slice::from_ref(setting), name).unwrap_or("unset").to_owned()))
        });
        let finding = format!("{name} differs: {}", disagreement(values)?);
        let mut own = all().filter(|it| it.name == name);
        let remedy = match own.any(|it| it.source_name() == "broker") {
            true => format!("run `millstream configs delete --broker NODE {name}`"),
            false => "write the same value into all configuration files, and restart".to_owned(),
        };
        Some(Warning.of("settings", finding, remedy))
    };
    names.into_iter().filter_map(diagnose).collect()
}

fn certificates(evidence: &Evidence) -> Vec<Diagnosis> {
    let by_end = grouped(evidence.certificates.iter().map(|(place, end)| (*end, &**place)));
    let diagnoses = by_end.into_iter().filter_map(|(end, places)| {
        let days = end.get().saturating_sub(evidence.now.get()).div_euclid(DAY_MILLIS);
        let severity = if days < CERTIFICATE_PROBLEM_DAYS { Problem } else { Warning };
        let verb = if days < 0 { "expired" } else { "expires" };
        let (places, date) = (some_of(places), timestamp::format(end));
        let finding = format!("a certificate {verb} at {date}: {places}");
        let remedy = "replace the key store's file; Millstream loads it without a restart";
        (days < CERTIFICATE_WARNING_DAYS).then(|| severity.of("certificates", finding, remedy))
    });
    diagnoses.collect()
}
