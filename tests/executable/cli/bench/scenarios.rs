//! Scenarios on one broker. The chaos case `qualification` has the events of a cluster.

use serde_json::json;

use super::*;

const SCENARIO: &str = "
name: <b>two</b>
warm-up: 0
objectives: [ack.max<100s]
loads:
  orders: {rate: 200, partitions: 4, producers: 2, groups: 2, consumers: 2, keys: 'random:50'}
  logs:
    topic: logs
    rate: 10kB
    record-size: 100
    payload: file:payload.txt
    headers: {origin: test}
    partition-weights: [1, 0]
    producers: 1
    consumers: 1
phases:
  - {name: ramp, duration: 2m, ramp-from: 0, loads: {logs: {consumers: paused}}}
  - {name: steady, duration: 5m, objectives: [e2e.max<100s]}
  - {name: burst, duration: 1m, rate: 3x, loads: {logs: {rate: 50}}}
events:
  - {at: 1m, rebalance: orders}
  - {at: 1m, node: 1, run: 'echo $BENCH_NODE $BENCH_TOPICS | tee ran'}
";

#[test]
fn loads_run_through_their_phases_and_events_in_groups() {
    let broker = quick_broker("");
    broker.folder.write("s.yaml", SCENARIO);
    broker.folder.write("payload.txt", "needle");
    let file = broker.folder.path().join("s.yaml");
    assert!(
        broker
            .refuse(&["bench", "--scenario", file.to_str().unwrap()])
            .contains("--allow-commands")
    );
    let result = sound(start(&broker, "--scenario s.yaml -d 8 --allow-commands --junit out.xml"));
    let total = &result["parts"][0];
    let counts = |load: usize, of: &str| {
        json!([0, 1, 2].map(|at| &total["loads"][load]["phases"][at][of]["count"]))
    };
    assert_eq!(
        [counts(0, "ack"), counts(0, "end_to_end")],
        [json!([200, 1000, 600]), json!([400, 2000, 1200])]
    );
    assert_eq!(
        [counts(1, "ack"), counts(1, "end_to_end")],
        [json!([100, 500, 50]), json!([100, 500, 50])]
    );
    assert_eq!(total["loads"][1]["phases"][0]["consumed"]["records"], 0);
    assert_eq!([&total["ack"]["count"], &total["integrity"]["checked"]], [2450, 2450]);
    assert!(total["groups"]["commits"].as_u64() > Some(0), "{}", total["groups"]);
    assert!(total["groups"]["rebalances"].as_u64() >= Some(2), "{}", total["groups"]);
    let ran = broker.folder.read("ran");
    assert!(ran.starts_with("1 millstream-bench-") && ran.ends_with(" logs\n"), "{ran}");
    let case =
        "classname=\"&lt;b&gt;two&lt;/b&gt;\" name=\"load logs: phase steady: e2e.max&lt;100s\"";
    assert!(broker.folder.read("out.xml").contains(case));
    assert_eq!(broker.run(&["consume", "logs", "--format", "%p"]), [b'0'; 650]);
    let record = broker.run(&["consume", "logs", "--max", "1", "--format", "%h %v"]);
    let record = String::from_utf8_lossy(&record);
    assert!(record.contains("origin") && record.contains("needleneedle"), "{record}");
    assert_eq!(broker.run(&["groups", "list", "--json"]), b"[]\n", "its groups are deleted");
    assert!(
        !String::from_utf8_lossy(&broker.run(&["topics", "list"])).contains("millstream-bench")
    );
}

#[test]
fn a_slow_recovery_fails_and_a_failed_command_is_no_evidence() {
    let broker = quick_broker("");
    let text = format!(
        "loads: {{a: {{rate: 100, partitions: 1, producers: 1, groups: 0}}}}\nevents:\n\
         - {{at: 2s, name: freeze, recover-within: 1s, run: 'kill -STOP {0}; sleep 4; kill -CONT {0}'}}\n\
         - {{at: 1s, name: typo, run: exit 7}}\nduration: 8s",
        broker.pid()
    );
    broker.folder.write("s.yaml", &text);
    let result = judged(start(&broker, "--scenario s.yaml --allow-commands"));
    ends(&result, "failed", "event typo: the command ended with exit status: 7");
    assert!(result["failures"].to_string().contains("event freeze: "), "{}", reasons(&result));
}

#[test]
fn a_faulty_file_gets_its_line_and_the_nearest_name_before_any_connection() {
    let folder = millstream_testing::folder::Folder::temporary();
    for (rest, expected) in [
        ("    recordsize: 5", "line 4: unknown field \"recordsize\": did you mean record-size?"),
        ("    compression: zsdt", "line 4: invalid value 'zsdt' for 'compression'"),
        ("    rate: 7", "line 4"),
        ("    partition-weights: [0]", "line 2: orders: partition-weights are all 0"),
        (
            "    groups: 0\nobjectives:\n  - e2e.p99<5ms",
            "line 6: objectives: \"e2e.p99<5ms\": there are no",
        ),
        (
            "phases:\n  - duration: 5s\n    loads:\n      order: {}",
            "line 7: unknown load \"order\": did you",
        ),
        ("phases:\n  - name: x", "line 5: phases: duration is missing"),
        ("events:\n  - at: 2m\n    move: orders", "line 5: at: the scenario ends after 60 s"),
    ] {
        folder.write("s.yaml", &format!("loads:\n  orders:\n    rate: 5\n{rest}\n"));
        let mut command = millstream(&["bench", "--bootstrap", ":0", "--scenario"]);
        command.arg(folder.path().join("s.yaml"));
        let said = millstream_testing::command::failure(command);
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn two_clusters_take_turns() {
    let [first, second] = [(); 2].map(|()| Node::start());
    first.folder.write(
        "s.yaml",
        "loads: {a: {topic: t, rate: 50, partitions: 1, producers: 1, groups: 0}}",
    );
    second.run(&["topics", "create", "t", "--partitions", "1", "--set", "ack.durability=memory"]);
    let line =
        format!("--scenario s.yaml -d 1 --warm-up 0 --scale 2 --against {}", second.bootstrap());
    let result = sound(start(&first, &line));
    let meaning = |of: &Value| of["manifest"]["acknowledgement"]["a"].as_str().unwrap().to_owned();
    assert_eq!(meaning(&result), "1 copy, on disk");
    assert!(meaning(&result["against"]).starts_with("1 copy, in memory"));
    let times =
        |of: &Node| String::from_utf8(of.run(&["consume", "t", "--format", "%T\n"])).unwrap();
    let [first, second] =
        [&first, &second].map(|it| Vec::from_iter(times(it).lines().map(str::to_owned)));
    assert_eq!([first.len(), second.len()], [200, 200]);
    assert!(first[99] < second[0] && second[199] < first[100]);
}

#[test]
fn a_search_lowers_the_scale_and_finds_no_capacity_for_an_impossible_objective() {
    let broker = Node::start();
    broker
        .folder
        .write("s.yaml", "loads: {a: {rate: 2k, record-size: 10, producers: 1, groups: 0}}");
    let line = "--scenario s.yaml -d 0.5 --warm-up 0 --find-capacity --slo ack.max<1us";
    let result = judged(start(&broker, line));
    assert_ne!(result["verdict"], "passed");
    assert_eq!(result["capacity"], json!({"records_per_second": null}));
    let offered = |at: usize| result["parts"][at]["offered_per_second"].as_f64();
    assert_eq!([offered(0), offered(1)], [Some(2000.0), Some(1000.0)]);
}
