//! The registry's threads and worker processes. `src/registry/api/script.txt` has the routes.

use std::collections::BTreeSet;
use std::net::TcpListener;

use rustix::process::{Pid, Signal, kill_process};

use super::*;

fn documented(text: &str) -> String {
    format!(r#"{{"type":"record","name":"R","doc":"{text}","fields":[]}}"#)
}

#[test]
fn racing_registrations_get_their_own_ids_and_survive_a_kill() {
    let (mut node, registry) = Registry::start(&[]);
    let racers = [0, 1, 2, 3].map(|racer| {
        std::thread::spawn(move || {
            let schemas = (0..10).map(|at| documented(&format!("{} {at}", racer / 2)));
            Vec::from_iter(schemas.map(|it| (registry.register("s", &it), it)))
        })
    });
    let given = BTreeSet::from_iter(racers.into_iter().flat_map(|it| it.join().unwrap()));
    assert!(given.iter().map(|it| it.0).eq(1..=20), "{given:?}");
    node.kill();
    node.restart();
    registry.await_loaded();
    for (id, schema) in given {
        assert_eq!(registry.get(&format!("/schemas/ids/{id}"))["schema"], schema);
    }
    assert_eq!(registry.get("/subjects/s/versions"), Value::from_iter(1..=20));
}

#[test]
fn hostile_schemas_are_refused_and_open_nothing() {
    let (node, registry) = Registry::start(&[]);
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    node.folder.write("a.json", "{}");
    node.folder.write("a.proto", "syntax = \"proto3\"; message A {}");
    let (folder, address) = (node.folder.path().display(), server.local_addr().unwrap());
    let nested = |open: &str, inner: &str| open.repeat(20_000) + inner + &"}".repeat(20_000);
    for (kind, schema, code) in [
        ("AVRO", documented(&"x".repeat(1_000_000)), 42209),
        ("AVRO", nested(r#"{"type":"array","items":"#, "\"int\""), 42201),
        ("JSON", nested(r#"{"not":"#, "{}"), 42201),
        ("PROTOBUF", nested("message M {", ""), 42201),
        ("JSON", format!(r#"{{"$ref":"http://{address}/a.json"}}"#), 42201),
        ("JSON", format!(r#"{{"$ref":"file://{folder}/a.json"}}"#), 42201),
        (
            "PROTOBUF",
            format!("import \"{folder}/a.proto\"; message M {{ optional A a = 1; }}"),
            42201,
        ),
    ] {
        let (status, error) = registry
            .call("POST /subjects/s/versions", &json!({ "schemaType": kind, "schema": schema }));
        assert_eq!((status, &error["error_code"]), (422, &json!(code)), "{schema:.80}");
        assert!(!error.to_string().contains("the parser has failed"), "{schema:.80}");
    }
    server.set_nonblocking(true).unwrap();
    assert!(server.accept().is_err());
    assert_eq!(registry.register("s", "\"int\""), 1);
}

/// The parser's time is the product of the option's values and the fields of the oneof.
fn exhausting_request() -> Value {
    let fields = String::from_iter((1..1_000).map(|it| format!("int32 f{it}={it};")));
    let schema = format!(
        "syntax='proto3'; import 'google/protobuf/descriptor.proto'; \
         message O {{ oneof o {{ {fields} }} }} message L {{ repeated O o=1; }} \
         extend google.protobuf.FileOptions {{ L l=5000; }} option (l)={{ {} }};",
        "o{f999:1}".repeat(105_000)
    );
    json!({ "schemaType": "PROTOBUF", "schema": schema })
}

#[test]
fn a_schema_that_exhausts_its_parser_costs_only_its_own_request() {
    let (_node, registry) = Registry::start(&[]);
    let (status, error) = registry.call("POST /subjects/s/versions", &exhausting_request());
    assert!(status == 422 && error.to_string().contains("it takes more than"), "{error}");
    assert_eq!(registry.register("s", "\"int\""), 1);
}

fn workers_of(node: &Node) -> Vec<i32> {
    let parent = format!("\nPPid:\t{}\n", node.pid());
    let pids = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    pids.filter(|it| {
        std::fs::read_to_string(format!("/proc/{it}/status")).is_ok_and(|it| it.contains(&parent))
    })
    .collect()
}

/// The kernel sends SIGKILL to the process with the highest score. By default systemd then stops
/// the whole unit.
#[test]
fn a_worker_that_is_killed_for_memory_costs_only_its_request() {
    let unit = include_str!("../../../packaging/millstream.service");
    let service = unit.split("\n[").find(|section| section.starts_with("Service]")).unwrap();
    assert!(
        service.lines().filter(|line| line.starts_with("OOMPolicy=")).eq(["OOMPolicy=continue"])
    );

    let (node, registry) = Registry::start(&[]);
    let request = std::thread::spawn(move || {
        registry.call("POST /subjects/s/versions", &exhausting_request())
    });
    let goes_first = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).is_ok_and(|it| it == "1000\n")
    };
    let worker = eventually(|| workers_of(&node).into_iter().find(goes_first), Option::is_some);
    kill_process(Pid::from_raw(worker.unwrap()).unwrap(), Signal::KILL).unwrap();
    let (status, error) = request.join().unwrap();
    assert_eq!((status, &error["error_code"]), (500, &json!(50001)), "{error}");
    assert_eq!(registry.register("s", "\"int\""), 1);
}

#[test]
fn a_killed_worker_is_replaced_and_a_worker_ends_with_its_broker() {
    let (mut node, registry) = Registry::start(&[]);
    registry.register("s", "\"int\"");
    kill_process(Pid::from_raw(workers_of(&node)[0]).unwrap(), Signal::KILL).unwrap();
    assert_eq!(registry.register("s", "\"long\""), 2);
    let command = format!("/proc/{}/cmdline", workers_of(&node)[0]);
    node.kill();
    eventually(|| std::fs::read(&command).unwrap_or_default(), Vec::is_empty);
}
