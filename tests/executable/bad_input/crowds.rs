//! Many clients that send an expensive request at the same moment.

use millstream::protocol::Array;
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millstream::types::Uuid;
use millstream_testing::client::{Client, request};
use millstream_testing::requests::with_produce;
use rustix::buffer::spare_capacity;
use rustix::event::epoll;

use super::batches::Plain;
use super::target::Target;

#[test]
fn a_producer_is_served_in_the_middle_of_a_crowd() {
    let broker = Target::start();
    let mut producer = broker.connect();
    producer.ensure_topic("wide", 10_000, &[]).unwrap();
    // The number of responses during a commit would depend on the speed of the disk.
    producer.ensure_topic("small", 1, &[("ack.durability", "memory")]).unwrap();
    let batch = Plain::of(&[b"x"]).bytes();
    assert_eq!(producer.produce("small", Some(&batch)).code, 0);
    let mut crowd: Vec<Client> = (0..800).map(|_| broker.connect()).collect();
    broker.is_well();
    // An epoll instance lists sockets in the order in which they became readable.
    let arrivals = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
    for (number, client) in (0..).zip([&producer].into_iter().chain(&crowd)) {
        epoll::add(
            &arrivals,
            &client.stream,
            epoll::EventData::new_u64(number),
            epoll::EventFlags::IN,
        )
        .unwrap();
    }
    broker.while_frozen(|| {
        for (number, client) in crowd.iter_mut().enumerate() {
            // No two responses are equal, so each has to be built.
            let own = format!("missing-{number}");
            let topics = ["wide", &own]
                .map(|it| MetadataRequestTopic { name: Some(it), topic_id: Uuid::ZERO });
            let topics = Some(Array::new(&topics));
            let metadata =
                MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
            client.send(&request(1, 12, &metadata));
        }
        producer.send(&with_produce("small", Some(&batch), |produce| request(1, 9, produce)));
    });
    producer.stream.peek(&mut [0]).unwrap();
    let mut readable = Vec::with_capacity(crowd.len() + 1);
    epoll::wait(&arrivals, spare_capacity(&mut readable), None).unwrap();
    let answered = readable.iter().take_while(|event| event.data.u64() != 0).count();
    assert!(answered < crowd.len() / 2, "the producer has waited for {answered} of the crowd");
    producer.frame();
    assert_eq!(producer.high_watermark("small"), 2);
}
