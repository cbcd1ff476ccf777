//! The settings of mirrors: the permissions of each API, secrets, and restores.

use std::process::Command;

use millstream::protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig,
};
use millstream::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use millstream::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millstream::protocol::messages::incremental_alter_configs::{
    self as incremental, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::{Client, ask};
use millstream_testing::command::{finish, millstream};
use millstream_testing::folder::{Folder, content};
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::requests::{create_new_topic, metadata, setting};
use millstream_testing::waiting::eventually;

use super::{attempt, await_text, run};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// A plaintext source ignores it.
const SECRET: &str = "mirror.m.sasl.password=hunter2";

/// A source whose topic `t` has one record.
fn source() -> Node {
    let source = Node::start();
    run(&source, "topics create t --partitions 1");
    source.produce(&["t"], b"first\n");
    source
}

/// Creates the mirror `m` by its settings, and waits for the record of `t`.
fn mirror(source: &Node, target: &Node) {
    let (address, id) = (source.bootstrap(), metadata(source.address).cluster_id);
    let keys = format!("mirror.m.bootstrap.servers={address} mirror.m.source.cluster.id={id}");
    run(
        target,
        &format!("configs set --all-brokers {keys} mirror.m.topics.interval.ms=100 {SECRET}"),
    );
    await_text(target, "consume t", "first\n");
}

#[track_caller]
fn refuses(node: &Node, line: &str, words: &str) {
    let (code, output) = attempt(node, line);
    assert!(code == 1 && output.contains(words) && !output.contains("hunter2"), "{output}");
}

/// Sends AlterConfigs, and returns its error code.
fn replace(
    node: &Node,
    resource_type: i8,
    resource_name: &str,
    all: &[(&str, Option<&str>)],
) -> i16 {
    let configs = Vec::from_iter(all.iter().map(|&(name, value)| AlterableConfig { name, value }));
    let resources =
        [AlterConfigsResource { resource_type, resource_name, configs: Array::new(&configs) }];
    let request = AlterConfigsRequest { resources: Array::new(&resources), validate_only: false };
    Client::connect(node.address)
        .ask(2, &request, |it| it.responses.iter().next().unwrap().error_code)
}

/// Sends IncrementalAlterConfigs, and returns its error code.
fn set(node: &Node, resource_type: i8, resource_name: &str, all: &[(&str, &str)]) -> i16 {
    let configs = all.iter().map(|&(name, value)| incremental::AlterableConfig {
        name,
        config_operation: 0,
        value: Some(value),
    });
    let configs = Vec::from_iter(configs);
    let resources = [incremental::AlterConfigsResource {
        resource_type,
        resource_name,
        configs: Array::new(&configs),
    }];
    let request =
        IncrementalAlterConfigsRequest { resources: Array::new(&resources), validate_only: false };
    Client::connect(node.address)
        .ask(1, &request, |it| it.responses.iter().next().unwrap().error_code)
}

fn output_of(command: Command) -> String {
    let output = finish(command, b"");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// The ways by which clients and tools meet a mirror's settings.
fn check_apis(options: &[&str]) {
    let (source, mut target) = (source(), Node::start_with(options));
    mirror(&source, &target);
    let in_sync = ("min.insync.replicas", Some("1"));
    assert_eq!(replace(&target, BROKER, "", &[in_sync, ("mirror.m.sasl.password", None)]), 0);
    assert_eq!(replace(&target, TOPIC, "t", &[("mirror.name", Some("m"))]), 0);
    let switched = [("mirror.state", Some("switched"))];
    assert_eq!(replace(&target, TOPIC, "t", &switched), ErrorCode::InvalidConfig.code());
    assert_eq!(setting(target.address, TOPIC, "t", "mirror.state").0, "copying");
    let moved = format!("configs set --all-brokers mirror.m.bootstrap.servers={}", free_address());
    refuses(&target, &moved, "needs the secrets again");
    let bundle = format!("mirror.m.ssl.truststore.certificates={}", "A".repeat(40_000));
    refuses(&target, &format!("configs set --all-brokers {bundle}"), "at most 32767");
    let topics = [CreatePartitionsTopic { name: "t", count: 2, assignments: None }];
    let growth = CreatePartitionsRequest {
        topics: Array::new(&topics),
        timeout_ms: 30_000,
        validate_only: false,
    };
    let code = Client::connect(target.address)
        .ask(3, &growth, |it| it.results.iter().next().unwrap().error_code);
    assert_eq!(code, ErrorCode::PolicyViolation.code());

    let like = |state| {
        create_new_topic(target.address, "a_b", 1, &[("mirror.name", "m"), ("mirror.state", state)])
    };
    assert!(like("copying").unwrap_err().contains("only a mirror creates"));
    like("switched").unwrap();
    assert!(!run(&target, "configs describe --topic a_b").contains("mirror."));
    run(&source, "topics create a.b --partitions 1");
    await_text(&target, "mirror status m", "collides");

    let id = |node: &Node| metadata(node.address).topics.get("t").map(|it| it.0);
    let old = id(&target);
    run(&target, "configs set --topic t mirror.recopy=true");
    eventually(|| id(&target), |it| it.is_some() && *it != old);
    await_text(&target, "consume t", "first\n");
    run(&target, "configs set --topic t mirror.state=switching");
    target.restart();
    await_text(&target, "configs describe --topic t", "switched");
    target.produce(&["t"], b"second\n");
    assert_eq!(run(&target, "consume t"), "first\nsecond\n");
}

#[test]
fn a_standalone_broker_checks_each_api() {
    check_apis(&["--cores", "2"]);
}

#[test]
fn a_controller_checks_each_api() {
    let controller = free_address().to_string();
    check_apis(&["--cluster", "--controller-listen", &controller]);
}

#[test]
fn changes_need_alter_on_the_cluster_and_show_no_secret() {
    let folder = Folder::temporary();
    let audit = format!("--set=audit.log.file={}/audit.log", folder.path().display());
    let authorizer =
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let options = [authorizer, "--set=allow.everyone.if.no.acl.found=true", &audit];
    let (source, mut target) = (source(), Node::start_with(&options));
    mirror(&source, &target);
    let resources = ["", "1"].map(|resource_name| DescribeConfigsResource {
        resource_type: BROKER,
        resource_name,
        configuration_keys: None,
    });
    let request = DescribeConfigsRequest {
        resources: Array::new(&resources),
        include_synonyms: true,
        include_documentation: true,
    };
    let described = String::from_utf8_lossy(&ask(target.address, 4, &request)).into_owned();
    let bundle = format!("{}/bundle.tar.gz", folder.path().display());
    run(&target, &format!("cluster bundle --output {bundle} --admin {}", target.admin_address()));
    let mut unpack = Command::new("gzip");
    unpack.args(["-dc", &bundle]);
    let audited = eventually(|| folder.read("audit.log"), |it| it.contains("sasl.password"));
    for text in [described, output_of(unpack), audited] {
        assert!(text.contains("mirror.m.sasl.password") && text.contains(&source.bootstrap()));
        assert!(!text.contains("hunter2"));
    }

    let acl = |rule| run(&target, &format!("acls create --principal ANONYMOUS {rule}"));
    let (pause, other) = (("mirror.state", "paused"), ("segment.jitter.ms", "1"));
    let pauses = || {
        [
            set(&target, TOPIC, "t", &[pause]),
            set(&target, BROKER, "", &[("mirror.m.state", "paused")]),
        ]
    };
    acl("--operation alter --cluster --topic t");
    assert_eq!(pauses(), [0, 0]);
    assert_eq!(
        set(&target, TOPIC, "t", &[pause, other]),
        ErrorCode::TopicAuthorizationFailed.code()
    );
    acl("--operation all --cluster --topic t");
    acl("--deny --operation alter --cluster");
    assert_eq!(pauses(), [ErrorCode::ClusterAuthorizationFailed.code(); 2]);
    assert_eq!(set(&target, TOPIC, "t", &[other]), 0);

    assert!(!target.last_words().contains("hunter2"));
    target.kill();
    let inspected = output_of(millstream(&["inspect", target.data().to_str().unwrap(), "--json"]));
    assert!(inspected.contains("\"topics\":1") && !inspected.contains("hunter2"), "{inspected}");
}

#[test]
fn cluster_action_lists_offsets_only_while_a_mirror_exists() {
    let target = Node::start_with(&[
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=allow.everyone.if.no.acl.found=true",
    ]);
    let partitions = [ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = [ListOffsetsTopic { name: "own", partitions: Array::new(&partitions) }];
    let request =
        ListOffsetsRequest { replica_id: -1, topics: Array::new(&topics), ..Default::default() };
    let code = || {
        Client::connect(target.address).ask(1, &request, |answer| {
            answer.topics.iter().flat_map(|it| it.partitions).next().unwrap().error_code
        })
    };
    let acl = |rule| run(&target, &format!("acls create --principal ANONYMOUS {rule}"));
    target.produce(&["own"], b"1\n");
    acl("--operation all --cluster");
    acl("--deny --operation all --topic own");
    assert_eq!(code(), ErrorCode::TopicAuthorizationFailed.code());
    mirror(&source(), &target);
    assert_eq!(code(), 0);
    acl("--deny --operation cluster-action --cluster");
    assert_eq!(code(), ErrorCode::TopicAuthorizationFailed.code());
}

#[test]
fn a_restored_mirror_is_paused_and_continues_at_the_same_offsets() {
    let (bucket, folder, source) = (Folder::in_memory(), Folder::temporary(), source());
    let url = format!("--set=remote.log.storage.url=file://{}", bucket.path().display());
    let options = [
        &url,
        "--set=remote.log.storage.system.enable=true",
        "--set=remote.log.manager.task.interval.ms=50",
        "--set=remote.log.upload.interval.max.ms=100",
    ];
    run(&source, "topics create _schemas --partitions 1 --set cleanup.policy=compact");
    source.produce(&["_schemas", "--key-separator", "|"], b"key|schema\n");
    let mut lost = Node::start_with(&options);
    mirror(&source, &lost);
    run(&lost, "configs set --topic t remote.storage.enable=true");
    let restore = |option| {
        let mut command = millstream(&["restore", option, "--data"]);
        command.arg(folder.path().join("data")).args(options);
        output_of(command)
    };
    let plan = || serde_json::from_str::<serde_json::Value>(&restore("--json")).unwrap_or_default();
    eventually(plan, |it| it["schemas"]["records"] == 1 && it["partitions"][1]["end_offset"] == 1);
    lost.kill();
    assert!(
        content(bucket.path())
            .iter()
            .all(|(_, it)| !String::from_utf8_lossy(it).contains("hunter2"))
    );
    let report = restore("--execute");
    assert!(report.contains("mirror resume m --source-config"), "{report}");

    let target = Node::start_in(folder, &options);
    source.produce(&["t"], b"second\n");
    assert_eq!(setting(target.address, BROKER, "", "mirror.m.state").0, "paused");
    assert_eq!(setting(target.address, TOPIC, "_schemas", "mirror.state").0, "copying");
    assert!(run(&target, "consume _schemas").starts_with("schema\n"));
    assert_eq!(run(&target, "consume t"), "first\n");
    let resume = "configs set --all-brokers mirror.m.state=copying";
    refuses(&target, resume, "restored without sasl.password");
    run(&target, &format!("{resume} {SECRET}"));
    await_text(&target, "consume t --format %o:%v,", "0:first,1:second,");
    eventually(|| attempt(&target, "consume _schemas").1, |it| it == "schema\n");
}
