//! The table, tails, directories, archives, watermarks, roles and reads.

use crate::io::{DiskError, DiskOp, FileName};
use crate::log::{Read, ReadLimits};
use crate::store::append::AppendClass;
use crate::store::directories::Offline;
use crate::store::lane::LaneIndex;
use crate::store::reading::Reading;
use crate::store::roles::Roles;
use crate::store::table::Claim;
use crate::store::watermarks::Watermarks;
use crate::store::{
    AppendBarrier, AppendError, Appended, LogQuery, Outcome, Owner, ReadFailure, StoreEvent,
};
use crate::types::{Lsn, Offset};

use super::{Inputs, KIB, REPLY, SLOT};

#[test]
fn an_unlisted_partition_is_not_checkpointed_and_still_awaits_its_requests() {
    let Inputs { mut table, mut out, id, .. } = Inputs::new();
    assert_eq!((table.slot(id), table.changed(LaneIndex::FIRST)), (Some(SLOT), &[SLOT][..]));
    out.queue(Owner::Scrub(SLOT)).push(0, DiskOp::Remove { path: FileName::new("a") });
    table.unlist(SLOT);
    assert!(table.slot(id).is_none() && table.changed(LaneIndex::FIRST).is_empty());
    assert!(table.awaits_disk(SLOT, &out), "queued");
    out.requests().clear();
    table.request_sent(Owner::Scrub(SLOT));
    assert!(table.awaits_disk(SLOT, &out), "in flight");
    table.request_completed(Owner::Scrub(SLOT));
    assert!(!table.awaits_disk(SLOT, &out));
}

#[test]
fn only_the_holder_of_a_claim_frees_the_segments() {
    let partition = &mut Inputs::new().table[SLOT];
    partition.claim(Claim::Compaction);
    partition.release(Claim::Move);
    assert!(!partition.has_free_segments());
    partition.release(Claim::Compaction);
    assert!(partition.has_free_segments());
}

#[test]
fn tails_give_memory_back_only_once_it_is_synced() {
    let mut it = Inputs::new();
    (0..20).for_each(|_| it.append(10 * KIB));
    assert!(!it.tails.make_free(100 * KIB, &mut it.table));
    it.seal();
    assert!(it.tails.make_free(100 * KIB, &mut it.table));
}

#[test]
fn a_failed_space_check_fails_every_directory_but_the_first() {
    let (mut it, error) = (Inputs::new(), DiskError::Other(5));
    it.directories.tick(it.directories.deadline().unwrap(), &mut it.out);
    let token = it.out.requests()[0].token;
    assert_eq!(it.directories.completed(0, token, Err(error), &mut it.out), Ok(true));
    assert_eq!(it.directories.completed(1, token, Err(error), &mut it.out), Err(error));
}

#[test]
fn an_archive_waits_for_space_and_frees_its_partition_with_its_last_result() {
    let (mut it, mut offline) = (Inputs::new(), Offline::default());
    it.append(KIB);
    offline.close(SLOT, Lsn::new(0));
    offline.keep_closed(&mut it.table);
    offline.next_archive(100, it.is_recovered, &it.config, &mut it.out);
    assert!(it.next_result().is_none() && !offline.is_settled());
    offline.retry();
    offline.next_archive(1 << 20, it.is_recovered, &it.config, &mut it.out);
    let mut freed = None;
    while let Some((_, token, result)) = it.next_result() {
        assert_eq!(freed, None);
        freed = offline.completed(token, result, it.is_recovered, &mut it.out).unwrap();
    }
    assert_eq!((freed, offline.is_settled()), (Some(vec![SLOT]), true));
}

#[test]
fn an_acknowledgement_waits_for_the_followers() {
    let (mut it, mut watermarks) = (Inputs::new(), Watermarks::default());
    watermarks.set_replicated(SLOT, Some(Offset::ZERO), &mut it.table, &mut it.out);
    it.append(1);
    let outcome =
        watermarks.acknowledge(SLOT, Some(REPLY), Appended::default(), it.is_stopping, &it.table);
    watermarks.show(SLOT, &mut it.table, &mut it.out);
    assert!(outcome == Outcome::Pending && it.out.events().is_empty());
    watermarks.set_replicated(SLOT, Some(Offset::new(1)), &mut it.table, &mut it.out);
    assert!(matches!(it.out.events()[..], [StoreEvent::Appended(REPLY, Ok(_))]));
}

#[test]
fn a_barrier_refuses_producers_but_not_the_end_of_a_transaction() {
    let (mut it, mut roles) = (Inputs::new(), Roles::default());
    let header = it.batch(1).0.header;
    roles.bar(it.id, Some(AppendBarrier::Replaced));
    let mut admit =
        |class| roles.admit(class, &mut it.table[SLOT], &header, None, it.now, &mut it.out);
    assert_eq!(admit(&AppendClass::Ordinary), Err(AppendError::Barred(AppendBarrier::Replaced)));
    assert_eq!(admit(&AppendClass::Decision), Ok(()));
}

#[test]
fn a_read_fails_if_its_partition_goes_while_it_waits_for_the_disk() {
    let (mut it, mut reading) = (Inputs::new(), Reading::default());
    it.add_segments(3);
    it.tails.relieve(&mut it.table);
    let end = it.table[SLOT].high_watermark();
    let limits = ReadLimits { offset: Offset::ZERO, end, bytes_max: 1, first_whole: true };
    reading.enqueue(SLOT, LogQuery::Read(Read::new(limits)), REPLY, &mut it.table, &mut it.out);
    it.table.unlist(SLOT);
    let Owner::Read(key) = Owner::decode(it.out.requests()[0].owner) else { panic!("no read") };
    reading.completed(key, Err(DiskError::NotFound), &mut it.table, &mut it.out);
    assert!(matches!(it.out.events()[..], [StoreEvent::Read(REPLY, _, Err(ReadFailure::Gone))]));
    assert!(!reading.has(SLOT));
}
