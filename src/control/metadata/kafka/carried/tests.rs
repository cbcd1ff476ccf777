use flatbuffers::FlatBufferBuilder;

use super::*;
use crate::formats::{VERSION, metadata as format};
use crate::metadata::{
    Image, JournalEntry, Loader, LogIndex, MetadataRecord, SnapshotFault, resource_type,
};
use crate::prng::Prng;
use crate::types::{Offset, Uuid};

const CLUSTER: Uuid = Uuid::from_halves(4, 5);

fn acl(number: u64) -> CarriedRecord {
    let id = Uuid::from_halves(1, number);
    let record = wire::AccessControlEntryRecord {
        id,
        resource_type: resource_type::TOPIC,
        resource_name: "orders",
        principal: "User:alice",
        ..Default::default()
    };
    CarriedRecord::new(0, &record).unwrap()
}

fn scram(name: &str, mechanism: i8, secret: &[u8]) -> CarriedRecord {
    let (salt, stored_key, server_key) = (secret, secret, secret);
    let record = wire::UserScramCredentialRecord {
        name,
        mechanism,
        salt,
        stored_key,
        server_key,
        iterations: 4096,
    };
    CarriedRecord::new(0, &record).unwrap()
}

fn token(token_id: &str) -> CarriedRecord {
    let record = wire::DelegationTokenRecord { token_id, owner: "User:bob", ..Default::default() };
    CarriedRecord::new(0, &record).unwrap()
}

fn one_of_each() -> [CarriedRecord; 3] {
    [acl(1), scram("alice", 1, b"secret"), token("t")]
}

fn entry(after: &Image, records: &[CarriedRecord]) -> JournalEntry {
    let records = records.iter().cloned().map(MetadataRecord::Carried).collect();
    JournalEntry { at: LogIndex { term: 1, index: after.at.index + 1 }, records }
}

/// Applies an entry as a restarted broker does: from its encoding in the journal.
fn logged(image: &Image, records: &[CarriedRecord]) -> Image {
    let entry = entry(image, records);
    let bytes = entry.encode();
    let bytes_max: usize = entry.records.iter().map(MetadataRecord::bytes_max).sum();
    assert!(bytes.len() <= bytes_max, "{} > {bytes_max}", bytes.len());
    let read = JournalEntry::decode(&bytes).unwrap();
    assert_eq!(read, entry);
    image.apply(&read).unwrap()
}

fn stored(image: &Image) -> Vec<CarriedRecord> {
    image.carried.iter().cloned().collect()
}

/// A journal entry and a snapshot with a valid checksum, each with `value` as its only record.
fn entry_and_snapshot_with(value: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let [entry, mut snapshot] = [false, true].map(|is_snapshot| {
        let builder = &mut FlatBufferBuilder::new();
        let value = Some(builder.create_vector(value));
        let body = format::Carried::create(builder, &format::CarriedArgs { value });
        let (body_type, body) = (format::Body::Carried, Some(body.as_union_value()));
        let record = format::Record::create(builder, &format::RecordArgs { body_type, body });
        let (term, index, records) = (1, 1, Some(builder.create_vector(&[record])));
        let root = if is_snapshot {
            let cluster_id = Some(&format::Id::new(4, 5));
            let args = format::SnapshotArgs { term, index, cluster_id, records };
            format::Snapshot::create(builder, &args).as_union_value()
        } else {
            let args = format::EntryArgs { term, index, records };
            format::Entry::create(builder, &args).as_union_value()
        };
        builder.finish(root, is_snapshot.then_some("msMD"));
        builder.finished_data().to_vec()
    });
    snapshot.extend([&b"msMETsnp"[..], &VERSION.to_le_bytes()].concat());
    snapshot.extend(crc32c(&snapshot).to_le_bytes());
    (entry, snapshot)
}

#[test]
fn the_rows_have_kafkas_record_types_and_share_none() {
    let frames = one_of_each().map(|it| [it.bytes()[1], it.removal().bytes()[1]]);
    assert_eq!(frames, [[18, 19], [11, 22], [10, 26]]);
    for (index, kind) in KINDS.iter().enumerate() {
        assert_eq!([kind.stored_by, kind.removed_by].map(kind_of), [Some(index); 2]);
    }
}

