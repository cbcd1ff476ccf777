//! `mirror verify`, the relay by which it reads the source, and a mirrored schema registry.

use millstream::client::{Cluster, groups};
use millstream::insight::mirrors::MirrorStatus;
use millstream::protocol::ErrorCode;
use millstream::protocol::messages::fetch::FetchRequest;
use serde_json::json;

use super::*;
use crate::registry::Registry;

fn mirrored_pair() -> (Node, Node) {
    let (source, target) = (Node::start(), Node::start());
    run(&source, "topics create t --partitions 1");
    source.produce(&["t"], b"a\nb\nc\n");
    create_mirror(&source, &target, "");
    await_text(&target, "mirror verify m", "passed: 3 equal records");
    (source, target)
}

#[track_caller]
fn assert_differences(target: &Node, expected: &[&str]) {
    let (code, text) = attempt(target, "mirror verify m");
    assert_eq!((code, text.matches("difference:").count()), (3, expected.len()), "{text}");
    expected.iter().for_each(|it| assert!(text.contains(it), "{it}: {text}"));
}

#[test]
fn each_kind_of_difference_fails_and_a_silent_source_does_not_pass() {
    let (mut source, target) = mirrored_pair();
    run(&target, "mirror pause m");
    run(&source, "topics create new");
    run(&source, "configs set --topic t retention.bytes=12345678");
    let offsets = [(("t".to_owned(), 0), millstream::types::Offset::new(2))].into();
    groups::commit(&mut Cluster::new(&source.bootstrap()).unwrap(), "g", None, &offsets).unwrap();
    assert_differences(
        &target,
        &[
            "new: the topic is not",
            "retention.bytes is 12345678",
            "g, t-0: offset 2 at the source, none",
        ],
    );
    run(&target, "mirror resume m");
    await_text(&target, "mirror verify m", "passed");

    run(&target, "mirror failover m --execute");
    source.produce(&["t"], b"d\ne\n");
    target.produce(&["t"], b"x\n");
    assert_differences(
        &target,
        &["only one side has: 1, at offsets 3 to 3", "differ: 1, at offsets 4 to 4"],
    );
    source.kill();
    let (code, text) = attempt(&target, "mirror verify m");
    assert!(![0, 3].contains(&code) && text.contains("could not be judged"), "{code}: {text}");
}

#[test]
fn the_relay_changes_nothing_and_connects_only_to_the_source() {
    let (source, target) = mirrored_pair();
    let mut cluster = Cluster::new(&target.bootstrap()).unwrap();
    let mirror = MirrorStatus::read(&mut cluster, "m").unwrap().settings;
    let mut relayed = cluster.mirror_source(&mirror).unwrap();
    let of_follower = FetchRequest { replica_id: 2, max_bytes: 1, ..Default::default() };
    let results = [
        relayed.topic("new", true).map(drop),
        groups::delete(&mut relayed, "g"),
        relayed.ask_any(&of_follower).map(drop),
    ];
    assert_eq!(results.map(|it| it.unwrap_err().code()), [Some(ErrorCode::InvalidRequest); 3]);
    assert!(!run(&source, "topics list").contains("new"));

    let stranger = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let refused = relayed.only_at(&stranger.local_addr().unwrap().to_string()).unwrap().topics();
    assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::BrokerNotAvailable));
    stranger.set_nonblocking(true).unwrap();
    assert!(stranger.accept().is_err());
}

#[test]
fn schemas_keep_their_ids_and_new_ones_skip_those_that_the_source_may_have_given() {
    let ((source, there), (mut target, here)) = (Registry::start(&[]), Registry::start(&[]));
    assert_eq!(there.register("a", "\"int\""), 1);
    create_mirror(&source, &target, "");
    eventually(|| here.call("GET /schemas/ids/1", &json!(null)), |it| it.0 == 200);
    assert_eq!(
        (here.register("a", "\"int\""), here.get("/mode")),
        (1, json!({"mode": "READONLY"}))
    );
    for (line, body) in [
        ("POST /subjects/b/versions", json!({"schema": "\"long\""})),
        ("PUT /mode", json!({"mode": "READWRITE"})),
    ] {
        assert_eq!(here.call(line, &body).1["error_code"], 42205, "{line}");
    }
    run(&target, "mirror failover m --execute");
    assert_eq!(here.register("b", "\"long\""), 100_002);
    target.kill();
    target.restart();
    here.await_loaded();
    assert_eq!(here.register("c", "\"string\""), 100_003);
}
