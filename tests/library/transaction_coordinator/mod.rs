//! Tests of the transaction coordinator's state machine: its responses, records and markers, and
//! their order.

mod deposed;
mod host;

use std::sync::Arc;

use millstream::coordinator::transaction::TransactionError::{
    Concurrent, Fenced, InvalidId, InvalidState, NotAdded, NotCoordinator, Unavailable,
    UnknownProducer,
};
use millstream::coordinator::transaction::TransactionProtocol::{self, V1, V2};
use millstream::coordinator::transaction::TransactionStatus::{
    CompleteCommit, Dead, Ongoing, PrepareAbort, PrepareCommit,
};
use millstream::coordinator::transaction::{
    ProducerRequest, TransactionCensus, TransactionMetadata,
};
use millstream::coordinator::{AppendFailure, ReplyId, TransactionalProducer};

use host::TestHost;

const TIMEOUT_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 3_600_000;
const WEEK_MS: u64 = 7 * DAY_MS;
const LAST_EPOCH: i16 = i16::MAX - 1;
const SECOND_ID: TransactionalProducer = TransactionalProducer::new(2, 0);

/// An epoch of the first producer id.
fn epoch(epoch: i16) -> TransactionalProducer {
    TransactionalProducer::new(1, epoch)
}

fn init(expected: Option<TransactionalProducer>) -> ProducerRequest {
    ProducerRequest::Init { timeout_ms: TIMEOUT_MS as i32, expected }
}

fn end(number: i16, commit: bool, protocol: TransactionProtocol) -> ProducerRequest {
    ProducerRequest::End { producer: epoch(number), commit, protocol }
}

fn initialized(first: i16) -> TestHost {
    let mut host = TestHost::new(first);
    assert_eq!(host.ask(init(None)), Ok(epoch(first)));
    host
}

fn ongoing(first: i16, partitions: &str) -> TestHost {
    let mut host = initialized(first);
    host.ask(host.add(epoch(first), partitions)).unwrap();
    host
}

#[test]
fn a_transaction_costs_two_records_and_nothing_leaves_before_their_commits() {
    let mut host = ongoing(0, "t/0 t/1");
    let ended = host.send(end(0, true, V2));
    host.pass(0);
    assert_eq!((host.response(ended), host.markers.len()), (None, 0));
    assert_eq!(host.commit(), [PrepareCommit]);
    assert_eq!(host.response(ended), Some(Ok(epoch(1))));
    let next = ["t/0", "t/1", "t/2"].map(|it| host.send(host.add(epoch(1), it)));
    for _ in 0..2 {
        assert_eq!(host.commit(), [], "a marker is missing");
        assert_eq!(host.answer_marker(true), (epoch(1), true));
    }
    assert_eq!(next.map(|it| host.response(it)), [None; 3]);
    assert_eq!(host.commit(), [Ongoing]);
    assert_eq!(next.map(|it| host.response(it)), [Some(Ok(epoch(1))); 3]);
    let known = host.send(host.add(epoch(1), "t/2"));
    assert_eq!((host.response(known), host.commit()), (Some(Ok(epoch(1))), vec![]));
}

#[test]
fn appends_overlap_and_verifications_wait_for_them() {
    let mut host = initialized(0);
    let [added, other] = ["t/1", "t/2"].map(|it| ProducerRequest::Verify {
        producer: epoch(0),
        partition: host.cluster.partition(it),
    });
    for partition in ["t/0", "t/1"] {
        host.send(host.add(epoch(0), partition));
        host.pass(0);
    }
    let verified = host.send(added.clone());
    assert_eq!((host.response(verified), host.commit()), (None, vec![Ongoing; 2]));
    assert_eq!(host.response(verified), Some(Ok(epoch(0))));
    assert_eq!(host.ask(other), Err(NotAdded));
    host.send(end(0, false, V1));
    host.send(host.add(epoch(0), "t/1"));
    assert_eq!(host.ask(added), Err(Concurrent), "a late batch does not join the next transaction");
}

#[test]
fn a_repeated_commit_is_confirmed_while_a_full_device_refuses_the_rest() {
    for (protocol, next) in [(V1, epoch(0)), (V2, epoch(1))] {
        let mut host = ongoing(0, "t/0");
        host.send(end(0, true, protocol));
        host.commit();
        for is_written in [false, true] {
            host.pass(1_000);
            host.answer_marker(is_written);
            host.answer_appends(Err(AppendFailure::Unavailable));
            let retry = host.send(end(0, true, protocol));
            assert_eq!(host.response(retry), Some(Ok(next)));
        }
    }
}

#[test]
fn every_wait_has_an_end() {
    let mut host = ongoing(0, "t/0");
    let ended = host.send(end(0, true, V1));
    let next = host.send(host.add(epoch(0), "t/0"));
    host.pass(999);
    assert_eq!(host.response(next), None);
    host.pass(1);
    assert_eq!(host.response(next), Some(Err(Concurrent)));
    host.pass(4_000);
    assert_eq!(host.response(ended), Some(Err(Unavailable)));
    let retry = host.send(end(0, true, V1));
    host.restart();
    assert_eq!(host.response(retry), Some(Err(NotCoordinator)));
}

