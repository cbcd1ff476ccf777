//! Tests of a shard without I/O, from a client's bytes to effects: allocations per request,
//! timeouts and quotas.

mod audit;
mod controller_away;
mod crowds;
mod gate;
mod journal;
mod node;
mod response_memory;
mod schema_ids;
mod slow_readers;
mod stopping;
#[expect(dead_code, reason = "hostile requests are for fuzzing")]
mod world;

use std::sync::Arc;

use millstream::quota::{Kind, Limits, Part};
use world::World;

use crate::allocations;

const REQUESTS: u64 = 10_000;
const WARM_UP: u64 = 2_000;
/// Allowance for the occasional allocations of segments, chunks, log files and checkpoints.
const NOW_AND_THEN: u64 = 400;

/// Asserts that `REQUESTS` requests made at most `each` allocations apiece, plus `NOW_AND_THEN` in
/// total.
fn check(what: &str, each: u64, allocated: u64) {
    println!("{REQUESTS} {what}: {allocated} allocations");
    let bound = each * REQUESTS + NOW_AND_THEN;
    assert!(allocated <= bound, "{REQUESTS} {what} allocate {allocated} times, at most {bound}");
}

#[test]
fn a_produce_allocates_nothing() {
    let (mut world, produce) = (World::new(), world::produce());
    // Enough to fill the tail's memory, so that chunks are reused.
    (0..4 * REQUESTS).for_each(|_| world.request(&produce));
    let allocated = allocations::during(|| (0..REQUESTS).for_each(|_| world.request(&produce)));
    check("produces", 0, allocated);
}

/// While a client's requests cannot all be read, a half-close is indistinguishable from a
/// disconnect.
#[test]
fn a_client_that_left_is_not_waited_for_as_long_as_it_asked() {
    let mut world = World::new();
    let hours = 3_600_000 * 24;
    let seconds = world.seconds_until_left(&world::waiting_fetch(0, hours).repeat(300));
    assert!((20..60).contains(&seconds), "closed after {seconds} s");
}

/// A read stops at the end of its segment, so a lagging fetch must not wait for `min_bytes` there.
#[test]
fn a_fetch_that_is_behind_waits_for_nothing() {
    let mut world = World::with(&["log.segment.bytes=1048576"]);
    (0..1100).for_each(|_| world.request(&world::produce()));
    let enough = |offset| world::fetch_within(offset, (64 << 10, 1 << 20), 3_600_000);
    assert!(world.is_answered(&enough(900)), "less than that is left of its segment");
    assert!(!world.is_answered(&enough(1090)), "nothing else is there");
}

#[test]
fn a_fetch_allocates_nothing() {
    let (mut world, produce) = (World::new(), world::produce());
    (0..WARM_UP).for_each(|_| world.request(&produce));
    let fetches: Vec<Vec<u8>> = (0..WARM_UP as i64).map(world::fetch).collect();
    fetches.iter().for_each(|fetch| world.request(fetch));
    let again = fetches.iter().cycle().take(REQUESTS as usize);
    let before = world.sent_bytes;
    let allocated = allocations::during(|| again.for_each(|fetch| world.request(fetch)));
    assert!(world.sent_bytes - before > REQUESTS * 1024, "every fetch brings its record");
    check("fetches", 0, allocated);
}

/// Until it is on disk, a controller request takes several times its size in memory.
#[test]
fn a_client_with_large_commands_under_way_is_not_read_from() {
    let mut world = World::new();
    let commands: Vec<Vec<u8>> = (0..10).map(|mark| world::create_topics(mark, 1000)).collect();
    let read = world.receive(&commands.concat());
    assert!(read < 4 * commands[0].len(), "{read} bytes of ten commands");
}

/// `connections.max.idle.ms` is ten minutes, and idleness is checked every five seconds.
#[test]
fn a_connection_is_closed_when_it_is_idle_and_not_before() {
    let mut world = World::new();
    for _ in 0..60 {
        world.pass(60);
        assert!(!world.has_closed(), "it asks each minute");
        world.request(&world::produce());
    }
    let seconds = world.seconds_until_closed();
    assert!((600.0..606.0).contains(&seconds), "closed after {seconds} s");
    let mut world = World::new();
    world.receive(&world::waiting_fetch(0, 3_600_000));
    (0..59).for_each(|_| world.pass(60));
    assert!(!world.has_closed(), "it waits for an answer");
}

/// A default quota for all clients.
fn quota(kind: Kind, limit: f64) -> Limits {
    let mut limits = Limits::default();
    limits.set(kind, Part::Absent, Part::Default, limit);
    limits
}

/// Whether `seconds` is plausible for a transfer that takes `needed` seconds at the quota. The
/// allowance of ten windows is available at once, and again when it is eleven windows old.
fn is_within_quota(seconds: f64, needed: f64) -> bool {
    (needed - 11.0..needed * 1.1 + 1.0).contains(&seconds)
}

