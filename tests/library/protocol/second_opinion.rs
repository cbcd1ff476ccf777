//! Checks that another codec sees the same values in the same fields. The tests with Kafka's
//! classes compare only bytes, and would miss a field that is read and written under the wrong
//! name.

use std::fmt::Debug;

use kafka_protocol::protocol::Decodable;
use millstream::protocol::Message;
use millstream::types::Uuid;

use super::oracle;

/// Splits a value's `Debug` text into tokens that are the same for both codecs.
fn words(value: &impl Debug) -> Vec<String> {
    let text = format!("{value:?}");
    let mut words = Vec::new();
    let mut rest = text.as_str();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' => literal(rest),
            'b' if rest.starts_with("b\"") => 1 + literal(&rest[1..]),
            _ if is_word(first) => rest.find(|letter| !is_word(letter)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        match &rest[..length] {
            " " | "," | ":" => {}
            // Skip single-value wrappers, and types that only one codec has.
            "(" | ")" | "Some" | "Bytes" | "BrokerId" | "GroupId" | "TopicName" | "Uuid"
            | "TransactionalId" | "ProducerId" => {}
            bytes if bytes.starts_with("b\"") => {
                words.push("[".to_owned());
                words.extend(unescaped(&bytes[2..length - 1]).iter().map(u8::to_string));
                words.push("]".to_owned());
            }
            word => words.push(match word.parse::<Uuid>() {
                Ok(id) => hyphenated(id),
                Err(_) => word.to_owned(),
            }),
        }
        rest = &rest[length..];
    }
    // Each codec has an empty collection that the other lacks.
    let is_unshared = |word: &String| {
        word == "unknown_tagged_fields"
            || ["millstream_usage", "millstream_bucket", "millstream_mirror", "millstream_refusals"]
                .contains(&word.as_str())
            || ["millstream_logs", "millstream_given_up", "millstream_topic_ids"]
                .contains(&word.as_str())
    };
    while let Some(at) = words.iter().position(is_unshared) {
        words.drain(at..at + 3);
    }
    let others = ["millstream_log_end", "millstream_durable_offset", "millstream_disk_quorum"];
    while let Some(at) = words.iter().position(|word| others.contains(&word.as_str())) {
        let is_list = words[at + 1] == "[";
        words.drain(at..at + 2 + usize::from(is_list));
    }
    words
}

fn is_word(letter: char) -> bool {
    letter.is_alphanumeric() || "_-.+".contains(letter)
}

/// The length of the quoted string at the start of `text`.
fn literal(text: &str) -> usize {
    let mut escaped = false;
    let end = text[1..].find(|letter| {
        let end = letter == '"' && !escaped;
        escaped = letter == '\\' && !escaped;
        end
    });
    end.unwrap() + 2
}

/// The bytes of a byte string literal.
fn unescaped(mut text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(first) = text.bytes().next() {
        let (byte, length) = match (first, text.as_bytes().get(1)) {
            (b'\\', Some(b'x')) => (u8::from_str_radix(&text[2..4], 16).unwrap(), 4),
            (b'\\', Some(b'n')) => (b'\n', 2),
            (b'\\', Some(b'r')) => (b'\r', 2),
            (b'\\', Some(b't')) => (b'\t', 2),
            (b'\\', Some(b'0')) => (0, 2),
            (b'\\', Some(other)) => (*other, 2),
            (other, _) => (other, 1),
        };
        bytes.push(byte);
        text = &text[length..];
    }
    bytes
}

fn hyphenated(id: Uuid) -> String {
    let hex: String = id.bytes().iter().map(|byte| format!("{byte:02x}")).collect();
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Compares all frames of one message; returns how many there were.
fn compare<'a, Ours, Theirs>() -> usize
where
    Ours: Message<'a> + Debug,
    Theirs: Decodable + kafka_protocol::protocol::Message + Debug,
{
    let known = Theirs::VERSIONS;
    let mut count = 0;
    for frame in &oracle::known(oracle::NEWEST).frames {
        let (name, version) = (frame.message.name, frame.version);
        if name != Ours::NAME || version < known.min || version > known.max {
            continue;
        }
        let ours = Ours::decode(&frame.bytes, version).unwrap();
        let mut bytes = bytes::Bytes::from(frame.bytes.clone());
        let theirs = Theirs::decode(&mut bytes, version).unwrap();
        assert_eq!(words(&ours), words(&theirs), "{name} v{version}");
        count += 1;
    }
    count
}

macro_rules! compare {
    ($($module:ident::$message:ident)*) => {
        [$(compare::<
            millstream::protocol::messages::$module::$message<'_>,
            kafka_protocol::messages::$message,
        >()),*]
    };
}

#[test]
fn another_codec_sees_the_same_values() {
    let counts = compare!(
        produce::ProduceRequest produce::ProduceResponse
        fetch::FetchRequest fetch::FetchResponse
        metadata::MetadataRequest metadata::MetadataResponse
        list_offsets::ListOffsetsRequest list_offsets::ListOffsetsResponse
        api_versions::ApiVersionsResponse
        find_coordinator::FindCoordinatorResponse
        join_group::JoinGroupRequest join_group::JoinGroupResponse
        sync_group::SyncGroupRequest sync_group::SyncGroupResponse
        heartbeat::HeartbeatRequest
        offset_commit::OffsetCommitRequest
        offset_fetch::OffsetFetchRequest offset_fetch::OffsetFetchResponse
        end_txn::EndTxnRequest
        create_topics::CreateTopicsRequest
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest
    );
    assert!(counts.iter().all(|count| *count >= 20), "{counts:?}");
}
