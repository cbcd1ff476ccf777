//! Runs the fuzz targets without a fuzzer: on the stored corpus, and on a fixed, deterministic set
//! of mutations of known seeds. For more rounds: `FUZZ_ROUNDS=1000000 cargo test --release --test
//! fuzz`.
#![allow(unreachable_pub)]

#[path = "../fuzz/src/bucket.rs"]
mod bucket;
#[path = "../fuzz/src/cluster.rs"]
mod cluster;
#[path = "../fuzz/src/mirror.rs"]
mod mirror;
#[path = "../fuzz/src/registry.rs"]
mod registry;
#[path = "../fuzz/src/security.rs"]
mod security;
#[path = "../fuzz/src/storage.rs"]
mod storage;
#[path = "../fuzz/src/wire.rs"]
mod wire;
#[expect(dead_code, reason = "clients that leave are for the tests of a shard")]
#[path = "library/shard/world.rs"]
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use millstream::formats::checkpoint as format;
use millstream::metadata::RecordEncoder;
use millstream::mirror::copy;
use millstream::prng::Prng;
use millstream::protocol::ApiKey;
use millstream::record::{BatchBuilder, BatchOptions, Codec, Compression, NewRecord, compress};
use millstream::tier::{
    BackedUpOffsets, ClusterBackup, Manifest, Page, PageName, PagedSegments, RemoteSegment,
    RestoreFence, SegmentMeta,
};
use millstream::types::{Offset, PartitionIndex, ProducerId, Timestamp};

const ROUNDS: u64 = 20_000;
const INPUT_BYTES_MAX: usize = 60_000;

/// Changes an input, mostly in one or two places.
fn mutate(seed: &[u8], prng: &mut Prng) -> Vec<u8> {
    let mut bytes = seed.to_vec();
    let most = if prng.percent(10) { 10 } else { 2 };
    for _ in 0..=prng.below(most) {
        let at = prng.below(bytes.len() as u64 + 1) as usize;
        let end = (at + 1 + prng.below(16) as usize).min(bytes.len());
        let at = at.min(end);
        match prng.below(20) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => {
                let copy = bytes[at..end].to_vec();
                bytes.splice(at..at, copy);
            }
            3..6 => bytes[at..end].fill([0, 1, 0x7f, 0x80, 0xff][prng.below(5) as usize]),
            6 => bytes.splice(at..at, [prng.next_u64() as u8]).for_each(drop),
            _ if at < end => bytes[at] ^= 1 << prng.below(8),
            _ => {}
        }
    }
    bytes.truncate(INPUT_BYTES_MAX);
    bytes
}

/// Runs a target over its corpus, its seeds, and mutations of both.
fn run(name: &str, inputs: Vec<Vec<u8>>, target: impl FnMut(&[u8])) {
    run_share(name, 1, inputs, target);
}

/// Runs one in `share` of the rounds, for a target with expensive rounds.
fn run_share(name: &str, share: u64, mut inputs: Vec<Vec<u8>>, mut target: impl FnMut(&[u8])) {
    let folder = format!("{}/fuzz/corpus/{name}", env!("CARGO_MANIFEST_DIR"));
    let kept = std::fs::read_dir(&folder).into_iter().flatten();
    let mut paths: Vec<_> = kept.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    inputs.extend(paths.iter().map(|path| std::fs::read(path).expect("readable")));
    let rounds = std::env::var("FUZZ_ROUNDS").ok().and_then(|text| text.parse().ok());
    let mut prng = Prng::new(1);
    for round in 0..inputs.len() as u64 + rounds.unwrap_or(ROUNDS) / share {
        let input = match inputs.get(round as usize) {
            Some(input) => input.clone(),
            None => {
                let index = prng.below(inputs.len() as u64) as usize;
                mutate(&inputs[index], &mut prng)
            }
        };
        let survived = catch_unwind(AssertUnwindSafe(|| target(&input)));
        assert!(survived.is_ok(), "{name}, round {round}: keep this input: {input:02x?}");
    }
}

