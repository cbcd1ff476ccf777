//! The permissions of each API, compared with Kafka's. See `tests/security/permissions/README.md`.

mod audit;
mod changes;
mod cluster;
mod codec;
#[allow(dead_code, unused_imports, reason = "only the parser of the schema compiler is used")]
#[path = "../../../../schema/compile/mod.rs"]
mod compile;
mod dead_letters;
mod driver;
mod transcript;
mod user;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use millstream::protocol::ApiKey;

use self::cluster::{Layout, SecuredCluster};
use self::driver::Plan;
use self::transcript::Transcript;
use self::user::{ADMIN, User};

fn path_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/security/permissions").join(name)
}

fn data(name: &str) -> String {
    std::fs::read_to_string(path_of(name)).unwrap()
}

/// An entry of `differences.yaml`, which explains the fields.
#[derive(serde::Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct Difference {
    case: String,
    layout: Option<Layout>,
    users: Option<Vec<String>>,
    kafka: String,
    millstream: String,
    reason: String,
}

fn compare_with_kafka(layout: Layout, recording: &str) {
    let plan = Plan::load();
    if let Some(jars) = std::env::var_os("RECORD_KAFKA_JARS") {
        let kafka = SecuredCluster::start(layout, &plan.users(), Some(Path::new(&jars)));
        std::fs::write(path_of(recording), plan.run(kafka.address, None).text()).unwrap();
    }
    let recorded = Transcript::parse(&data(recording));
    let mut differences: Vec<Difference> =
        serde_saphyr::from_str(&data("differences.yaml")).unwrap();
    differences.retain(|it| it.layout.is_none_or(|only| only == layout));
    let cluster = SecuredCluster::start(layout, &plan.users(), None);
    for key in User::log_in(cluster.address, ADMIN).served().into_keys() {
        let api = ApiKey::from_key(key).unwrap();
        assert!(plan.covers(api), "cases.yaml has no case for {}", api.name());
    }
    let (mut wrong, mut used) = (Transcript::default(), BTreeSet::new());
    for (case, version, user, outcome) in plan.run(cluster.address, Some(&recorded)).iter() {
        let mut expected =
            recorded.outcome(case, version, user).unwrap_or("not recorded").to_owned();
        for (index, it) in differences.iter().enumerate().filter(|(_, it)| it.case == case) {
            let is_named = it.users.as_ref().is_none_or(|users| users.iter().any(|it| it == user));
            if is_named && expected.contains(&it.kafka) {
                expected = expected.replace(&it.kafka, &it.millstream);
                used.insert(index);
            }
        }
        if outcome != expected {
            wrong.insert(case, version, user, format!("{outcome}\n   not {expected}"));
        }
    }
    assert!(wrong == Transcript::default(), "{layout:?} differs from Kafka:\n{}", wrong.text());
    for (index, Difference { case, reason, .. }) in differences.iter().enumerate() {
        assert!(used.contains(&index), "{case} no longer has this difference: {reason}");
    }
    audit::compare_with_table(&cluster, layout);
}

#[test]
fn a_standalone_broker_authorizes_every_api_like_kafka() {
    compare_with_kafka(Layout::Single, "kafka-single.txt");
}

#[test]
fn a_forwarding_broker_authorizes_every_api_like_kafka() {
    compare_with_kafka(Layout::Forwarding, "kafka-forwarding.txt");
}
