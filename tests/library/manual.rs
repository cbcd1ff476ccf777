//! The tables of the manual that are generated from the code: settings and APIs.

use std::collections::BTreeSet;
use std::fs;

use millstream::config::{
    Allowed, Definition, Effect, Unalterable, Update, address_quotas, broker_settings,
    broker_throttles, check_alterable, client_metrics_settings, client_quotas, group_settings,
    mirror_settings, mirror_topic_settings, topic_settings,
};

const KAFKA_SETTINGS: &str = "tests/config/kafka-4.3.1/settings.tsv";
const API_VERSIONS: &str = "tests/serve/released_versions.txt";

/// A page whose text after `mark` is generated.
struct Page {
    path: &'static str,
    mark: &'static str,
    tables: fn() -> String,
}

static PAGES: [Page; 2] = [
    Page {
        path: "docs/configuration.md",
        mark: "<!-- Generated from src/settings/config/definitions: see \"testing.md\". -->\n",
        tables: settings,
    },
    Page {
        path: "docs/compatibility.md",
        mark: "<!-- Generated from tests/serve/released_versions.txt: see \"testing.md\". -->\n",
        tables: apis,
    },
];

impl Page {
    /// The current and the expected text of the page.
    fn versions(&self) -> (String, String) {
        let page = fs::read_to_string(self.path).unwrap();
        let (written, _) = page.split_once(self.mark).expect("the page has the mark");
        let wanted = format!("{written}{}{}", self.mark, (self.tables)());
        (page, wanted)
    }
}

/// `MANUAL=write cargo test --workspace --test library manual` regenerates the pages.
#[test]
fn the_manual_has_settings_and_apis_as_the_code_has_them() {
    let writes = std::env::var_os("MANUAL").is_some_and(|value| value == "write");
    for page in &PAGES {
        let (is, wanted) = page.versions();
        if writes {
            fs::write(page.path, wanted).unwrap();
        } else {
            let remedy = "MANUAL=write cargo test --workspace --test library manual";
            assert!(is == wanted, "{} is out of date: run\n  {remedy}\nand commit it", page.path);
        }
    }
}

fn apis() -> String {
    let versions = fs::read_to_string(API_VERSIONS).unwrap();
    let rows = versions.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let [_, name, versions] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        format!("| {name} | {} |\n", versions.replace('-', " to "))
    });
    "\n| API | versions |\n|---|---|\n".to_owned() + &rows.collect::<String>()
}

fn settings() -> String {
    let kafka = fs::read_to_string(KAFKA_SETTINGS).unwrap();
    let kafka: BTreeSet<&str> = kafka.lines().filter_map(|line| line.split('\t').nth(1)).collect();
    let brokers: Vec<_> = broker_settings().chain(broker_throttles()).collect();
    let (of_kafka, own): (Vec<_>, Vec<_>) =
        brokers.iter().copied().partition(|it| kafka.contains(it.name));
    let mut text = effective("Settings of Millstream", "", own);
    text += &effective("Broker settings", "", of_kafka);
    let inherited =
        "A topic without a value of its own takes that of the broker setting in brackets.";
    text += &effective("Topic settings", inherited, topic_settings().collect());
    let of_mirrors = "[`millstream mirror`](mirroring.md) sets these for all brokers at once.";
    text += &effective("Mirror settings", of_mirrors, mirror_settings().collect());
    text += "\n| setting of a mirror's topic | meaning |\n|---|---|\n";
    for row in mirror_topic_settings() {
        text += &format!("| `{}` | {} |\n", row.name, cell(row.documentation));
    }
    text += &effective("Group settings", "", group_settings().iter().collect());
    text += &effective("Client metrics", "", client_metrics_settings().iter().collect());
    let quotas = client_quotas().iter().chain(address_quotas()).collect();
    text += &effective("Quotas", "Set with `millstream quotas set`.", quotas);
    text += &refused(&brokers);
    text + &without_effect(brokers.into_iter().chain(topic_settings()))
}