fn batch(codec: Codec) -> Vec<u8> {
    let compression = Compression::new(codec);
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    for number in 0..5 {
        let timestamp = Timestamp::new(1_700_000_000_000 + number);
        let value = vec![number as u8; 20 * number as usize];
        let value = (number != 3).then_some(value.as_slice());
        let record = NewRecord { timestamp, key: Some(b"key"), value, headers: &[] };
        builder.append(&record).expect("a small record");
    }
    let mut bytes = Vec::new();
    builder.finish(&mut bytes).expect("a small batch");
    bytes
}

const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

/// Produce and Fetch frames, with their length prefixes.
fn frames() -> Vec<Vec<u8>> {
    vec![world::produce(), world::fetch(0), world::fetch(i64::MAX)]
}

#[test]
fn frames_cut_anywhere() {
    let all = frames().concat();
    run("frames", vec![[&[7], all.as_slice()].concat(), vec![1, 0, 0, 0, 0]], wire::frames);
}

#[test]
fn headers_and_messages() {
    let seeds = (0..=255).map(|which| vec![which, which, 0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 0, 0]);
    run("messages", seeds.collect(), wire::messages);
}

#[test]
fn requests_to_a_shard() {
    let frames = frames().into_iter().chain(world::empty_requests());
    let seeds = frames.map(|frame| frame[4..].to_vec()).collect();
    let mut world = world::World::new();
    let (mut handled, mut sent_bytes) = (0, 0);
    run("requests", seeds, |data| {
        handled += 1;
        if handled % 2_000 == 0 {
            sent_bytes += world.sent_bytes;
            world = world::World::new();
        }
        wire::requests(&mut world, data);
    });
    assert!(sent_bytes > 10 * handled, "most requests were answered: {sent_bytes} of {handled}");
}

#[test]
fn requests_to_a_controller() {
    let mut world = cluster::controller();
    let (mut handled, mut changes) = (0, 0);
    run("controller", cluster::request_seeds(&world), |data| {
        handled += 1;
        // Epochs go stale, and a vote may depose the controller.
        if handled % 200 == 0 {
            world.pass(10);
            world = cluster::controller();
        }
        let before = world.cluster_image().at;
        wire::requests(&mut world, data);
        changes += usize::from(world.cluster_image().at != before);
    });
    assert!(100 * changes > handled, "{changes} of {handled} requests changed the cluster");
}

#[test]
fn records_of_the_metadata_log() {
    let image = std::sync::Arc::clone(cluster::controller().cluster_image());
    let (before, encoder) = (image.kafka_records(), RecordEncoder::of(&image));
    let mut seeds = before.clone();
    let partitions = image.topics().flat_map(|topic| topic.states());
    seeds.extend(partitions.map(|(id, it)| encoder.partition_change(id, &Default::default(), it)));
    seeds.extend(image.brokers.values().map(|it| encoder.broker_change(&Default::default(), it)));
    run("metadata_records", seeds, |data| cluster::metadata_record(&before, data));
}

#[test]
fn responses_of_a_source() {
    let seeds = mirror::responses(&[]);
    let apis = [ApiKey::Fetch, ApiKey::Metadata, ApiKey::DescribeConfigs, ApiKey::OffsetFetch];
    for api in apis {
        assert!(seeds.iter().any(|it| i16::from(it[0]) == api.key()), "the mirror sends no {api}");
    }
    run_share("source_responses", 200, seeds, |data| drop(mirror::responses(data)));
}

#[test]
fn decisions_of_a_copy() {
    run_share("copy_decisions", 20, copy::rehearsal_seeds(), copy::rehearse);
}

#[test]
fn record_batches() {
    run("batches", CODECS.map(batch).to_vec(), wire::batches);
}

#[test]
fn decompressors() {
    let seed = |(which, codec): (u8, Codec)| {
        let mut out = vec![which];
        let mut compressed = Vec::new();
        let text = b"offset leader epoch segment batch ".repeat(30);
        compress(Compression::new(codec), &text, &mut compressed);
        out.append(&mut compressed);
        out
    };
    let seeds = (0..).zip(CODECS.into_iter().skip(1)).map(seed).collect();
    run("decompressors", seeds, wire::decompressors);
}

