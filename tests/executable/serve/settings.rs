//! Users' existing `server.properties` files: values that are read from elsewhere, and security
//! settings that are refused because they would not protect anything.

use millstream_testing::broker::Broker;
use millstream_testing::command::finish;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::requests::{create_topic, metadata, setting};
use millstream_testing::waiting::eventually;

use super::administration::{produce, set};
use super::starting::{begun, refused, serve, started};
use super::{BROKER, TOPIC};

const FILE: [&str; 2] = ["--config", "server.properties"];

#[test]
fn a_new_cluster_has_disk_quorums_unless_its_settings_say_otherwise() {
    let member = ["--controller-listen", "127.0.0.1:0"];
    let described = |node: &Node| setting(node.address, TOPIC, "t", "ack.durability");
    let (mut grown, founded) = (Node::start(), Node::start_with(&member));
    for node in [&grown, &founded] {
        node.run(&["topics", "create", "t"]);
    }
    assert_eq!(described(&founded), ("quorum".to_owned(), 5));
    assert_eq!(described(&grown), ("disk".to_owned(), 5));
    grown.restart_with(&member);
    assert_eq!(described(&grown), ("quorum".to_owned(), 5));
    grown.restart_with(&[&member[..], &["--set", "ack.durability=disk"]].concat());
    assert_eq!(described(&grown), ("disk".to_owned(), 4));
}

#[test]
fn values_come_from_the_environment_and_from_files() {
    let folder = Folder::on_disk();
    let path = folder.path().display();
    folder.write("secrets.properties", "password=geheim\n");
    folder.write("numbers/partitions", "3\n");
    folder.write(
        "server.properties",
        &format!(
            "config.providers=env,file,dir\n\
             config.providers.env.class=\
             org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
             config.providers.file.class=\
             org.apache.kafka.common.config.provider.FileConfigProvider\n\
             config.providers.dir.class=\
             org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
             log.dirs=${{env:DATA}}/kafka\n\
             num.partitions=${{dir:{path}/numbers:partitions}}\n\
             ssl.keystore.password=${{file:{path}/secrets.properties:password}}\n"
        ),
    );
    let volume = folder.path().join("volume");
    let broker = begun(&folder, &FILE, &[("DATA", volume.to_str().unwrap())]).greeted().unwrap();
    assert!(folder.has("volume/kafka/meta.properties"));
    let address = broker.address;
    assert_eq!(setting(address, BROKER, "1", "num.partitions").0, "3");
    assert_eq!(setting(address, BROKER, "1", "ssl.keystore.password").0, "");
    let greeting = broker.greeting.clone();
    let told = greeting + &broker.stop_cleanly();
    assert!(!told.contains("geheim"), "{told}");
    let errors = refused(&folder, &FILE);
    assert!(
        errors.contains("${env:DATA} has no value: the environment variable is not set"),
        "{errors}"
    );
    assert!(!folder.has("${env:DATA}"), "nothing is written beside the volume");
}

#[test]
fn an_authorizer_is_not_passed_over() {
    let folder = Folder::on_disk();
    folder.write(
        "server.properties",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         allow.everyone.if.no.acl.found=false\nsuper.users=User:admin\n",
    );
    let broker = started(&folder, &FILE);
    assert_eq!(create_topic(broker.address, "t", 1, &[]).unwrap_err().0, 29);
    broker.stop_cleanly();
}

#[test]
fn one_replica_is_not_taken_for_two() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let address = broker.address;
    assert!(create_topic(address, "t", 1, &[]).is_ok());
    for (replicas, code) in [("2", 19), ("1", 0)] {
        set(address, (TOPIC, "t"), "min.insync.replicas", replicas);
        assert_eq!(produce(address, "t", 1, 10), [code], "min.insync.replicas={replicas}");
    }
    broker.stop_cleanly();
}

#[test]
fn a_new_node_with_settings_for_a_cluster_does_not_serve_alone() {
    let folder = Folder::on_disk();
    started(&folder, &["--data", "standalone"]).stop_cleanly();
    started(&folder, &["--data", "one-node", "--cluster"]).stop_cleanly();
    let listeners = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    for (line, words) in [
        ("controller.quorum.bootstrap.server=a:1,b:1", "looks like controller.quorum.bootstrap."),
        ("process.roles=broker,controller", "no controller is named"),
        ("zookeeper.connect=a:2181,b:2181", "do not find each other through ZooKeeper"),
    ] {
        folder.write("server.properties", line);
        let errors = refused(&folder, &[&FILE[..], &["--set", listeners]].concat());
        assert!(errors.contains(words) && errors.contains("with --cluster"), "{errors}");
        assert!(!folder.has("millstream-data"));
        started(&folder, &[&FILE[..], &["--data", "standalone"]].concat()).stop_cleanly();
    }
    folder.write("server.properties", "process.roles=broker,controller");
    started(&folder, &[&FILE[..], &["--data", "one-node", "--set", listeners]].concat())
        .stop_cleanly();
    started(&folder, &[&FILE[..], &["--cluster"]].concat()).stop_cleanly();
}

#[test]
fn a_second_node_does_not_serve_alone_when_its_controller_port_is_taken() {
    let folder = Folder::on_disk();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{address}");
    let quorum = format!("controller.quorum.bootstrap.servers={address}");
    let errors = refused(&folder, &["--node-id", "2", "--set", &listeners, "--set", &quorum]);
    assert!(errors.contains("another process listens there"), "{errors}");
}

