//! Dead letters of a real broker: across a kill, under each rule for their topic, and to a leader on
//! another broker.

use millstream::protocol::Array;
use millstream::protocol::messages::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use millstream::protocol::messages::share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest};
use millstream::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use millstream::types::Uuid;
use millstream_testing::client::Client;
use millstream_testing::command::finish;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::requests::metadata;
use millstream_testing::waiting::eventually;

const SMALL: &str = "--cores 2 --set offsets.topic.num.partitions=1 \
                     --set share.coordinator.state.topic.num.partitions=1";
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const REJECTED: &str = "1,__dlq.errors.message=Offset rejected by client.";
const EXHAUSTED: &str = "2,__dlq.errors.message=Offset delivery count exceeded the threshold.";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn run(node: &Node, line: &str) -> String {
    String::from_utf8(node.run(&words(line))).unwrap()
}

fn metric(node: &Node, name: &str) -> f64 {
    node.metrics()[&format!("millstream_{name}_total")]
}

/// A share session of the group `g` for the one partition of `jobs`.
struct Worker {
    client: Client,
    topic_id: Uuid,
    epoch: i32,
}

impl Worker {
    fn new(node: &Node) -> Self {
        let topic_id = metadata(node.address).topics["jobs"].0;
        Self { client: Client::connect(node.address), topic_id, epoch: 0 }
    }

    fn join(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: "g",
            member_id: MEMBER,
            subscribed_topic_names: Some(Array::new(&["jobs"])),
            ..Default::default()
        };
        eventually(
            || self.client.ask(1, &request, |response| response.error_code),
            |code| *code == 0,
        );
    }

    /// Returns the first offset that it acquires.
    fn fetch(&mut self) -> Option<i64> {
        let partitions = [FetchPartition::default()];
        let topics = [FetchTopic { topic_id: self.topic_id, partitions: Array::new(&partitions) }];
        let request = ShareFetchRequest {
            group_id: Some("g"),
            member_id: Some(MEMBER),
            share_session_epoch: self.epoch,
            max_wait_ms: 20,
            min_bytes: 1,
            max_records: 10,
            batch_size: 10,
            topics: Array::new(&topics),
            ..Default::default()
        };
        self.epoch += 1;
        self.client.ask(1, &request, |response| {
            assert_eq!(response.error_code, 0);
            let partitions = response.responses.iter().flat_map(|topic| topic.partitions);
            partitions.flat_map(|it| it.acquired_records).map(|it| it.first_offset).next()
        })
    }

    /// Acquires the record at `offset`, which must be the next one, and acknowledges it.
    fn settle(&mut self, offset: i64, kind: i8) {
        assert_eq!(eventually(|| self.fetch(), Option::is_some), Some(offset));
        let kinds = [kind];
        let batches = [AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: Array::new(&kinds),
        }];
        let partitions = [AcknowledgePartition {
            partition_index: 0,
            acknowledgement_batches: Array::new(&batches),
        }];
        let topics =
            [AcknowledgeTopic { topic_id: self.topic_id, partitions: Array::new(&partitions) }];
        let request = ShareAcknowledgeRequest {
            group_id: Some("g"),
            member_id: Some(MEMBER),
            share_session_epoch: self.epoch,
            topics: Array::new(&topics),
            ..Default::default()
        };
        self.epoch += 1;
        let codes: Vec<i16> = self.client.ask(1, &request, |response| {
            response.responses.iter().flat_map(|it| it.partitions).map(|it| it.error_code).collect()
        });
        assert_eq!(codes, [0]);
    }

    fn produce_and_settle(&mut self, node: &Node, offset: i64, kind: i8) {
        let line = format!("k{offset},v{offset}\n");
        node.produce(&words("jobs --key-separator , --compression zstd"), line.as_bytes());
        self.settle(offset, kind);
    }
}

fn letter(offset: i64, count_and_message: &str) -> String {
    format!(
        "k{offset}:v{offset}:__dlq.errors.topic=jobs,__dlq.errors.partition=0,\
         __dlq.errors.offset={offset},__dlq.errors.group=g,\
         __dlq.errors.delivery.count={count_and_message}\n"
    )
}

fn letters(node: &Node, topic: &str) -> String {
    run(node, &format!("consume {topic} --format %k:%v:%h\\n"))
}