#[test]
fn a_record_is_replaced_and_removed_by_its_key() {
    let image = logged(&Image::new(CLUSTER), &one_of_each());
    let image = logged(&image, &[scram("alice", 1, b"new"), scram("alice", 2, b"other")]);
    let stored_key = |image: &Image, mechanism| {
        let key = wire::RemoveUserScramCredentialRecord { name: "alice", mechanism };
        let record = image.carried.get(&key)?;
        assert_eq!(record.decode::<wire::DelegationTokenRecord<'_>>(), None);
        Some(record.decode::<wire::UserScramCredentialRecord<'_>>()?.stored_key.to_vec())
    };
    assert_eq!([1, 2].map(|it| stored_key(&image, it).unwrap()), [&b"new"[..], b"other"]);
    assert_eq!(image.carried.count::<wire::UserScramCredentialRecord<'_>>(), 2);
    let removals = [scram("alice", 1, b""), acl(1), acl(1), token("absent")];
    let left = logged(&image, &removals.map(|it| it.removal()));
    assert_eq!(stored(&left), [scram("alice", 2, b"other"), token("t")]);
    assert_eq!((stored_key(&left, 1), image.has_acls(), left.has_acls()), (None, true, false));
}

#[test]
fn a_restart_finds_the_records_of_the_snapshot_and_of_later_entries() {
    let first = logged(&Image::new(CLUSTER), &one_of_each());
    let restored = Image::decode_snapshot(&first.encode_snapshot()).unwrap();
    assert_eq!((stored(&restored), &restored), (one_of_each().to_vec(), &first));
    let large = scram("alice", 1, &[7; 10_000]);
    let restored = logged(&restored, &[large.clone(), token("t").removal()]);
    assert_eq!(stored(&restored), [acl(1), large]);
    assert_eq!(Image::decode_snapshot(&restored.encode_snapshot()), Ok(restored));
}

#[test]
fn a_standalone_broker_brings_its_records_into_its_cluster() {
    let standalone = logged(&Image::new(CLUSTER), &one_of_each());
    let mut loader = Loader::new(CLUSTER);
    loader.load_snapshot(Offset::new(2), 2, &standalone.founding_records()).unwrap();
    assert_eq!(stored(loader.image()), one_of_each());
}

#[test]
fn tagged_fields_of_a_later_kafka_are_passed_on() {
    let mut bytes = token("t").bytes().to_vec();
    assert_eq!(bytes.pop(), Some(0), "the number of tagged fields");
    bytes.extend([1, 9, 2, 0xab, 0xcd]);
    let tagged = CarriedRecord::parse(&bytes).unwrap();
    let image = logged(&Image::new(CLUSTER), &[token("t"), tagged]);
    assert_eq!(Image::decode_snapshot(&image.encode_snapshot()).unwrap().kafka_records(), [bytes]);
}

#[test]
fn a_change_copies_one_bucket() {
    let before = logged(&Image::new(CLUSTER), &Vec::from_iter((0..1000).map(acl)));
    let after = logged(&before, &[acl(7).removal()]);
    let (before, after) = (&before.carried, &after.carried);
    let tables = unshared(&before.tables, &after.tables);
    let copied = tables.flat_map(|(old, new)| unshared(&old.buckets, &new.buckets));
    let sizes = Vec::from_iter(copied.map(|(_, new)| new.len()));
    assert!(matches!(sizes[..], [..=50]), "{sizes:?}");
    assert_eq!(after.changes_from(before), [acl(7).removal()]);
    assert_eq!(before.changes_from(after), [acl(7)]);
}

#[test]
fn debug_text_shows_the_key_and_no_secret() {
    let secret = b"hunter2";
    let record = scram("alice", 1, secret);
    assert_eq!(format!("{record:?}"), r#"scram_credential "name=alice mechanism=1""#);
    let empty = Image::new(CLUSTER);
    let entry = entry(&empty, std::slice::from_ref(&record));
    let mut loader = Loader::new(CLUSTER);
    loader.apply(Offset::new(1), 1, &[record.bytes().to_vec()]).unwrap();
    let fields: wire::UserScramCredentialRecord<'_> = record.decode().unwrap();
    let numbers = format!("{secret:?}").replace(['[', ']'], "");
    let shown: [&dyn fmt::Debug; 4] = [&entry, &empty.apply(&entry), &loader, &fields];
    for text in shown.map(|it| format!("{it:?}")) {
        assert!(text.contains("alice"), "{text}");
        assert!(!text.contains("hunter2") && !text.contains(&numbers), "{text}");
    }
}

#[test]
fn an_unknown_type_or_version_is_refused_and_not_taken_for_damage() {
    // Type 2 is known, but not carried: a topic must not enter the journal in this way.
    for (record_type, version) in [(99, 0), (2, 0), (11, 1), (22, 1)] {
        let (entry, snapshot) = entry_and_snapshot_with(&[1, record_type, version, 0]);
        assert_eq!(JournalEntry::decode(&entry), None);
        let fault = Image::decode_snapshot(&snapshot).unwrap_err();
        let (record_type, version) = (record_type.into(), version.into());
        assert_eq!(fault, SnapshotFault::UnknownRecord { record_type, version });
        assert!(fault.to_string().contains(&format!("type {record_type}, version {version}")));
    }
}

#[test]
fn damaged_bytes_are_refused_or_yield_a_usable_record() {
    let mut prng = Prng::new(1);
    let check = |value: &[u8]| {
        let (entry, snapshot) = entry_and_snapshot_with(value);
        let (entry, image) = (JournalEntry::decode(&entry), Image::decode_snapshot(&snapshot));
        let parsed = CarriedRecord::parse(value);
        assert_eq!([entry.is_some(), image.is_ok()], [parsed.is_ok(); 2], "{value:?}");
        if let Ok(image) = image {
            assert!(image.carried.iter().all(|it| it.key_text().contains('=')));
            assert_eq!(Image::decode_snapshot(&image.encode_snapshot()), Ok(image));
        }
        parsed
    };
    for record in one_of_each().into_iter().flat_map(|it| [it.removal(), it]) {
        let bytes = record.bytes();
        assert_eq!(check(bytes).as_ref(), Ok(&record));
        assert_eq!(check(&[bytes, &[0]].concat()), Err(CarriedFault::Malformed));
        for len in 0..bytes.len() {
            assert_eq!(check(&bytes[..len]), Err(CarriedFault::Malformed), "{record:?} at {len}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            drop(check(&damaged));
            damaged[prng.next_u64() as usize % bytes.len()] = prng.next_u64() as u8;
            drop(check(&damaged));
        }
    }
    let long = wire::RemoveDelegationTokenRecord { token_id: &"x".repeat(40_000) };
    assert_eq!(CarriedRecord::new(0, &long), Err(CarriedFault::Malformed));
    assert_eq!(CarriedRecords::new().get(&long), None);
}

/// A copy of `record` with another type or version.
fn reframed(record: &CarriedRecord, record_type: u8, version: u8) -> Vec<u8> {
    [&[1, record_type, version], &record.bytes()[3..]].concat()
}

#[test]
fn carried_and_unknown_records_are_withheld() {
    let credential = scram("alice", 1, b"secret");
    let (kind, key) = (Some("scram_credential"), Some("name=alice mechanism=1"));
    for (bytes, record_type, kind, key) in [
        (credential.bytes().to_vec(), Some(11), kind, key),
        (credential.removal().bytes().to_vec(), Some(22), kind, key),
        (reframed(&credential, 11, 9), Some(11), kind, None),
        (reframed(&credential, 99, 0), Some(99), None, None),
        (b"secret".to_vec(), None, None, None),
    ] {
        let expected = WithheldRecord { record_type, kind, key: key.map(str::to_owned) };
        assert_eq!(WithheldRecord::of(&bytes), Some(expected));
    }
    assert_eq!(WithheldRecord::of(&crate::metadata::RecordEncoder::no_op()), None);
}

#[test]
fn a_format_step_is_refused_only_if_carried_records_would_be_lost() {
    let credential = scram("alice", 1, b"secret");
    let (known, unknown) = (credential.bytes().to_vec(), reframed(&credential, 99, 0));
    for (records, is_refused) in [
        (vec![known.clone()], false),
        (vec![unknown.clone()], false),
        (vec![unknown, known.clone()], true),
        (vec![known.clone(), b"no frame".to_vec()], true),
        (vec![known[..6].to_vec()], true),
        (vec![reframed(&credential, 11, 9)], true),
    ] {
        assert_eq!(check_formatted_records(&records).is_err(), is_refused, "{records:?}");
    }
}