#[test]
fn write_ahead_logs() {
    let mut seed = vec![0];
    seed.extend(storage::wal_seed());
    assert_eq!(storage::wal_replay(&seed), 12, "the seed is a whole log");
    run("wal_replay", vec![seed], |data| {
        storage::wal_replay(data);
    });
}

/// A checkpoint record of a partition with two producers, 5000 bytes into its segment.
fn partition_record() -> Vec<u8> {
    let mut builder = flatbuffers::FlatBufferBuilder::new();
    let batch = |number| format::ProducerBatch::new(number, number, i64::from(number), 1);
    let producers: Vec<_> = (0..2)
        .map(|producer_id| {
            let batches: Vec<_> = (0..5).map(batch).collect();
            let batches = Some(builder.create_vector(&batches));
            let args = format::ProducerArgs { producer_id, batches, ..Default::default() };
            format::Producer::create(&mut builder, &args)
        })
        .collect();
    let producers = Some(builder.create_vector(&producers));
    let epochs = [format::Epoch::new(0, 0), format::Epoch::new(3, 2)];
    let epochs = Some(builder.create_vector(&epochs));
    let args = format::PartitionArgs {
        topic: Some(&format::Id::new(1, 2)),
        log_directory: Some(&format::Id::new(3, 4)),
        sequence: 5,
        synced_position: 5000,
        end_offset: 5,
        epochs,
        producers,
        ..Default::default()
    };
    let record = format::Partition::create(&mut builder, &args);
    builder.finish(record, None);
    builder.finished_data().to_vec()
}

#[test]
fn checkpoints() {
    let seed = partition_record();
    assert!(storage::checkpoint(&seed), "the seed is a record of what is on disk");
    run("checkpoint", vec![seed], |data| {
        storage::checkpoint(data);
    });
}

#[test]
fn partition_directories() {
    let log = CODECS.map(batch).concat();
    let index = [0, 0, 0, 5, 0, 0, 1, 0];
    let time = [0, 0, 1, 0x8b, 0xcf, 0xe5, 0x68, 0, 0, 0, 0, 5];
    let seed = |synced: u16, with: u8| {
        let mut seed = Vec::new();
        seed.extend(u16::try_from(log.len()).expect("short").to_be_bytes());
        seed.extend([0, 8]);
        seed.extend(synced.to_be_bytes());
        seed.extend([0, with]);
        seed.extend(&log);
        seed.extend(index);
        seed.extend(time);
        seed
    };
    let whole = u16::try_from(log.len()).expect("short");
    run("log_recovery", vec![seed(whole, 1), seed(0, 1), seed(0, 0)], storage::log_recovery);
}

/// Runs a parser that returns whether it has accepted its input, as it must for each seed.
fn run_parser(name: &str, share: u64, seeds: &[&[u8]], parser: fn(&[u8]) -> bool) {
    for seed in seeds {
        assert!(parser(seed), "{name} refuses the seed {}", seed.escape_ascii());
    }
    let seeds = seeds.iter().map(|seed| seed.to_vec()).collect();
    run_share(name, share, seeds, |data| _ = parser(data));
}

