//! Several listeners: each client gets the addresses of the listener that it uses.

use std::net::SocketAddr;

use millstream::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use millstream::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse,
};
use millstream::protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicRequest,
};
use millstream::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::{Client, ask, decode};
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_topic, metadata};

use super::starting::{begun_after, refused, serve};

/// A typical file for Compose or Kubernetes, with one listener that is not advertised.
const FILE: &str = "\
listeners=INTERNAL://127.0.0.1:0,EXTERNAL://127.0.0.1:0,HIDDEN://127.0.0.1:0,\\
  CONTROLLER://127.0.0.1:9093
advertised.listeners=INTERNAL://broker:1234,EXTERNAL://localhost:0
listener.security.protocol.map=CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,\\
  HIDDEN:PLAINTEXT
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
";
const FROM_FILE: [&str; 4] = ["--config", "server.properties", "--cores", "2"];

/// The port of a listener, parsed from the startup message.
fn port(greeting: &str, listener: &str) -> u16 {
    let line = greeting.lines().find(|line| line.contains(&format!(" ({listener});"))).unwrap();
    let port = line.split("port ").nth(1).unwrap();
    port.split(' ').next().unwrap().parse().unwrap()
}

/// The broker's address according to each API that returns one.
fn told(address: SocketAddr) -> Vec<(String, i32)> {
    let mut told: Vec<(String, i32)> =
        metadata(address).brokers.into_iter().map(|(_, host, port)| (host, port)).collect();
    let frame = ask(address, 1, &DescribeClusterRequest { endpoint_type: 1, ..Default::default() });
    let response: DescribeClusterResponse<'_> = decode(&frame, 1);
    told.extend(response.brokers.iter().map(|broker| (broker.host.to_owned(), broker.port)));
    let keys = ["readers"];
    let coordinator_keys = Array::new(&keys);
    // The first request waits for the offsets topic to be created; the second does not.
    for _ in 0..2 {
        let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
        let frame = ask(address, 4, &request);
        let response: FindCoordinatorResponse<'_> = decode(&frame, 4);
        let found = response.coordinators.iter().filter(|found| found.error_code == 0);
        told.extend(found.map(|found| (found.host.to_owned(), found.port)));
    }
    let frame = ask(address, 2, &DescribeQuorumRequest::default());
    let response: DescribeQuorumResponse<'_> = decode(&frame, 2);
    for node in response.nodes.iter() {
        let listeners = node.listeners.iter();
        told.extend(listeners.map(|it| (it.host.to_owned(), i32::from(it.port))));
    }
    told
}

#[test]
fn each_client_is_told_the_address_of_its_own_listener() {
    let folder = Folder::on_disk();
    // Earlier releases did not open the controller's port, so a single node must start without it.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port_taken = taken.local_addr().unwrap().port().to_string();
    folder.write("server.properties", &FILE.replace("9093", &port_taken));
    let broker = serve(&folder, &FROM_FILE).unwrap();
    let [internal, external, hidden] = ["INTERNAL", "EXTERNAL", "HIDDEN"]
        .map(|name| SocketAddr::from(([127, 0, 0, 1], port(&broker.greeting, name))));
    assert_eq!(told(internal), vec![("broker".to_owned(), 1234); 5]);
    let bound = i32::from(external.port());
    assert_eq!(told(external), vec![("localhost".to_owned(), bound); 5], "port 0 is the bound one");
    assert_eq!(told(hidden), [], "advertised.listeners does not name it");
    let words = format!("--bootstrap localhost:{bound}");
    assert!(broker.greeting.contains(&words), "{}", broker.greeting);

    assert_eq!(create_topic(internal, "t", 1, &[]), Ok(1));
    for (address, version, leader, error) in [
        (external, 12, 1, ErrorCode::None),
        (hidden, 12, -1, ErrorCode::ListenerNotFound),
        (hidden, 5, -1, ErrorCode::LeaderNotAvailable),
    ] {
        let frame = ask(address, version, &MetadataRequest { topics: None, ..Default::default() });
        let response: MetadataResponse<'_> = decode(&frame, version);
        let topic = response.topics.iter().find(|topic| topic.name == Some("t")).unwrap();
        let partition = topic.partitions.iter().next().unwrap();
        assert_eq!((partition.leader_id, partition.error_code), (leader, error.code()));
    }
    let topics = [TopicRequest { name: "t" }];
    let topics = Array::new(&topics);
    let request = DescribeTopicPartitionsRequest { topics, ..Default::default() };
    for (address, leader) in [(internal, 1), (hidden, -1)] {
        let frame = ask(address, 0, &request);
        let response: DescribeTopicPartitionsResponse<'_> = decode(&frame, 0);
        let topic = response.topics.iter().next().unwrap();
        assert_eq!(topic.partitions.iter().next().unwrap().leader_id, leader);
    }
    let errors = broker.stop_cleanly();
    assert!(errors.contains("runs standalone, without its controller listener"), "{errors}");
}

#[test]
fn an_address_on_the_command_line_replaces_the_listeners_of_the_file() {
    let folder = Folder::on_disk();
    folder.write("server.properties", FILE);
    let arguments = [&FROM_FILE[..], &["--listen", "127.0.0.1:0"]].concat();
    let broker = serve(&folder, &arguments).unwrap();
    let port = i32::from(broker.address.port());
    assert_eq!(metadata(broker.address).brokers, [(1, "127.0.0.1".to_owned(), port)]);
    let errors = broker.stop_cleanly();
    let words = "advertised listener INTERNAL://broker:1234: accepted, no effect: \
                 the command line has other listeners";
    assert!(errors.contains(words), "{errors}");
}

#[test]
fn connections_are_limited_together_not_by_core() {
    let folder = Folder::on_disk();
    let broker = begun_after(&folder, "ulimit -n 200", &["--cores", "2"]).greeted().unwrap();
    // The budget has room for 99 clients; leave one for a closing connection.
    let mut open: Vec<Client> = (0..98).map(|_| Client::connect(broker.address)).collect();
    for client in &mut open {
        client.submit(12, &MetadataRequest::default()).unwrap();
        client.frame();
    }
    broker.stop_cleanly();
}

#[test]
fn too_few_descriptors_are_named() {
    let folder = Folder::on_disk();
    let ended = begun_after(&folder, "ulimit -n 12", &["--cores", "8"]).greeted();
    let errors = ended.err().unwrap().errors;
    assert!(errors.contains("too many open files: `ulimit -n` is 12"), "{errors}");
    assert!(errors.contains("LimitNOFILE="), "{errors}");
}

#[test]
fn a_host_that_is_not_here_is_refused() {
    let folder = Folder::on_disk();
    // This address is reserved for documentation, so no machine has it.
    let errors = refused(&folder, &["--listen", "192.0.2.1:9092"]);
    assert!(errors.contains("the address is not this machine's"), "{errors}");
}