fn refused(rows: &[&Definition]) -> String {
    let mut text =
        "\n## Settings that are refused\n\nThey ask for protection that does not exist here, so \
                    a broker with another value than these does not start.\n\n\
                    | setting | accepted values | instead |\n|---|---|---|\n"
            .to_owned();
    for row in rows {
        if let Effect::Refused { harmless, way_out } = row.effect {
            let values = harmless.iter().map(|value| match *value {
                "" => "empty".to_owned(),
                value => format!("`{}`", cell(value)),
            });
            let values = values.collect::<Vec<_>>().join(", ");
            text += &format!("| `{}` | {values} | {} |\n", row.name, cell(way_out));
        }
    }
    text
}

fn effective(title: &str, introduction: &str, mut rows: Vec<&Definition>) -> String {
    rows.retain(|row| row.effect == Effect::Effective);
    rows.sort_by_key(|row| row.name);
    let mut text = format!("\n## {title}\n\n");
    if !introduction.is_empty() {
        text += &format!("{introduction}\n\n");
    }
    text += "| setting | default | values | takes effect | meaning |\n|---|---|---|---|---|\n";
    for row in rows {
        let inherited = row.inherited.first().map(|from| format!(" (`{}`)", from.name));
        text += &format!(
            "| `{}` | {}{} | {} | {} | {} |\n",
            row.name,
            default(row),
            inherited.unwrap_or_default(),
            allowed(row.allowed),
            takes_effect(row),
            cell(row.documentation),
        );
    }
    text
}

/// When a change takes effect. `update` is Kafka's rule, and some settings that Kafka alters at
/// runtime need a restart here.
fn takes_effect(row: &Definition) -> &'static str {
    let alteration = check_alterable(&[(row.name.to_owned(), String::new())].into(), false);
    match (row.update, alteration) {
        (Update::ReadOnly, _) | (_, Err(Unalterable::OtherThanKafka(_))) => "at start",
        (Update::PerBroker, _) => "at once, per broker",
        (Update::ClusterWide | Update::Dynamic, _) => "at once",
    }
}

fn without_effect(rows: impl Iterator<Item = &'static Definition>) -> String {
    let mut names: Vec<_> = rows
        .filter_map(|row| {
            let Effect::NoEffect(reason) = row.effect else { return None };
            Some((reason, row.name))
        })
        .collect();
    names.sort_unstable();
    names.dedup();
    let mut text = "\n## Settings without effect\n\nThese settings of Apache Kafka are accepted, \
                    stored and described, and change nothing.\n\n| reason | settings |\n|---|---|\n"
        .to_owned();
    for group in names.chunk_by(|one, other| one.0 == other.0) {
        let settings: Vec<_> = group.iter().map(|(_, name)| format!("`{name}`")).collect();
        text += &format!("| {} | {} |\n", cell(group[0].0), settings.join(", "));
    }
    text
}

fn default(row: &Definition) -> String {
    match row.default {
        None => "unset".to_owned(),
        Some("") => "empty".to_owned(),
        Some("9223372036854775807" | "2147483647") => "no limit".to_owned(),
        Some(text) => format!("`{}`", cell(text)),
    }
}

fn allowed(allowed: Allowed) -> String {
    let listed = |texts: &[&str]| {
        texts.iter().map(|text| format!("`{text}`")).collect::<Vec<_>>().join(", ")
    };
    let range = |from: i64, to: i64| match (from, to) {
        (i64::MIN, i64::MAX) => String::new(),
        (_, i64::MAX) => format!("from {from}"),
        _ => format!("{from} to {to}"),
    };
    match allowed {
        Allowed::Whole { from, to } => range(from, to),
        Allowed::WholeOr { from, to, or } => format!("{or}, or {}", range(from, to)),
        Allowed::Number { from, to: f64::INFINITY | f64::MAX } => format!("from {from}"),
        Allowed::Number { from, to } => format!("{from} to {to}"),
        Allowed::OneOf(texts) | Allowed::OneOfAnyCase(texts) => listed(texts),
        Allowed::SomeOf(texts) | Allowed::SomeOfOrNone(texts) => {
            format!("list of {}", listed(texts))
        }
        Allowed::Items | Allowed::ItemsOrNone => "list".to_owned(),
        Allowed::ThrottledReplicas => "list of `partition:broker`, or `*`".to_owned(),
        Allowed::OffsetReset => "`earliest`, `latest`, `by_duration:PT1H`".to_owned(),
        Allowed::Any | Allowed::NotEmpty => String::new(),
    }
}

/// Escapes text for a table cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}