#[test]
fn a_producer_gets_its_quota_and_no_more() {
    let (mut world, produce) = (World::new(), world::produce());
    world.limit(quota(Kind::Produce, 20_000.0));
    let requests = 600;
    (0..requests).for_each(|_| world.patient_request(&produce));
    let needed = (requests * produce.len()) as f64 / 20_000.0;
    let seconds = world.seconds();
    assert!(is_within_quota(seconds, needed), "{seconds} s, {needed} s of the quota");
    assert!(world.throttled() > 0);
    world.limit(quota(Kind::Produce, 1e12));
    let before = world.seconds();
    (0..requests).for_each(|_| world.patient_request(&produce));
    assert!(world.seconds() - before < 12.0, "others than before");
}

#[test]
fn a_consumer_gets_its_quota_and_no_more() {
    let (mut world, produce) = (World::new(), world::produce());
    world.limit(quota(Kind::Fetch, 20_000.0));
    let (start, mut bytes) = (world.seconds(), 0);
    for offset in 0..600 {
        // Fetch only fresh records: this world's disk stores no data.
        world.patient_request(&produce);
        let before = world.sent_bytes;
        world.patient_request(&world::fetch(offset));
        bytes += world.sent_bytes - before;
    }
    assert!(bytes > 600 * 1024, "every fetch brings its record");
    let (seconds, needed) = (world.seconds() - start, bytes as f64 / 20_000.0);
    assert!(is_within_quota(seconds, needed), "{seconds} s, {needed} s of the quota");
}

/// Each request takes 2 ms and the quota is a tenth of the time, which allows one request per 20
/// ms.
#[test]
fn a_client_gets_its_share_of_time_and_no_more() {
    let (mut world, produce) = (World::new(), world::produce());
    world.limit(quota(Kind::RequestTime, 10.0));
    for _ in 0..2_000 {
        world.patient_request(&produce);
        world.turn_took(2_000_000);
    }
    let seconds = world.seconds();
    assert!((26.0..36.0).contains(&seconds), "{seconds} s");
}

/// A throttled client is cut off for an incomplete request even though the broker is not reading
/// from it: the client caused the throttling.
#[test]
fn a_client_above_its_quota_does_not_keep_memory_from_others() {
    let mut world = World::new();
    world.request(&world::produce());
    world.limit(quota(Kind::RequestTime, 10.0));
    world.request(&world::fetch(0));
    world.turn_took(10_000_000_000);
    let mut large = (40u32 << 20).to_be_bytes().to_vec();
    large.resize(100, 0);
    let first = [world::fetch(0), large.clone()].concat();
    let seconds = world.seconds_until_cut_off(&first, &large);
    assert_eq!(world.throttled(), 1);
    assert!((15..60).contains(&seconds), "closed after {seconds} s");
}

#[test]
fn commits_that_find_no_room_are_answered_before_they_fill_the_memory() {
    let mut world = World::new();
    world.request(&world::find_coordinator());
    let commit = world::large_commit();
    world.request(&commit);
    world.stall();
    // The tails have 32 MiB, and half of that may wait for room.
    let waiting = (0..200).filter(|_| {
        world.comes_from(std::net::Ipv4Addr::LOCALHOST.into());
        !world.is_answered(&commit)
    });
    let waiting = waiting.count();
    assert!((20..60).contains(&waiting), "{waiting} commits wait");
    // No commit waits longer than offsets.commit.timeout.ms.
    let before = world.sent_bytes;
    world.pass(4);
    assert_eq!(world.sent_bytes, before);
    world.pass(1);
    let each = (world.sent_bytes - before) / waiting as u64;
    assert!(each > 0, "all of {waiting} are answered");
    assert_eq!((world.sent_bytes - before) % waiting as u64, 0);
}

#[test]
fn an_address_that_connects_too_often_is_not_served() {
    let mut world = World::new();
    let mut limits = Limits::default();
    limits.set_for_address(None, 1.0);
    world.limit(limits);
    let address = [127, 0, 0, 1].into();
    (0..11).for_each(|_| world.comes_from(address));
    assert!(world.seconds_until_closed() <= 1.0);
}

#[test]
fn names_of_the_cluster_s_quotas_are_known() {
    let entity = [("client-id".to_owned(), None)].into();
    let limits = Limits::of_entities([
        (&entity, "producer_byte_rate", 5.0),
        (&entity, "a_rate_of_tomorrow", 5.0),
    ]);
    assert_eq!(limits, quota(Kind::Produce, 5.0));
    let named = [("user".to_owned(), Some("u".to_owned()))].into();
    let mut expected = Limits::default();
    expected.set(Kind::RequestTime, Part::Named(Arc::from("u")), Part::Absent, 2.0);
    assert_eq!(Limits::of_entities([(&named, "request_percentage", 2.0)]), expected);
}