/// The options that the shipped unit gives to `serve`, with its directory inside the test's folder.
fn unit_options() -> Vec<&'static str> {
    let unit = include_str!("../../../packaging/millstream.service");
    let line = unit.split("serve \"$@\" ").nth(1).unwrap().split('\'').next().unwrap();
    let own = |word| if word == "log.dirs=/var/lib/millstream" { "log.dirs=state" } else { word };
    FILE.into_iter().chain(line.split(' ').map(own)).collect()
}

#[test]
fn the_service_obeys_the_file_unless_its_own_directory_has_data() {
    let folder = Folder::on_disk();
    let run = |lines: &str| {
        folder.write("server.properties", &format!("log.format=text\n{lines}"));
        started(&folder, &unit_options()).stop_cleanly()
    };
    assert_eq!(run("log.dirs=big"), "");
    assert!(folder.has("big/meta.properties") && !folder.has("state"));
    assert_eq!(run(""), "");
    assert!(folder.has("state/meta.properties"));
    let errors = run("log.dir=other");
    assert!(errors.contains("log.dirs=other is not used, since state has"), "{errors}");
    assert!(!folder.has("other"));
    run("log.dirs=./state/,second");
    assert!(folder.has("second/meta.properties"));
    let errors = started(&folder, &[&FILE[..], &["--data", "big"]].concat()).stop_cleanly();
    assert!(errors.contains("2: log.dirs=./state/,second: not used: the command line"), "{errors}");
}

/// The options of the command that the startup message recommends for adding a node.
fn recommended(node: &Broker, id: &str) -> Vec<String> {
    let command = node.greeting.split("add a node with `millstream serve ").nth(1).unwrap();
    let words = command.split('`').next().unwrap().split(' ');
    words.map(|word| if word == "N" { id } else { word }.to_owned()).collect()
}

#[test]
fn the_recommended_join_gives_a_node_the_listeners_of_its_cluster() {
    let folder = Folder::on_disk();
    folder.write(
        "server.properties",
        "listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0,QUORUM://127.0.0.1:0\n\
         listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT\n\
         inter.broker.listener.name=INSIDE\ncontroller.listener.names=QUORUM\n",
    );
    let first = serve(&folder, &[&FILE[..], &["--cluster", "--cores", "1"]].concat()).unwrap();
    let options = recommended(&first, "2");
    let second = started(&folder, &options.iter().map(String::as_str).collect::<Vec<_>>());
    // One of these addresses belongs to INSIDE, and the other to OUTSIDE.
    for node in [&first, &second] {
        eventually(|| metadata(node.address).brokers, |brokers| brokers.len() >= 2);
    }
    assert!(second.greeting.contains("--set inter.broker.listener.name=INSIDE"));
}

#[test]
fn a_node_takes_its_id_from_its_directory() {
    let folder = Folder::on_disk();
    let free = free_address().to_string();
    for id in ["1", "7"] {
        let node = ["--data", id, "--controller-listen", &free];
        started(&folder, &[&node[..], &["--cluster", "--node-id", id]].concat()).stop_cleanly();
        let again = started(&folder, &[&node[..], &["--join", &free]].concat());
        assert!(again.greeting.contains(&format!(", node {id}, ")), "{}", again.greeting);
        again.stop_cleanly();
    }
    let errors = refused(&folder, &["--join", &free]);
    assert!(errors.contains("--join needs --node-id N"), "{errors}");
}

#[test]
fn the_command_line_takes_units() {
    let folder = Folder::on_disk();
    let set = ["--set", "log.retention.ms=7d", "--set", "socket.request.max.bytes=200MiB"];
    let broker = started(&folder, &set);
    assert_eq!(setting(broker.address, BROKER, "1", "log.retention.ms").0, "604800000");
    assert_eq!(setting(broker.address, BROKER, "1", "socket.request.max.bytes").0, "209715200");
    broker.stop_cleanly();
    let errors = refused(&folder, &["--set", "log.retention.ms=7MiB"]);
    assert!(errors.contains("--set log.retention.ms=7MiB: "), "{errors}");
}

#[test]
fn the_log_level_changes_without_a_restart() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", "log.level=error"]);
    let address = broker.address;
    let levels = ["info", "warn", "debug"];
    for level in levels {
        set(address, (BROKER, ""), "log.level", level);
        assert_eq!(setting(address, BROKER, "1", "log.level").0, level);
    }
    // The change itself is logged as `info`, at the new level.
    let log = broker.stop_cleanly();
    assert_eq!(
        levels.map(|it| log.contains(&format!("to=\"{it}\""))),
        [true, false, true],
        "{log}"
    );
    let errors = refused(&folder, &["--set", "maintenance.enable=true"]);
    assert!(errors.contains("cluster maintenance NODE on"), "{errors}");
}

#[test]
fn the_brokers_limit_of_a_decompressed_record_holds_unless_the_topic_has_its_own() {
    let node = Node::start_with(&["--set", "max.decompressed.message.bytes=1000"]);
    node.run(&["topics", "create", "own", "--set", "max.decompressed.message.bytes=600000"]);
    node.run(&["topics", "create", "t"]);
    // A worker thread validates the largest one.
    for (topic, bytes, fits) in
        [("t", 900, true), ("t", 1000, false), ("t", 500_000, false), ("own", 500_000, true)]
    {
        let command = node.command(&["produce", topic, "--compression", "zstd"]);
        let output = finish(command, ("a".repeat(bytes) + "\n").as_bytes());
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), fits, "{errors}");
        assert_eq!(errors.contains("max.decompressed.message.bytes"), !fits, "{errors}");
    }
}

#[test]
fn a_start_names_the_memory_that_it_lacks() {
    let errors = refused(&Folder::temporary(), &["--set", "memory.bytes=1048576GiB"]);
    assert!(errors.contains("give it 1073741856 MiB or more, or lower memory.bytes"), "{errors}");
}