/// Kafka's table of results for EndTxn without an open transaction, also after a restart.
#[test]
fn ending_again_follows_kip_890() {
    let (same, raised, invalid) = (Ok(epoch(1)), Ok(epoch(2)), Err(InvalidState));
    let requests = [(0, false), (1, false), (0, true), (1, true)];
    for (before, expected) in [
        (None, [Err(Fenced), raised, Err(Fenced), invalid]),
        (Some(false), [same, raised, Err(Fenced), invalid]),
        (Some(true), [invalid, raised, same, invalid]),
    ] {
        let results = requests.map(|(number, commit)| {
            let mut host = if before.is_some() { ongoing(0, "t/0") } else { initialized(1) };
            before.map(|commit| host.ask(end(0, commit, V2)));
            host.restart();
            host.ask(end(number, commit, V2))
        });
        assert_eq!(results, expected, "{before:?}");
    }
    let mut host = ongoing(1, "t/0");
    assert_eq!(host.ask(end(1, true, V1)), same);
    assert_eq!(host.ask(end(0, true, V2)), Err(Fenced), "the commit was its successor's");
}

#[test]
fn a_new_producer_aborts_and_fences_the_old_one() {
    let mut host = ongoing(0, "t/0");
    let new = host.send(init(None));
    let late = host.send(end(0, false, V2));
    assert_eq!(host.commit(), [PrepareAbort]);
    assert_eq!((host.response(new), host.answer_marker(true)), (None, (epoch(1), false)));
    host.settle();
    assert_eq!([new, late].map(|it| host.response(it).unwrap()), [Ok(epoch(2)), Err(Fenced)]);
    host.ask(host.add(epoch(2), "t/0")).unwrap();
    assert_eq!(host.ask(init(Some(epoch(0)))), Err(Fenced));
    assert_eq!(host.ask(end(2, true, V1)), Ok(epoch(2)), "the zombie has aborted nothing");
}

#[test]
fn a_producer_renews_its_epoch_once_however_often_it_retries() {
    for (first, next) in [(0, epoch(1)), (LAST_EPOCH, SECOND_ID)] {
        for mut host in [initialized(first), ongoing(first, "t/0")] {
            assert_eq!([(); 3].map(|()| host.ask(init(Some(epoch(first))))), [Ok(next); 3]);
            host.ask(init(None)).unwrap();
            assert_eq!(host.ask(init(Some(epoch(first)))), Err(Fenced));
        }
    }
}

#[test]
fn markers_resume_after_a_restart_and_exhausted_epochs_bring_a_new_id() {
    let mut host = ongoing(LAST_EPOCH, "t/0");
    let ended = host.send(end(LAST_EPOCH, true, V2));
    host.commit();
    assert_eq!(host.response(ended), Some(Ok(SECOND_ID)));
    host.restart();
    assert_eq!(host.answer_marker(true), (epoch(i16::MAX), true));
    assert_eq!(host.commit(), [CompleteCommit]);
    host.restart();
    assert_eq!(host.ask(end(LAST_EPOCH, true, V2)), Ok(SECOND_ID));
    assert_eq!(host.ask(host.add(epoch(LAST_EPOCH), "t/0")), Err(UnknownProducer));
    assert_eq!(host.ask(host.add(SECOND_ID, "t/0")), Ok(SECOND_ID));
}

#[test]
fn failed_records_and_markers_are_repeated_until_the_topic_is_gone() {
    let mut host = ongoing(0, "t/0 u/0");
    let ended = host.send(end(0, true, V1));
    host.answer_appends(Err(AppendFailure::Unavailable));
    assert_eq!(host.response(ended), Some(Err(Unavailable)));
    assert_eq!((host.commit(), host.markers.len()), (vec![], 0));
    host.pass(1_000);
    assert_eq!(host.commit(), [PrepareCommit]);
    host.answer_marker(true);
    for _ in 0..300 {
        host.answer_marker(false);
        assert!(host.markers.is_empty());
        host.pass(1_000);
    }
    host.answer_marker(false);
    host.cluster.delete("u");
    host.machine.metadata_changed(&host.cluster.image);
    host.pass(1_000);
    assert_eq!(host.commit(), [CompleteCommit]);
}

#[test]
fn the_timeout_runs_from_the_first_partition_and_across_restarts() {
    for (first, next) in [(0, epoch(1)), (LAST_EPOCH, SECOND_ID)] {
        let mut host = ongoing(first, "t/0");
        host.pass(TIMEOUT_MS - 1);
        host.ask(host.add(epoch(first), "t/1")).unwrap();
        host.restart();
        assert_eq!(host.commit(), []);
        host.pass(1);
        assert_eq!(host.commit(), [PrepareAbort]);
        assert_eq!(host.answer_marker(true), (epoch(first + 1), false));
        assert_eq!(host.ask(end(first, true, V2)), Err(Fenced));
        assert_eq!(host.ask(init(Some(epoch(first)))), Ok(next));
    }
}

