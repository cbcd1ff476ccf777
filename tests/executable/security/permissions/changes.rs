//! State that outlives a request must not carry a permission to another time or another user.

use millstream::protocol::{ApiKey, ErrorCode};
use serde_json::{Value, json};

use super::cluster::{Layout, SecuredCluster};
use super::user::{ADMIN, User, batch};

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

/// A broker with the topic `t`, its admin, and the users alice and bob who may read `t`.
fn start() -> (SecuredCluster, [User; 3]) {
    let cluster = SecuredCluster::start(Layout::Single, &["alice", "bob"], None);
    let mut users = [ADMIN, "alice", "bob"].map(|name| User::log_in(cluster.address, name));
    let topics = json!([{ "name": "t", "num_partitions": 1, "replication_factor": 1 }]);
    users[0].call(ApiKey::CreateTopics, 7, &json!({ "topics": topics }));
    users[0].grant([("alice", "ALLOW READ TOPIC t"), ("bob", "ALLOW READ TOPIC t")]);
    (cluster, users)
}

fn produce(admin: &mut User) {
    let topics = json!([{ "name": "t", "partition_data": [{ "records": batch(false) }] }]);
    let request = json!({ "acks": -1, "timeout_ms": 10_000, "topic_data": topics });
    let response = admin.call(ApiKey::Produce, 12, &request);
    assert_eq!(response["responses"][0]["partition_responses"][0]["error_code"], 0);
}

/// A fetch that creates a session.
fn fetch(max_wait_ms: i32) -> Value {
    let topics = json!([{ "topic": "t", "partitions": [{ "partition_max_bytes": 1000 }] }]);
    json!({ "max_wait_ms": max_wait_ms, "min_bytes": 1, "session_epoch": 0, "topics": topics })
}

/// The error code of the fetched partition, and whether it has records.
fn fetched(response: &Value) -> (i16, bool) {
    let partition = &response["responses"][0]["partitions"][0];
    (partition["error_code"].as_i64().unwrap() as i16, partition["records"] != "")
}

#[test]
fn a_waiting_fetch_gets_no_records_after_a_revocation() {
    let (_cluster, [mut admin, mut alice, mut bob]) = start();
    alice.send(ApiKey::Fetch, 12, &fetch(20_000));
    bob.send(ApiKey::Fetch, 12, &fetch(20_000));
    // The other two fetches are waiting by the time that this one has expired.
    admin.call(ApiKey::Fetch, 12, &fetch(200));
    admin.revoke("alice");
    produce(&mut admin);
    assert_eq!(fetched(&alice.receive(ApiKey::Fetch, 12).unwrap()), (DENIED, false));
    assert_eq!(fetched(&bob.receive(ApiKey::Fetch, 12).unwrap()), (0, true));
}

#[test]
fn a_fetch_session_follows_the_acls_of_its_owner() {
    let (_cluster, [mut admin, mut alice, _]) = start();
    let id = alice.call(ApiKey::Fetch, 12, &fetch(0))["session_id"].clone();
    let mut next = |epoch: i32| {
        fetched(&alice.call(
            ApiKey::Fetch,
            12,
            &json!({ "session_id": id, "session_epoch": epoch }),
        ))
    };
    produce(&mut admin);
    assert_eq!(next(1), (0, true));
    admin.revoke("alice");
    assert_eq!(next(2), (DENIED, false));
    admin.grant([("alice", "ALLOW READ TOPIC t")]);
    assert_eq!(next(3), (0, true));
}

#[test]
fn another_user_can_neither_use_nor_close_a_fetch_session() {
    let (cluster, [_, mut alice, _]) = start();
    let id = alice.call(ApiKey::Fetch, 12, &fetch(0))["session_id"].clone();
    let request = |epoch: i32| json!({ "session_id": id, "session_epoch": epoch });
    // A session is known on one shard only, so some of these connections share alice's.
    for mut bob in [(); 8].map(|()| User::log_in(cluster.address, "bob")) {
        let response = bob.call(ApiKey::Fetch, 12, &request(1));
        assert_eq!(response["error_code"], ErrorCode::FetchSessionIdNotFound.code());
        bob.call(ApiKey::Fetch, 12, &request(-1));
    }
    assert_eq!(alice.call(ApiKey::Fetch, 12, &request(1))["error_code"], 0);
}

#[test]
fn a_large_metadata_response_is_not_shared_with_a_user_who_sees_less() {
    let (cluster, [mut admin, ..]) = start();
    admin.revoke("bob");
    let names = (0..200).map(|number| format!("{number:0>200}"));
    let topics: Vec<Value> =
        ["t".to_owned()].into_iter().chain(names).map(|it| json!({ "name": it })).collect();
    let request = json!({ "topics": topics, "allow_auto_topic_creation": false });
    for (name, code) in [("alice", 0), ("bob", DENIED), ("bob", DENIED)].repeat(4) {
        let response = User::log_in(cluster.address, name).call(ApiKey::Metadata, 12, &request);
        assert_eq!(response["topics"][0]["error_code"], code, "{name}");
    }
}
