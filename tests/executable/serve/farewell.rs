//! A stopping broker waits for the clients that commit offsets in transactions.

use std::time::{Duration, Instant};

use millstream_testing::node::Node;
use millstream_testing::ports::free_address;

use crate::transactional::{OK, WireProducer};

const SMALL: &str = "--cores 2 --set offsets.topic.num.partitions=1 \
                     --set transaction.state.log.num.partitions=1 \
                     --set controller.quorum.election.timeout.ms=200";

#[test]
fn a_stopping_coordinator_outlasts_the_time_between_two_commits() {
    let start = |line: String| Node::start_with(&line.split_whitespace().collect::<Vec<_>>());
    let controller = free_address();
    let mut first = start(format!("{SMALL} --cluster --controller-listen {controller}"));
    first.run(&["topics", "create", "t"]);
    let producer = WireProducer::started(first.address, "job", "t");
    assert_eq!(producer.commit_offset(5, 1), OK);
    let _other =
        start(format!("{SMALL} --node-id 2 --join {controller} --set process.roles=broker"));
    // The first commit may be long ago on a slow machine. The first node still leads both topics.
    assert_eq!(producer.commit_offset(5, 2), OK);
    let begun = Instant::now();
    first.stop();
    assert!(begun.elapsed() > Duration::from_secs(4), "{:?}", begun.elapsed());
}