#[test]
fn dead_letters_survive_a_kill_follow_the_rules_and_reach_other_brokers() {
    let mut node = Node::start_with(&words(SMALL));
    run(&node, "topics create jobs --partitions 1");
    run(&node, "topics create dlq.a --partitions 1 --set errors.deadletterqueue.group.enable=true");
    run(
        &node,
        "configs set --group g share.auto.offset.reset=earliest share.delivery.count.limit=2",
    );
    // This creates the topic of the group coordinator.
    run(&node, "consume jobs --group other");
    let mut worker = Worker::new(&node);
    worker.join();
    worker.produce_and_settle(&node, 0, REJECT);
    let named = "configs set --group g errors.deadletterqueue.topic.name=dlq.a \
                 errors.deadletterqueue.copy.record.enable=true";
    assert!(node.refuse(&words(named)).contains("needs share.version=2"));
    run(&node, "cluster set-feature share.version=2");
    run(&node, named);
    survive_a_kill(&mut node, worker);
    follow_the_rules(&node);
    keep_copies_from_other_readers(&mut node);
    reach_another_broker(&mut node);
}

fn survive_a_kill(node: &mut Node, mut worker: Worker) {
    run(node, "configs set --topic dlq.a min.insync.replicas=2");
    worker.produce_and_settle(node, 1, REJECT);
    worker.produce_and_settle(node, 2, RELEASE);
    worker.settle(2, RELEASE);
    eventually(|| metric(node, "dead_letter_failures"), |it| *it > 1.0);
    node.restart();
    run(node, "configs set --topic dlq.a min.insync.replicas=1");
    assert_eq!(letters(node, "dlq.a"), "");
    let mut worker = Worker::new(node);
    let written = || {
        assert_eq!(worker.fetch(), None);
        metric(node, "dead_letters")
    };
    eventually(written, |count| *count == 2.0);
    assert_eq!(letters(node, "dlq.a"), letter(1, REJECTED) + &letter(2, EXHAUSTED));
}

fn follow_the_rules(node: &Node) {
    let mut worker = Worker::new(node);
    run(node, "topics create dlq.closed");
    run(node, "topics create unprefixed --set errors.deadletterqueue.group.enable=true");
    for (offset, topic) in (3..).zip(["dlq.closed", "unprefixed", "dlq.new"]) {
        run(node, &format!("configs set --group g errors.deadletterqueue.topic.name={topic}"));
        let failures = metric(node, "dead_letter_failures");
        worker.produce_and_settle(node, offset, REJECT);
        eventually(|| metric(node, "dead_letter_failures"), |it| *it > failures);
    }
    assert_eq!(letters(node, "dlq.closed unprefixed"), "");
    run(node, "configs set --all-brokers errors.deadletterqueue.auto.create.topics.enable=true");
    worker.produce_and_settle(node, 6, REJECT);
    eventually(|| metric(node, "dead_letters"), |it| *it == 6.0);
    assert_eq!(letters(node, "dlq.new"), [3, 4, 5, 6].map(|it| letter(it, REJECTED)).concat());
    assert_eq!(metric(node, "dead_letters_dropped"), 0.0);
}

fn keep_copies_from_other_readers(node: &mut Node) {
    node.stop();
    node.restart_with(&words(&format!(
        "{SMALL} --set super.users=User:ANONYMOUS \
         --set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    )));
    let mut worker = Worker::new(node);
    let bare = letter(7, REJECTED).replace("k7:v7", ":");
    for (offset, topic, expected) in [(7, "dlq.new", bare), (8, "jobs", letter(8, REJECTED))] {
        run(node, &format!("acls create --principal eve --operation read --topic {topic}"));
        worker.produce_and_settle(node, offset, REJECT);
        let all =
            eventually(|| letters(node, "dlq.new"), |it| it.contains(&format!("offset={offset}")));
        assert!(all.contains(&expected), "{all}");
    }
    eventually(|| node.last_words(), |log| log.contains("User:eve may read dlq.new but not jobs"));
}

fn reach_another_broker(node: &mut Node) {
    let [first, second] = [free_address(), free_address()];
    node.stop();
    let open = "--set security.downgrade.enable=true";
    node.restart_with(&words(&format!("{SMALL} {open} --cluster --controller-listen {first}")));
    let join = format!("{SMALL} --node-id 2 --join {first} --controller-listen {second}");
    let _other = Node::start_with(&words(&join));
    run(node, "configs set --group g errors.deadletterqueue.topic.name=dlq.far");
    run(
        node,
        "topics create dlq.far --partitions 1 -r 1 --set errors.deadletterqueue.group.enable=true",
    );
    let reassign = words("topics reassign dlq.far --to 2 --execute");
    eventually(|| finish(node.command(&reassign), b""), |it| it.status.success());
    Worker::new(node).produce_and_settle(node, 9, REJECT);
    eventually(|| letters(node, "dlq.far"), |it| it.contains(&letter(9, REJECTED)));
    assert_eq!(metric(node, "dead_letters_dropped"), 0.0);
}
