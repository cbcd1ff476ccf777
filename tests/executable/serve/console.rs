//! The console's guards and searches on a broker without security. `tests/chaos/cases/console.py` tests the pages.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use millstream_testing::node::Node;
use millstream_testing::waiting::PATIENCE;
use serde_json::{Value, json};

const OWN: &str = "host: localhost\r\nx-millstream-session:";
const SEARCH: &str = r#"{"topic":"orders","from":"beginning"}"#;

fn call(node: &Node, path: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(node.admin_address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let length = body.len();
    let head = format!("{headers}\r\ncontent-length: {length}\r\nconnection: close");
    stream
        .write_all(format!("POST /api/{path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Returns the status, and whether the response has the record.
fn post(node: &Node, path: &str, headers: &str, body: &str) -> (u16, bool) {
    let response = call(node, path, headers, body);
    (response.split(' ').nth(1).unwrap().parse().unwrap(), response.contains("private"))
}

#[test]
fn records_are_shown_only_to_the_consoles_own_pages_on_this_machine() {
    let mut node = Node::start();
    node.produce(&["orders"], b"private\n");
    assert_eq!(post(&node, "records", OWN, SEARCH), (200, true));
    let proxied = format!("{OWN}\r\nx-forwarded-for: 192.0.2.1");
    for headers in [
        "host: localhost",
        "host: rebound.example\r\nx-millstream-session:",
        &format!("{OWN}\r\norigin: http://elsewhere.example"),
        &proxied,
    ] {
        assert_eq!(post(&node, "records", headers, SEARCH), (403, false), "{headers}");
    }
    assert_eq!(post(&node, "create-topic", OWN, r#"{"topic":"made"}"#).0, 403);
    assert_eq!(post(&node, "records", OWN, r#"{"topic":7"#).0, 400);

    node.restart_with(&["--set", "console.records.enable=true"]);
    assert_eq!(post(&node, "records", &proxied, SEARCH), (200, true));
    node.restart_with(&["--set", "console.records.enable=false"]);
    assert_eq!(post(&node, "records", OWN, SEARCH), (403, false));
    node.restart_with(&["--set", "console.enable=false"]);
    assert_eq!(post(&node, "records", OWN, SEARCH), (405, false));
    assert_eq!(node.page("/metrics").0, 200);
}

fn search(node: &Node, search: &Value) -> Value {
    let response = call(node, "records", OWN, &search.to_string());
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn the_newest_records_are_found_among_large_ones_and_in_many_partitions() {
    let node = Node::start();
    node.run(&["topics", "create", "large", "--partitions", "1"]);
    let records = format!("{}\n", "x".repeat(900_000)).repeat(45);
    node.produce(&["large", "--compression", "lz4"], records.as_bytes());
    let page = search(&node, &json!({ "topic": "large" }));
    assert_eq!(page["records"].as_array().unwrap().last().unwrap()["offset"], "44");

    node.run(&["topics", "create", "wide", "--partitions", "300"]);
    let mut following = json!({ "topic": "wide", "follows": true });
    following["cursor"] = search(&node, &following)["cursor"].take();
    node.produce(&["wide", "--partition", "7"], "new\n".repeat(40).as_bytes());
    let page = search(&node, &following);
    assert_eq!((page["records"].as_array().unwrap().len(), &page["skipped"]), (40, &json!(0)));
}

#[test]
fn a_deletion_needs_its_own_setting_and_the_typed_name() {
    let mut node = Node::start_with(&["--set", "console.changes.enable=true"]);
    node.produce(&["orders"], b"one\n");
    node.run(&["groups", "reset-offsets", "g", "--topic", "orders", "--to", "end", "--execute"]);
    let delete = |node: &Node, path, name: &str, typed: &str| {
        post(node, path, OWN, &json!({ "name": name, "confirmation": typed }).to_string()).0
    };
    for path in ["delete-topic", "delete-group", "create-acl", "delete-acl"] {
        assert_eq!(delete(&node, path, "orders", "orders"), 403, "{path}");
    }
    let on = ["--set", "console.administration.enable=true"];
    // Without a user's login the console would act with the node's rights.
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let with_acls =
        [&on[..], &["--set", authorizer, "--set", "super.users=User:ANONYMOUS"]].concat();
    node.restart_with(&with_acls);
    assert_eq!(delete(&node, "delete-topic", "orders", "orders"), 401);
    assert_eq!(["/metrics", "/status", "/ready"].map(|it| node.page(it).0), [401, 401, 200]);
    node.restart_with(&[&with_acls[..], &["--set", "admin.login.enable=false"]].concat());
    assert_eq!(delete(&node, "delete-topic", "orders", "orders"), 403);
    node.restart_with(&on);
    node.run(&["groups", "describe", "g"]);
    assert_eq!(delete(&node, "delete-topic", "__consumer_offsets", "__consumer_offsets"), 400);
    for (path, name) in [("delete-group", "g"), ("delete-topic", "orders")] {
        assert_eq!(
            ["other", name, name].map(|typed| delete(&node, path, name, typed)),
            [400, 200, 404]
        );
    }
}
