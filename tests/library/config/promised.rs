//! The promise to users: an existing setting is never removed, and its effect changes only
//! deliberately. `promised.tsv` lists all settings with their verdicts.

use millstream::config::{
    Definition, Effect, address_quotas, broker_settings, broker_throttles, client_metrics_settings,
    client_quotas, group_settings, mirror_settings, mirror_topic_settings, topic_settings,
    undeclared_broker_settings,
};

use super::facts::{given, start};

const PROMISED: &str = include_str!("../../config/promised.tsv");

fn verdict(effect: Effect) -> &'static str {
    match effect {
        Effect::Effective => "effective",
        Effect::NoEffect(_) => "no effect",
        Effect::Refused { .. } => "refused",
    }
}

fn all() -> Vec<String> {
    let table = |resource: &'static str, definitions: Vec<&'static Definition>| {
        let line = move |definition: &Definition| {
            format!("{resource}\t{}\t{}", definition.name, verdict(definition.effect))
        };
        definitions.into_iter().map(line)
    };
    let undeclared = undeclared_broker_settings()
        .map(|(name, effect)| format!("undeclared\t{name}\t{}", verdict(effect)));
    let mut all: Vec<String> = table("broker", broker_settings().collect())
        .chain(table("broker-quota", broker_throttles().iter().collect()))
        .chain(table("topic", topic_settings().collect()))
        .chain(table("mirror", mirror_settings().collect()))
        .chain(table("mirror-topic", mirror_topic_settings().iter().collect()))
        .chain(table("group", group_settings().iter().collect()))
        .chain(table("client-metrics", client_metrics_settings().iter().collect()))
        .chain(table("user-quota", client_quotas().iter().collect()))
        .chain(table("ip-quota", address_quotas().iter().collect()))
        .chain(undeclared)
        .collect();
    all.sort();
    all
}

#[test]
fn every_setting_that_was_released_is_there_with_its_verdict() {
    let (all, promised): (Vec<String>, Vec<&str>) = (all(), PROMISED.lines().collect());
    let gone = promised.iter().filter(|line| !all.iter().any(|known| known == *line));
    let new = all.iter().filter(|line| !promised.contains(&line.as_str()));
    let changes: Vec<String> =
        gone.map(|line| format!("-{line}")).chain(new.map(|line| format!("+{line}"))).collect();
    assert!(
        changes.is_empty(),
        "a setting never leaves this list; what protects something, or changes what other settings \
         mean, has an effect or is refused:\n{}",
        changes.join("\n")
    );
}

/// A value other than the harmless ones.
fn harmful(harmless: &[&str]) -> &'static str {
    match harmless {
        ["false"] => "true",
        _ => "com.example.Class",
    }
}

#[test]
fn what_would_protect_is_refused_with_the_way_out() {
    let of_brokers = broker_settings().map(|definition| (definition.name, definition.effect));
    let mut refused = 0;
    for (name, effect) in of_brokers.chain(undeclared_broker_settings()) {
        let Effect::Refused { harmless, way_out } = effect else { continue };
        refused += 1;
        let value = harmful(harmless);
        let error = start(&format!("{name}={value}\n")).unwrap_err().to_string();
        assert_eq!(error, format!("server.properties:1: {name}={value}: {way_out}"));
        assert!(way_out.contains("to start") || way_out.contains("remove"), "{name}: {way_out}");
        assert!(given(&[&format!("{name}={value}")]).is_err(), "{name} on the command line");
        for value in harmless {
            let resolved = start(&format!("{name}={value}\n")).unwrap();
            assert!(resolved.notices.is_empty(), "{:?}", resolved.notices);
        }
    }
    assert_eq!(refused, 5);
    for setting in [
        "listener.name.external.principal.builder.class=com.example.Class",
        "listener.name.external.max.connections=100",
        "listener.name.external.max.connection.creation.rate=5",
        "max.connections.per.ip.overrides=localhost:5",
    ] {
        assert!(start(setting).is_err(), "{setting}");
    }
}

#[test]
fn defaults_of_refused_settings_are_harmless() {
    for definition in broker_settings().chain(topic_settings()) {
        if let Effect::Refused { harmless, .. } = definition.effect {
            let default = definition.default.unwrap_or_default();
            assert!(harmless.contains(&default), "{}={default}", definition.name);
        }
    }
}
