//! Many clients that send an expensive request at the same moment.

use std::io::ErrorKind;

use millstream::protocol::Array;
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millstream::types::Uuid;
use millstream_testing::client::{Client, request};

use super::batches::Plain;
use super::target::Target;

fn is_answered(client: &Client) -> bool {
    client.stream.set_nonblocking(true).unwrap();
    !matches!(client.stream.peek(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
}

#[test]
fn a_producer_is_served_in_the_middle_of_a_crowd() {
    let broker = Target::start();
    let mut producer = broker.connect();
    producer.ensure_topic("wide", 10_000, &[]).unwrap();
    producer.ensure_topic("small", 1, &[]).unwrap();
    let batch = Plain::of(&[b"x"]).bytes();
    assert_eq!(producer.produce("small", Some(&batch)).code, 0);
    let mut crowd: Vec<Client> = (0..800).map(|_| broker.connect()).collect();
    broker.is_well();
    for (number, client) in crowd.iter_mut().enumerate() {
        // No two responses are equal, so each has to be built.
        let own = format!("missing-{number}");
        let topics =
            ["wide", &own].map(|it| MetadataRequestTopic { name: Some(it), topic_id: Uuid::ZERO });
        let topics = Some(Array::new(&topics));
        let metadata =
            MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        client.send(&request(1, 12, &metadata));
    }
    assert_eq!(producer.produce("small", Some(&batch)).code, 0);
    let answered = crowd.iter().filter(|client| is_answered(client)).count();
    assert!(answered < crowd.len() / 2, "the producer has waited for {answered} of the crowd");
}