#[test]
fn objects_in_the_bucket() {
    let (end, bytes) = (bucket::SEGMENT.end_offset, bucket::SEGMENT.bytes);
    let meta = SegmentMeta {
        base_offset: Offset::ZERO,
        end_offset: end,
        bytes,
        chunk_bytes: 60_000,
        chunk_crcs: vec![1, 2],
        indexes: [vec![0, 0, 1, 0, 0, 0, 0x80, 0], vec![0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 2, 0]],
        aborted: Vec::new(),
        producer_snapshot: vec![1],
        epochs: Default::default(),
    };
    let offsets = vec![(PartitionIndex::new(1), end)];
    let offsets = BackedUpOffsets { group: "g".into(), topic: "t".into(), offsets };
    let oldest = RemoteSegment { end_offset: Offset::new(1), ..bucket::SEGMENT };
    let (newest, largest_timestamp) =
        (PageName { end: oldest.end_offset, id: 1 }, oldest.largest_timestamp);
    let paged = Some(PagedSegments { newest, oldest, bytes, largest_timestamp, is_in_root: false });
    let seeds = [
        meta.encode(),
        Page::of(vec![oldest, bucket::SEGMENT]).encode(),
        Manifest { end, paged, segments: vec![bucket::SEGMENT], ..Manifest::default() }.encode(),
        Manifest { end, segments: vec![bucket::SEGMENT], ..Manifest::default() }.encode(),
        ClusterBackup { cluster_id: "c".into(), entry: vec![1], shapes: vec![(3, 1)] }.encode(),
        RestoreFence::beyond(ProducerId::new(0)).encode(),
        millstream::tier::SchemaIndex::default().encode(),
        millstream::tier::EndMarks::default().encode(),
        millstream::tier::OffsetsVersion(vec![(millstream::types::Uuid::ZERO, offsets.clone())])
            .encode(),
        BackedUpOffsets::encode_all([offsets].into_iter()),
    ];
    run_parser("bucket_objects", 1, &seeds.each_ref().map(Vec::as_slice), bucket::objects);
}

#[test]
fn key_stores() {
    let seeds: [&[u8]; 4] = [
        include_bytes!("security/stores/self-signed.jks"),
        include_bytes!("security/stores/trust.jks"),
        include_bytes!("security/stores/trust-open.p12"),
        include_bytes!("security/stores/odd-subject.pem"),
    ];
    run_parser("key_stores", 10, &seeds, security::key_stores);
}

#[test]
fn mapping_rules() {
    let seeds: [&[u8]; 3] = [
        b"CN=a,OU=b\nRULE:^CN=(.*?),OU=(\\w+)$/$1@$2$7/L, DEFAULT",
        "CN=Zoë/1\nRULE:(?<n>.*)\\/\\Q1\\E|/${n}\\$/U".as_bytes(),
        b"O=x\nRULE:O=\\p{Alpha}*//,,DEFAULT",
    ];
    run_parser("mapping_rules", 20, &seeds, security::mapping_rules);
}

#[test]
fn jaas() {
    let seeds: [&[u8]; 2] = [
        br#"a.b.PlainLoginModule required username="a\"\101\n" user_b=c /* d */ e="";"#,
        b"// a\nKafkaServer {\n a.Module required useKeyTab=true keyTab=\"/k\";\n};\n",
    ];
    run_parser("jaas", 1, &seeds, security::jaas);
}

#[test]
fn scram_messages() {
    let seeds: [&[u8]; 4] = [
        b"n,a=u=2Cs=3D,n=u=2Cs=3D,r=abc,tokenauth=true",
        b"r=abcdef,s=c2FsdA==,i=4096",
        b"c=biws,r=abcdef,p=cHJvb2Y=",
        b"v=c2lnbmF0dXJl",
    ];
    run_parser("scram", 1, &seeds, security::scram);
}

#[test]
fn schemas_and_their_data() {
    let mut seeds = Vec::new();
    for (kind, name) in (0..).zip(["json", "protobuf", "avro"]) {
        let folder = format!("{}/src/schemas/{name}/samples", env!("CARGO_MANIFEST_DIR"));
        for entry in std::fs::read_dir(folder).expect("readable") {
            let text = std::fs::read(entry.expect("readable").path()).expect("readable");
            seeds.push([&[kind], &*text, b"\0\0\x08\x02", &[0; 64]].concat());
        }
    }
    seeds.sort();
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    let running = thread.spawn(|| run_share("schemas", 25, seeds, registry::schemas));
    running.expect("a thread").join().expect("no finding");
}

#[test]
fn requests_to_the_schema_registry() {
    run_share("registry_requests", 25, Vec::new(), registry::requests);
}
