//! A client directs dead letters only to a topic that it could write to itself.

use std::process::Command;

use millstream::protocol::{ApiKey, ErrorCode};
use millstream_testing::command::{binary, finish};
use serde_json::json;

use super::cluster::{Layout, SecuredCluster};
use super::user::{ADMIN, PASSWORD, User};

const TOPIC: &str = "errors.deadletterqueue.topic.name";
const COPIES: &str = "errors.deadletterqueue.copy.record.enable";

fn may_set(user: &mut User, api: ApiKey, name: &str, value: &str) -> bool {
    let configs = json!([{ "name": name, "value": value }]);
    let resources = json!([{ "resource_type": 32, "resource_name": "g", "configs": configs }]);
    let response = user.call(api, 1, &json!({ "resources": resources }));
    let code = &response["responses"][0]["error_code"];
    assert!(*code == 0 || *code == ErrorCode::TopicAuthorizationFailed.code(), "{response}");
    *code == 0
}

#[test]
fn naming_a_dead_letter_topic_needs_write_on_it() {
    let cluster = SecuredCluster::start(Layout::Forwarding, &["app"], None);
    let [mut admin, mut app] = [ADMIN, "app"].map(|name| User::log_in(cluster.address, name));
    let topics = ["dlq.own", "dlq.pay"]
        .map(|name| json!({ "name": name, "num_partitions": 1, "replication_factor": 1 }));
    admin.call(ApiKey::CreateTopics, 7, &json!({ "topics": topics }));
    let rules = [
        "ALLOW ALL GROUP g",
        "ALLOW WRITE TOPIC *",
        "DENY ALL TOPIC dlq.pay",
        "ALLOW CREATE TOPIC dlq.new",
    ];
    admin.grant(rules.map(|rule| ("app", rule)));
    let incremental = ApiKey::IncrementalAlterConfigs;
    for api in [ApiKey::AlterConfigs, incremental] {
        let names = ["dlq.pay", " dlq.pay\t", "dlq.missing", "", "dlq.new", "dlq.own"];
        let results = names.map(|name| may_set(&mut app, api, TOPIC, name));
        assert_eq!(results, [false, false, false, true, true, true], "{api}");
    }
    assert!(may_set(&mut app, incremental, COPIES, "true"));
    assert!(may_set(&mut admin, incremental, TOPIC, "dlq.pay"));
    assert!(may_set(&mut app, incremental, COPIES, "false"));
    assert!(!may_set(&mut app, incremental, COPIES, " TRUE"));
    assert!(may_set(&mut app, incremental, "share.delivery.count.limit", "3"));

    let mut command = Command::new(binary());
    command.args(["configs", "set", "--group", "g", &format!("{TOPIC}=dlq.pay")]);
    command.args(["-b", &cluster.address.to_string(), "--sasl-mechanism", "PLAIN"]);
    command.args(["--sasl-user", "app", "--password", PASSWORD]);
    let message = String::from_utf8(finish(command, b"").stderr).unwrap();
    assert!(message.contains(&format!("needs WRITE on the topic of {TOPIC}")), "{message}");
}
