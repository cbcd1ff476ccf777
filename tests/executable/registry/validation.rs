//! The broker's validation of schema ids.

use millstream::protocol::ErrorCode;
use millstream::record::{BatchBuilder, BatchOptions, Codec, Compression, Header, NewRecord};
use millstream::types::Timestamp;
use millstream_testing::client::Client;
use millstream_testing::node::Node;
use millstream_testing::ports::free_address;
use millstream_testing::requests::with_produce;
use millstream_testing::waiting::eventually;
use serde_json::Value;

use super::Registry;

pub const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const KEYS: (&str, &str) = ("confluent.key.schema.validation", "true");
pub const INVALID: i16 = ErrorCode::InvalidRecord.code();

/// A key, a value and headers.
type Parts<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, &'a [Header<'a>]);

pub fn batch(codec: Codec, records: &[Parts<'_>]) -> Vec<u8> {
    let options = BatchOptions { compression: Compression::new(codec), ..Default::default() };
    let (mut builder, mut bytes) = (BatchBuilder::new(options), Vec::new());
    for &(key, value, headers) in records {
        let timestamp = Timestamp::new(1_700_000_000_000);
        builder.append(&NewRecord { timestamp, key, value, headers }).unwrap();
    }
    builder.finish(&mut bytes).unwrap();
    bytes
}

pub fn framed(id: i32) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), b"some encoded data"].concat()
}

/// The error code, the indexes of the refused records, and the message. A busy machine can cause
/// the retriable error, so the batch is then sent again.
pub fn produce(client: &mut Client, topic: &str, batch: &[u8]) -> (i16, Vec<i32>, String) {
    eventually(
        || produce_once(client, topic, batch),
        |it| it.0 != ErrorCode::NotEnoughReplicas.code(),
    )
}

fn produce_once(client: &mut Client, topic: &str, batch: &[u8]) -> (i16, Vec<i32>, String) {
    with_produce(topic, Some(batch), |request| {
        client.ask(9, request, |response| {
            let it =
                response.responses.iter().flat_map(|it| it.partition_responses).next().unwrap();
            let indexes = it.record_errors.iter().map(|it| it.batch_index).collect();
            (it.error_code, indexes, it.error_message.unwrap_or_default().to_owned())
        })
    })
}

#[test]
fn each_key_and_value_needs_an_id_of_its_subject_in_any_kind_of_batch() {
    let (node, registry) = Registry::start(&["--cores", "2"]);
    let mut client = Client::connect(node.address);
    client.ensure_topic("t", 1, &[KEYS, VALUES]).unwrap();
    let key = framed(registry.register("t-key", r#""int""#));
    let value = framed(registry.register("t-value", r#""string""#));
    let guid =
        registry.get("/subjects/t-value/versions/1")["guid"].as_str().unwrap().replace('-', "");
    let guid = [&[1][..], &u128::from_str_radix(&guid, 16).unwrap().to_be_bytes()].concat();
    let header = |key: &'static str, value| Header { key: key.as_bytes(), value: Some(value) };
    let (known, unknown) =
        (header("__value_schema_id", &guid[..]), header("__value_schema_id", &[1; 17]));
    let (large, raw) = ([&value[..], &[7; 200_000]].concat(), Some(&b"text without an id"[..]));
    let valid: [Parts<'_>; 7] = [
        (Some(&key), Some(&value), &[]),
        (None, Some(&value[..5]), &[]),
        (Some(&key), None, &[unknown]),
        (None, Some(&value), &[header("trace", b"1")]),
        (raw, Some(&value), &[header("__key_schema_id", &key[..5])]),
        (None, raw, &[unknown, known]),
        (None, Some(&large), &[]),
    ];
    let invalid: [(Parts<'_>, &str); 9] = [
        ((None, raw, &[]), "the value has no schema id"),
        ((None, Some(b""), &[]), "the value has no schema id"),
        ((None, Some(&value[..4]), &[]), "the value has no schema id"),
        ((None, raw, &[header("__value_schema_id2", &guid)]), "the value has no schema id"),
        ((Some(b""), Some(&value), &[]), "the key has no schema id"),
        ((None, Some(&[0; 20]), &[]), "the value has schema id 0"),
        ((None, Some(&key), &[]), "id 1, which is not registered under subject t-value"),
        ((Some(&value), Some(&value), &[]), "id 2, which is not registered under subject t-key"),
        ((None, Some(&value), &[known, unknown]), "schema GUID 01010101-0101-"),
    ];
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        for count in [6, 7] {
            assert_eq!(produce(&mut client, "t", &batch(codec, &valid[..count])).0, 0, "{codec:?}");
        }
        for ((record, reason), at) in invalid.iter().flat_map(|it| [(it, 1), (it, 6), (it, 7)]) {
            let records = [&valid[..at], &[*record, valid[0]]].concat();
            let (code, indexes, message) = produce(&mut client, "t", &batch(codec, &records));
            assert_eq!((code, indexes), (INVALID, vec![at as i32]), "{codec:?}: {reason}");
            assert!(message.contains(reason), "{message}");
        }
        let all = batch(codec, &invalid.map(|it| it.0));
        eventually(|| produce(&mut client, "t", &all).1, |it| it.iter().copied().eq(0..9));
    }
    assert_eq!(client.high_watermark("t"), 5 * 13);
}

#[test]
fn validation_follows_the_registry_and_fails_closed_without_it() {
    let (mut node, registry) = Registry::start(&[]);
    let mut client = Client::connect(node.address);
    client.ensure_topic("t", 1, &[VALUES]).unwrap();
    let first = batch(Codec::None, &[(Some(b"any key"), Some(&framed(1)), &[])]);
    assert_eq!(produce(&mut client, "t", &first).0, INVALID);
    assert_eq!(registry.register("t-value", r#""int""#), 1);
    assert_eq!(produce(&mut client, "t", &first).0, 0);
    registry.ok("DELETE /subjects/t-value", &Value::Null);
    assert_eq!(produce(&mut client, "t", &first).0, 0);
    registry.ok("DELETE /subjects/t-value?permanent=true", &Value::Null);
    eventually(|| produce(&mut client, "t", &first).0, |code| *code == INVALID);

    node.stop();
    node.restart_with(&[]);
    let (code, _, message) = produce(&mut Client::connect(node.address), "t", &first);
    assert!(code == INVALID && message.contains("set schema.registry.listen"), "{message}");
}

#[test]
fn a_broker_without_a_registry_port_validates_by_the_clusters_schemas() {
    let [quorum, own] = [(); 2].map(|()| free_address().to_string());
    let (first, registry) = Registry::start(&["--cluster", "--controller-listen", &quorum]);
    let known = registry.register("t-value", r#""int""#);
    let second =
        Node::start_with(&["--node-id", "2", "--join", &quorum, "--controller-listen", &own]);
    first.run(&["topics", "create", "t", "-r", "1", "--set", &format!("{}=true", VALUES.0)]);
    first.run(&["topics", "reassign", "t", "--to", "2", "--execute"]);
    let mut client = Client::connect(second.address);
    let mut code =
        |id| produce(&mut client, "t", &batch(Codec::None, &[(None, Some(&framed(id)), &[])])).0;
    assert_eq!(eventually(|| code(known), |it| [0, INVALID].contains(it)), 0);
    assert_eq!(code(known + 1000), INVALID);
    assert_eq!(code(registry.register("t-value", r#""long""#)), 0);
}
