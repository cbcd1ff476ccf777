//! When a client is disconnected or a topic is not created, the log and the metrics name the client
//! and the reason.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;

use millstream::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millstream::protocol::{ApiKey, Array};
use millstream_testing::admin::{page, samples};
use millstream_testing::client::{Client, ask};
use millstream_testing::folder::Folder;
use millstream_testing::requests::create_topic;

use super::starting::started;

/// Encodes a request: its length, a version 1 header, and its body.
fn request(api: ApiKey, version: i16, client_id: &str, body: &[u8]) -> Vec<u8> {
    let mut frame = [api.key().to_be_bytes(), version.to_be_bytes()].concat();
    frame.extend(7_i32.to_be_bytes());
    frame.extend((client_id.len() as i16).to_be_bytes());
    frame.extend(client_id.as_bytes());
    frame.extend(body);
    [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
}

/// Sends bytes on a new connection, and waits until the broker closes it. Returns the client's
/// address.
fn is_disconnected(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = Client::connect(address).stream;
    stream.write_all(bytes).unwrap();
    let mut answer = Vec::new();
    // The broker may close the connection before it has read everything.
    let _ = stream.read_to_end(&mut answer);
    assert!(answer.is_empty(), "{answer:?}");
    stream.local_addr().unwrap().to_string()
}

#[test]
fn clients_that_are_disconnected_are_named_with_the_reason() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let address = broker.address;
    // An acks=0 produce to a topic that does not exist.
    let unacknowledged = [
        &[0xff, 0xff, 0, 0, 0, 0, 0x75, 0x30, 0, 0, 0, 1, 0, 4][..],
        b"none",
        &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0],
    ]
    .concat();
    let mut large = request(ApiKey::Fetch, 4, "large", &[0; 100]);
    large[..4].copy_from_slice(&200_000_000_u32.to_be_bytes());
    let cases = [
        ("tls", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(), None),
        ("http", b"GET / HTTP/1.1\r\nhost: here\r\n\r\n".to_vec(), None),
        ("proxy_protocol", b"PROXY TCP4 10.0.0.1 10.0.0.2 5 6\r\n".to_vec(), None),
        ("proxy_protocol", b"\r\n\r\n\0\r\nQUIT\n!\x11\0\x0c".to_vec(), None),
        ("malformed", vec![0, 0, 0, 0], None),
        ("malformed", request(ApiKey::Fetch, 4, "odd", b"?"), Some(("odd", "Fetch", 4))),
        ("too_large", large, Some(("large", "Fetch", 4))),
        (
            "unsupported_version",
            request(ApiKey::Produce, 2, "old", b""),
            Some(("old", "Produce", 2)),
        ),
        (
            "produce_failed",
            request(ApiKey::Produce, 3, "fast", &unacknowledged),
            Some(("fast", "Produce", 3)),
        ),
    ];
    type Request<'a> = (&'a str, &'a str, i64);
    let mut expected: Vec<(&str, String, Option<Request<'_>>)> = Vec::new();
    for (reason, bytes, of) in &cases {
        let peer = is_disconnected(address, bytes);
        if expected.iter().all(|(known, ..)| known != reason) {
            expected.push((reason, peer, *of));
        }
        is_disconnected(address, bytes);
    }
    let (_, text) = page(broker.admin_address(), "/metrics");
    let found = samples(&text);
    for (reason, ..) in &expected {
        let name = format!("millstream_clients_disconnected_total{{reason=\"{reason}\"}}");
        let times = 2 * cases.iter().filter(|(other, ..)| other == reason).count();
        assert_eq!(found[&*name], times as f64, "{reason}");
    }
    let log = broker.stop_cleanly();
    for (reason, peer, of) in &expected {
        let reason = format!("reason=\"{reason}\"");
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(&reason)).collect();
        assert_eq!(lines.len(), 1, "one line a minute for each reason and address: {log}");
        assert!(lines[0].contains(&format!("address={peer}")), "{peer}: {log}");
        if let Some((client, api, version)) = of {
            let fields = format!("client_id=\"{client}\" api=\"{api}\" version={version} ");
            assert!(lines[0].contains(&fields), "{fields}: {log}");
        }
    }
    for words in ["security.protocol=PLAINTEXT", "admin.listen", "versions 3 to ", "upgrade the"] {
        assert!(log.contains(words), "{words}: {log}");
    }
}

#[test]
fn a_topic_that_is_not_created_on_demand_is_named_with_the_reason() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let address = broker.address;
    create_topic(address, "a.b", 1, &[]).unwrap();
    for name in ["a_b", "fine", "a_b"] {
        let topics = [MetadataRequestTopic { name: Some(name), ..Default::default() }];
        let topics = Some(Array::new(&topics));
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        ask(address, 9, &request);
    }
    let log = broker.stop_cleanly();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("not created")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    for words in [" WARN ", "topic not created on demand: ", "'a.b'", "topic=\"a_b\""] {
        assert!(lines[0].contains(words), "{words}: {log}");
    }
}
