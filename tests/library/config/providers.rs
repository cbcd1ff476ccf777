//! Config providers resolve to the same values as in Kafka, and those values are never disclosed.

use std::path::Path;

use millstream::config::{
    BrokerSettings, Notice, Properties, Resolved, SettingErrors, Sources, Surroundings,
    describe_broker,
};

use super::facts::{MACHINE, rows};

const PROVIDERS: &str = include_str!("../../config/kafka-4.3.1/providers.tsv");

/// The directory that `providers.tsv` calls `DIR`.
const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/config/provided");

const CLASSES: &str = "\
    config.providers=env,file,dir\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n";

/// Cases in which we differ from Kafka, with the reason.
const OTHERWISE: &[(&str, &str)] = &[
    ("config.providers=file, env", "blanks behind commas are meant as such"),
    ("param.allowed.paths=/etc, DIR", "blanks behind commas are meant as such"),
    ("EnvVarConfigProvider ", "blanks around a class are no part of it"),
];

/// The environment variables that `tests/config/generate` gives to Kafka, and the real file system.
struct Surrounded;

impl Surroundings for Surrounded {
    fn variable(&self, name: &str) -> Result<String, String> {
        let known = [
            ("DATA", "/srv/volume"),
            ("EMPTY", ""),
            ("NUMBER", "7"),
            ("VARIABLE", "${env:DATA}"),
            ("SECRET", "geheim:5,Wort"),
        ];
        let found = known.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned()).ok_or_else(|| "it is not set".to_owned())
    }

    fn file(&self, path: &Path) -> Result<Vec<u8>, String> {
        std::fs::read(path).map_err(|error| error.to_string())
    }
}

fn start(text: &str) -> Result<Resolved, SettingErrors> {
    let file = Properties::parse("server.properties", text).unwrap();
    let sources = Sources { file: Some(&file), overrides: &[], machine: MACHINE, strict: false };
    BrokerSettings::resolve_in(&sources, &Surrounded)
}

fn verdict(settings: &[&str]) -> String {
    let name = settings[0].split_once('=').unwrap().0;
    let mut text = CLASSES.to_owned();
    for setting in settings {
        let (name, value) = setting.split_once('=').unwrap();
        let value = value.replace("DIR", DIRECTORY).replace('\\', "\\\\");
        let line = if value == "(unset)" { String::new() } else { format!("{name}={value}\n") };
        let others = text.lines().filter(|line| !line.starts_with(&format!("{name}=")));
        text = others.map(|line| format!("{line}\n")).collect::<String>() + &line;
    }
    let Ok(resolved) = start(&text) else { return "refused".to_owned() };
    match &describe_broker(&resolved.settings, |described| described == name)[..] {
        [row] if row.kind.is_some() => {
            format!("ok {}", row.value.as_deref().unwrap_or("null").replace(DIRECTORY, "DIR"))
        }
        _ => "ok".to_owned(),
    }
}

#[test]
fn providers_give_what_they_give_to_kafka() {
    let mut wrong = Vec::new();
    for row in rows(PROVIDERS) {
        let (kafka, ours) = (row[0], verdict(&row[1..]));
        // Kafka leaves an unresolved variable in place; we refuse it.
        let is_left = kafka.contains("${") && ours == "refused";
        let line = row[1..].join("\t");
        let otherwise = OTHERWISE.iter().any(|(known, _)| line.ends_with(known));
        if (ours == kafka || is_left) == otherwise {
            wrong.push(format!("{line}: {ours}, Kafka: {kafka}"));
        }
    }
    assert!(wrong.is_empty(), "{} verdicts:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_variable_without_a_value_ends_the_start_and_says_why() {
    let env = "config.providers.env.class=org.apache.kafka.common.config.provider.\
               EnvVarConfigProvider";
    for (text, expected) in [
        (
            "config.providers=env\nconfig.providers.env.class=com.example.Vault\n",
            "2: config.providers.env.class=com.example.Vault: only EnvVarConfigProvider, \
             FileConfigProvider and DirectoryConfigProvider of \
             org.apache.kafka.common.config.provider are supported: write the values of other \
             providers into a file"
                .to_owned(),
        ),
        (
            "log.dirs=${env:DATA}\n",
            format!(
                "1: log.dirs=${{env:DATA}}: ${{env:DATA}} has no value: there is no config \
                 provider env: add config.providers=env and {env}"
            ),
        ),
        (
            "log.dirs=${DATA}\n",
            format!(
                "1: log.dirs=${{DATA}}: ${{DATA}} names no config provider: write ${{env:DATA}}, \
                 and add config.providers=env and {env}"
            ),
        ),
        (
            &format!("config.providers=env\n{env}\nlog.dirs=${{env:NOPE}}\n"),
            "3: log.dirs=${env:NOPE}: ${env:NOPE} has no value: it is not set".to_owned(),
        ),
    ] {
        let error = start(text).unwrap_err().to_string();
        assert_eq!(error, format!("server.properties:{expected}"));
    }
    let harmless = "ssl.keystore.password=${env:NOPE}\nno.such.setting=${vault:secret/x:y}\n";
    assert_eq!(start(harmless).unwrap().notices.len(), 1, "an unused setting does no harm");
    assert!(start(&format!("{harmless}listeners=SSL://:1\n")).is_err());
}

#[test]
fn what_providers_give_is_shown_to_nobody() {
    let secrets = ["geheim", "Wort"];
    for setting in [
        "num.partitions=${env:SECRET}",
        "listeners=PLAINTEXT://${env:SECRET}",
        "listener.security.protocol.map=${env:SECRET}",
        "max.connections.per.ip.overrides=${env:SECRET}",
        "cordoned.log.dirs=${env:SECRET}",
        "authorizer.class.name=${env:SECRET}",
        "authorizer.mode=${env:SECRET}",
        "create.topic.policy.class.name=${env:SECRET}",
        "admin.listen=${env:SECRET}",
    ] {
        let error = start(&format!("{CLASSES}{setting}\n")).unwrap_err().to_string();
        assert!(error.contains(&format!(":5: {setting}: ")), "{error}");
        assert!(!secrets.iter().any(|secret| error.contains(secret)), "{error}");
    }
    let resolved = start(&format!(
        "{CLASSES}ssl.keystore.password=${{env:SECRET}}\nsasl.jaas.config=${{env:SECRET}}\n\
         rsm.config.key=${{env:SECRET}}\nlistener.name.a.ssl.key.password=x${{env:SECRET}}\n"
    ));
    let resolved = resolved.unwrap();
    let notices: Vec<String> = resolved.notices.iter().map(Notice::to_string).collect();
    let described = describe_broker(&resolved.settings, |_| true);
    let told = format!("{notices:?} {resolved:?} {described:?}");
    assert!(!secrets.iter().any(|secret| told.contains(secret)), "{told}");
}