#[test]
fn ids_are_bounded_and_expiry_makes_room() {
    let mut host = initialized(0);
    let refused = (0..10_000).find_map(|number| {
        host.id = number.to_string().into();
        host.ask(init(None)).err()
    });
    let ids = host.machine.census().ids;
    assert!(refused == Some(Unavailable) && ids > 1_500, "{refused:?} at {ids}");
    host.pass(WEEK_MS - 1);
    host.restart();
    assert_eq!(host.commit(), []);
    host.pass(1);
    assert_eq!(host.commit(), vec![Dead; ids]);
    assert_eq!(
        (host.machine.census(), host.machine.deadline()),
        (TransactionCensus::default(), None)
    );
    host.restart();
    host.id = "id".into();
    assert_eq!(host.ask(host.add(epoch(0), "t/0")), Err(UnknownProducer));
    assert_ne!(host.ask(init(Some(epoch(0)))).unwrap().id, epoch(0).id);
    host.id = "x".repeat(32 << 10).into();
    assert_eq!(host.ask(init(None)), Err(InvalidId));
}

/// Initializes a new transactional id each millisecond until one is refused, and returns their
/// producers. The oldest id's name sorts last.
fn fill(host: &mut TestHost) -> Vec<TransactionalProducer> {
    let granted = (0..10_000).map_while(|number| {
        host.pass(1);
        host.id = old_id(number);
        host.ask(init(None)).ok()
    });
    granted.collect()
}

fn old_id(number: usize) -> Arc<str> {
    format!("old-{:05}", 99_999 - number).into()
}

fn new_id(host: &mut TestHost, number: usize) -> ReplyId {
    host.id = format!("new-{number:05}").into();
    host.send(init(None))
}

/// The ids whose latest record is a tombstone, in the order of those records.
fn tombstones(host: &TestHost) -> Vec<Arc<str>> {
    let dead = host.log.iter().filter(|record| record.value.is_none());
    dead.map(|it| TransactionMetadata::decode(&it.key, None).unwrap().unwrap().0.into()).collect()
}

#[test]
fn a_new_id_takes_the_place_of_the_oldest_one_that_has_been_idle_for_a_day() {
    for restarts in [false, true] {
        let mut host = TestHost::new(0);
        let old = fill(&mut host);
        host.pass(DAY_MS - old.len() as u64 - 1);
        let early = new_id(&mut host, 0);
        assert_eq!(host.response(early), Some(Err(Unavailable)));
        host.pass(3_600_000);
        if restarts {
            host.restart();
        }
        // The two oldest are in use again: one transaction is open, and one waits for its marker.
        for number in [0, 1] {
            host.id = old_id(number);
            host.ask(host.add(old[number], "t/0")).unwrap();
        }
        host.send(ProducerRequest::End { producer: old[1], commit: true, protocol: V2 });
        host.commit();
        let granted = (0..10_000).take_while(|number| {
            let reply = new_id(&mut host, *number);
            host.commit();
            host.response(reply).unwrap().is_ok()
        });
        assert!((old.len() - 4..old.len()).contains(&granted.count()));
        let mut expired = tombstones(&host);
        // Tombstones of the same turn are ordered by name.
        expired[..2].sort_by(|one, other| other.cmp(one));
        assert_eq!(expired, (2..old.len()).map(old_id).collect::<Vec<_>>());
        let census = host.machine.census();
        assert_eq!((census.open, census.ending, census.expired_bytes), (1, 1, 0));
        host.restart();
        assert_eq!(host.machine.census(), census);
        host.id = old_id(2);
        assert_eq!(host.ask(host.add(old[2], "t/0")), Err(UnknownProducer));
    }
}

#[test]
fn ids_stay_bounded_while_tombstones_cannot_be_written() {
    let mut host = TestHost::new(0);
    let old = fill(&mut host).len();
    host.pass(DAY_MS);
    let replies: Vec<ReplyId> = (0..old).map(|number| new_id(&mut host, number)).collect();
    let admitted = replies.iter().filter(|reply| host.response(**reply).is_none()).count();
    assert!((old / 4..old / 2).contains(&admitted), "{admitted} beside {old}");
    host.settle();
    assert!(tombstones(&host).len() <= admitted + 1);
    assert!(host.ask(init(None)).is_ok());
}

#[test]
fn damaged_records_never_stop_the_coordinator() {
    let mut host = ongoing(0, "t/0 u/0");
    let intact = host.log.pop().unwrap();
    for at in 0..intact.value.as_ref().unwrap().len() {
        for byte in [0, 2, 4, 7, 0x7f, 0x80, 0xff] {
            let mut record = intact.clone();
            record.value.as_mut().unwrap()[at] = byte;
            if TransactionMetadata::decode(&record.key, record.value.as_deref()).is_ok() {
                host.log = vec![record];
                host.restart();
                assert!(host.ask(init(None)).is_ok(), "{byte} at {at}");
            }
        }
    }
}
