//! A restore from a backup of before a mirror's switch, which has skipped the source's producer ids.

use std::fs;

use millstream::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use millstream::record::{BatchBuilder, BatchOptions, NewRecord, Producer};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream_testing::client::{Client, ask, decode};
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

use super::{Restore, assert_refuses_writes, uploaded};
use crate::mirror::{await_text, create_mirror, run};

fn new_producer_id(node: &Node) -> i64 {
    let request = InitProducerIdRequest {
        transaction_timeout_ms: 1000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let frame = ask(node.address, 4, &request);
    let response: InitProducerIdResponse = decode(&frame, 4);
    assert_eq!(response.error_code, 0);
    response.producer_id
}

/// A broker whose topic `copied` has a record of the producer with this id.
fn source_with(id: i64) -> Node {
    let source = Node::start_with(&[]);
    let (id, epoch) = (ProducerId::new(id), ProducerEpoch::new(0));
    let producer = Producer { id, epoch, base_sequence: 0 };
    let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
    let (timestamp, value, mut batch) = (Timestamp::new(-1), Some(&b"first"[..]), Vec::new());
    builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
    builder.finish(&mut batch).unwrap();
    let mut client = Client::connect(source.address);
    client.ensure_topic("copied", 1, &[]).unwrap();
    assert_eq!(client.produce("copied", Some(&batch)).code, 0);
    source
}

/// Switches the mirror, and returns the first id that is handed out after that.
fn fail_over(node: &Node) -> i64 {
    await_text(node, "consume copied", "first");
    run(node, "mirror failover m --execute");
    new_producer_id(node)
}

#[test]
fn a_switch_after_the_last_backup_passes_no_fence_and_meets_no_restored_id() {
    // The first is the id with which a source begins that was restored once.
    for copied in [1 << 31, 1 << 33] {
        let (mut it, source) = (uploaded(1024), source_with(copied));
        create_mirror(&source, &it.node, "");
        let restore = Restore::of(&it);
        eventually(|| restore.report(&[]), |plan| plan["partitions"][0]["topic"] == "copied");
        let backups =
            || it.objects("").into_iter().filter(|it| it.parent().unwrap().ends_with("cluster"));
        let earlier = Vec::from_iter(backups());
        let lost_id = fail_over(&it.node);
        assert!(lost_id > copied);
        it.node.stop();
        for path in it.objects("") {
            if path.parent().unwrap().ends_with("cluster") && !earlier.contains(&path) {
                fs::remove_file(path).unwrap();
            }
        }

        let restored = restore.execute(&[]).1;
        let first_id = new_producer_id(&restored);
        run(&restored, "mirror resume m");
        for id in [first_id, fail_over(&restored)] {
            assert!(id.abs_diff(lost_id) > 1_000_000, "{id} and {lost_id}");
        }
        // The restored cluster's own jump does not fence it.
        restored.produce(&["t"], b"restored\n");
        drop(restored);

        // The object `owner` would keep the lost broker out too.
        fs::remove_file(it.objects("owner").remove(0)).unwrap();
        it.node.restart();
        assert_refuses_writes(&it.node);
    }
}
