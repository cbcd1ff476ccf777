//! Commands that outlive their SASL sessions.

use serde_json::{Value, json};

use super::SecuredBroker;

#[test]
fn bench_and_consume_log_in_again_without_losing_a_connection() {
    // Clients renew after three quarters of a session. The rest must outlast any delay of a request.
    let broker = SecuredBroker::start("connections.max.reauth.ms=6000\n");
    let alice = broker.add_user("alice");
    broker.admin(
        "millstream topics create load slow --partitions 2
         millstream acls create --principal alice --operation read,write --topic load --topic slow",
    );
    let output = broker.succeeds(&format!(
        "(echo one; sleep 8; echo two) | millstream produce slow --acks 0 {alice} & producer=$!
         millstream consume slow --follow --max 2 {alice} > slow.txt & consumer=$!
         millstream bench --topic load --rate 100 --record-size 20000 --warm-up 0 -d 10 --json {alice}
         wait $producer; wait $consumer"
    ));
    assert_eq!(broker.folder.read("slow.txt"), "one\ntwo\n");
    assert!(!output.contains(broker.folder.read("alice.password").trim()));
    let part = &serde_json::from_str::<Value>(&output).unwrap()["parts"][0];
    assert_eq!(part["errors"], json!({}), "{part}");
    assert_eq!(part["ack"]["count"], 1000, "{part}");
    assert_eq!(part["end_to_end"]["count"], 1000, "{part}");
}

#[test]
fn verify_works_over_tls() {
    let broker = SecuredBroker::start("share.coordinator.state.topic.num.partitions=1\n");
    broker.admin("millstream verify --duration 1 --rate 500 --transactions --share-consumers 1");
}
