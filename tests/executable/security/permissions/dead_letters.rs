//! A client directs dead letters only to a topic that it could write to itself.

use std::process::{Command, Output};

use millstream::protocol::{ApiKey, ErrorCode};
use millstream_testing::command::{binary, finish};
use millstream_testing::waiting::eventually;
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

fn run(cluster: &SecuredCluster, user: &str, line: &str, input: &str) -> Output {
    let mut command = Command::new(binary());
    command.args(line.split(' '));
    command.args(["-b", &cluster.address.to_string(), "--sasl-mechanism", "PLAIN"]);
    command.args(["--sasl-user", user, "--password", PASSWORD]);
    finish(command, input.as_bytes())
}

#[test]
fn letters_wait_while_the_client_that_named_their_topic_may_not_write() {
    for layout in [Layout::Single, Layout::Forwarding] {
        let cluster = SecuredCluster::start(layout, &["app"], None);
        let [mut admin, mut app] = [ADMIN, "app"].map(|name| User::log_in(cluster.address, name));
        let command = |line: &str, input: &str| {
            let output = run(&cluster, ADMIN, line, input);
            assert!(output.status.success(), "{line}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        command("cluster set-feature share.version=2", "");
        command("topics create jobs", "");
        command("topics create dlq.x --set errors.deadletterqueue.group.enable=true", "");
        command("configs set --group g share.auto.offset.reset=earliest", "");
        admin.grant([("app", "ALLOW ALL GROUP g"), ("app", "ALLOW WRITE TOPIC dlq.x")]);
        let api = ApiKey::IncrementalAlterConfigs;
        assert!(may_set(&mut app, api, TOPIC, "dlq.x") && may_set(&mut app, api, COPIES, "true"));
        assert!(!command("configs describe --group g", "").contains("User:app"));
        let reject = |value| {
            command("produce jobs", value);
            command("consume jobs --share-group g --follow --max 1 --reject", "");
        };
        let letters = || command("consume dlq.x --format json", "");
        reject("granted");
        eventually(letters, |it| it.contains("granted"));

        admin.revoke("app");
        reject("revoked");
        let is_delayed = || {
            let log = cluster.broker_log();
            assert_eq!(letters().lines().count(), 1);
            log.contains("lacks WRITE on dlq.x")
        };
        eventually(is_delayed, |it| *it);
        assert!(may_set(&mut admin, api, TOPIC, "dlq.x"));
        let both = eventually(letters, |it| it.lines().count() == 2);
        assert!(!both.contains("revoked"), "app is still the author of the copies: {both}");
    }
}

#[test]
fn naming_a_dead_letter_topic_needs_write_on_it() {
    let cluster = SecuredCluster::start(Layout::Forwarding, &["app"], None);
    let [mut admin, mut app] = [ADMIN, "app"].map(|name| User::log_in(cluster.address, name));
    assert!(run(&cluster, ADMIN, "cluster set-feature share.version=2", "").status.success());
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

    let refused = run(&cluster, "app", &format!("configs set --group g {TOPIC}=dlq.pay"), "");
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(message.contains(&format!("needs WRITE on the topic of {TOPIC}")), "{message}");
}
