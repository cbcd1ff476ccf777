//! A client cannot keep its changes out of the audit log.

use millstream::audit::AuditEvent;
use millstream::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millstream::protocol::messages::delete_topics::DeleteTopicsRequest;
use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use millstream::protocol::{Array, Writer, write_request};

use super::node::{Node, create_topic};
use super::world::{TOPIC, config, frame, produce};

const AUDITED: &[&str] = &["audit.log.file=audit"];

fn with_a_record(mut node: Node) -> Node {
    for request in [create_topic(TOPIC, 1), produce()] {
        let client = node.client(&request);
        node.pass_until(5000, |node| !node.responses(client).is_empty());
    }
    assert_eq!(changes(&mut node), ["created topic one"]);
    node
}

/// Lets the disk work, and takes the descriptions of the changes.
fn changes(node: &mut Node) -> Vec<String> {
    node.is_disk_stalled = false;
    node.answer_stalled();
    node.pass(1500);
    let description = |event| match event {
        AuditEvent::Change { description, .. } => description,
        other => panic!("{other:?}"),
    };
    node.audited.drain(..).map(description).collect()
}

fn delete_records(offset: i64) -> Vec<u8> {
    let partitions = [DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = [DeleteRecordsTopic { name: TOPIC, partitions: Array::new(&partitions) }];
    frame(2, &DeleteRecordsRequest { topics: Array::new(&topics), timeout_ms: 0 })
}

/// Deletes the topic, after `padding` topics that do not exist.
fn delete_topic(padding: usize) -> Vec<u8> {
    let names = Vec::from_iter((0..padding).map(|it| it.to_string()));
    let names = Vec::from_iter(names.iter().map(String::as_str).chain([TOPIC]));
    frame(5, &DeleteTopicsRequest { topic_names: Array::new(&names), ..Default::default() })
}

fn send_and_leave(node: &mut Node, request: &[u8]) {
    node.is_disk_stalled = true;
    let client = node.client(request);
    node.pass(100);
    assert!(node.responses(client).is_empty());
    node.disconnect(client);
}

#[test]
fn a_change_is_recorded_although_its_client_has_left() {
    let mut node = with_a_record(Node::start(config(AUDITED)));
    node.ask(&delete_records(2));
    send_and_leave(&mut node, &delete_records(-1));
    assert_eq!(changes(&mut node), ["deleted the records of one-0 before offset 1"]);
    send_and_leave(&mut node, &delete_topic(0));
    assert_eq!(changes(&mut node), ["deleted topic one"]);
}

#[test]
fn a_change_is_recorded_although_its_request_is_padded() {
    let mut node = with_a_record(Node::start(config(AUDITED)));
    let names = Vec::from_iter((0..20_000).map(|it| format!("a.{it}")));
    let padding =
        names.iter().map(|name| AlterableConfig { name, config_operation: 1, value: None });
    let retention =
        AlterableConfig { name: "retention.ms", config_operation: 0, value: Some("-1") };
    let configs = Vec::from_iter(padding.chain([retention]));
    let configs = Array::new(&configs);
    let resources = [AlterConfigsResource { resource_type: 2, resource_name: TOPIC, configs }];
    let resources = Array::new(&resources);
    node.client(&frame(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }));
    assert_eq!(changes(&mut node)[0], "altered the settings of the topic one: retention.ms=-1");
    node.client(&delete_topic(20_000));
    assert_eq!(changes(&mut node), ["deleted topic one"]);
}

#[test]
fn a_deletion_is_recorded_although_its_request_has_timed_out() {
    let mut node = with_a_record(Node::member_with(AUDITED));
    node.is_disk_stalled = true;
    let client = node.client(&delete_records(1));
    node.pass_until(100, |node| !node.responses(client).is_empty());
    assert_eq!(
        changes(&mut node),
        ["unconfirmed (REQUEST_TIMED_OUT): deleted the records of one-0 before offset 1"]
    );
}

#[test]
fn markers_are_recorded_unless_a_broker_sends_them() {
    let mut node = with_a_record(Node::member_with(AUDITED));
    for (producer_id, client_id) in
        (1..).zip(["tool", "millstream-node", "broker-2-txn-marker-sender"])
    {
        let topics = [WritableTxnMarkerTopic { name: TOPIC, partition_indexes: Array::new(&[0]) }];
        let markers =
            [WritableTxnMarker { producer_id, topics: Array::new(&topics), ..Default::default() }];
        let (request, mut writer) =
            (WriteTxnMarkersRequest { markers: Array::new(&markers) }, Writer::new());
        write_request(&mut writer, 1, Some(client_id), 1, &request).unwrap();
        assert_eq!(node.ask(writer.bytes()).len(), 1);
    }
    assert_eq!(changes(&mut node), ["aborted the transaction of producer 1 in one-0"]);
}
