//! The model of a site, which is one cluster of a mirrored run. It learns the logs from the
//! replicas' memory after each turn, so it has batches that no client has read.

mod counts;
mod history;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub use self::counts::MirrorCounts;
pub(crate) use self::counts::SwitchStep;
use self::history::EMPTY_HISTORY;
pub(crate) use self::history::{BatchRole, CommittedLog, LogHistory, SeenBatch, SeenRecord};
use crate::check::{faithful, new_producers, read_only};
use crate::config::{MirrorState, TopicMirror};
use crate::log::{Log, Place};
use crate::metadata::{Image, Topic};
use crate::model::{Cleanup, Identity};
use crate::partition::Partition;
use crate::protocol::ErrorCode;
use crate::record::{BatchHeader, Batches, HEADER_BYTES};
use crate::report::Violation;
use crate::shard::{Shard, Stage};
use crate::types::{LeaderEpoch, Offset, Position, TopicPartition};

/// A change of settings for the administrator to send once. A value of `None` deletes.
#[derive(Clone, Debug)]
pub(crate) struct SettingsOrder {
    /// `None` for the whole cluster.
    pub(crate) topic: Option<Arc<str>>,
    pub(crate) changes: Vec<(String, Option<String>)>,
}

/// A replica after its previous turn.
#[derive(Clone, Copy, Debug, Default)]
struct WatchedReplica {
    end: Offset,
    /// Where its next batch goes, unless that begins a segment.
    place: Place,
    led_epoch: Option<LeaderEpoch>,
    shard: u16,
}

/// A leader that has left its shard or stepped down. The commit of its last turn is not seen until a shard
/// leads the partition again, so the check of its acknowledgements waits.
#[derive(Clone, Debug, Default)]
struct DepartedLeader {
    epoch: Option<LeaderEpoch>,
    unchecked: Vec<((i64, Identity), Cleanup)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SiteModel {
    /// The client number in the records of the site's own producer.
    pub(crate) client: u32,
    pub(crate) elects_uncleanly: bool,
    pub(crate) logs: BTreeMap<TopicPartition, LogHistory>,
    replicas: BTreeMap<(usize, TopicPartition), WatchedReplica>,
    departed: BTreeMap<TopicPartition, DepartedLeader>,
    /// The steps of switches since the last event, each with the node that took it.
    pub(crate) steps: Vec<(SwitchStep, usize)>,
    pub(crate) orders: VecDeque<SettingsOrder>,
    pub(crate) last_refusal: Option<String>,
    /// The offsets of the audited group: the last sent at the origin, the last read at a target.
    pub(crate) offsets: BTreeMap<TopicPartition, i64>,
    /// The highest offsets that the audited group has sent to the origin.
    pub(crate) highest_offsets: BTreeMap<TopicPartition, i64>,
    /// Set if the audited group is also rewound.
    pub(crate) rewinds: bool,
    /// Set once the audited group has been told to stop.
    pub(crate) keeps_offsets: bool,
    /// Set at the origin once a reverse has begun.
    pub(crate) is_closing: bool,
    /// Set while the world has yet to retire the client that [`Self::turns_away`] has just noticed.
    pub(crate) has_turned_away: bool,
    /// The partitions that have acknowledged a batch of the site's own producer.
    pub(crate) written: BTreeSet<TopicPartition>,
    /// Set once the copies are final, so that the reader begins its last pass.
    pub(crate) is_settled: bool,
    pub(crate) counts: MirrorCounts,
}

/// The topics that a mirror has created.
pub(crate) fn mirrored_topics(image: &Image) -> impl Iterator<Item = (&Topic, TopicMirror)> {
    image.topics().filter_map(|topic| Some((&**topic, TopicMirror::read(&topic.settings)?)))
}

/// The batches from `place` on. A batch stays in memory at least for the turn of its append.
fn bytes_in_memory(log: &Log, place: Place) -> Vec<u8> {
    let mut bytes = Vec::new();
    for base in log.segment_bases().filter(|base| *base >= place.segment_base_offset) {
        let mut at = place.max(Place { segment_base_offset: base, position: Position::ZERO });
        while let Some(Ok(header)) =
            log.in_memory(at, HEADER_BYTES).map(|it| BatchHeader::decode(&it))
        {
            bytes.extend(log.in_memory(at, header.total_bytes()).unwrap_or_default());
            at.position = at.position.plus(header.total_bytes() as u64);
        }
    }
    bytes
}

impl SiteModel {
    pub(crate) fn history(&self, id: TopicPartition) -> &LogHistory {
        self.logs.get(&id).unwrap_or(&EMPTY_HISTORY)
    }

    /// Whether `error` tells a client that a reverse has closed its topic. The client then leaves.
    pub(crate) fn turns_away(&mut self, error: i16) -> bool {
        self.has_turned_away |= self.is_closing && error == ErrorCode::PolicyViolation.code();
        self.has_turned_away
    }

    pub(crate) fn acknowledged(
        &mut self,
        id: TopicPartition,
        record: (i64, Identity),
        cleanup: Cleanup,
    ) -> Result<(), String> {
        self.written.insert(id);
        let is_unseen = record.0 >= self.history(id).log().end().get();
        if let Some(leader) = self.departed.get_mut(&id).filter(|_| is_unseen) {
            leader.unchecked.push((record, cleanup));
            return Ok(());
        }
        new_producers::check_acknowledged(self.history(id), record, cleanup)
    }

    /// Call after each turn of each shard.
    pub(crate) fn observe(
        &mut self,
        (node, number): (usize, u16),
        shard: &Shard,
    ) -> Result<(), Violation> {
        for (&(owner, id), replica) in &self.replicas {
            if (owner, replica.shard) == (node, number)
                && replica.led_epoch.is_some()
                && shard
                    .store()
                    .slot(id)
                    .is_none_or(|slot| !shard.store().partition(slot).is_leader())
            {
                let leader = self.departed.entry(id).or_default();
                leader.epoch = leader.epoch.max(replica.led_epoch);
            }
        }
        let has_started = shard.stage() != Stage::Starting;
        for replica in shard.store().partitions() {
            let topic = shard.image().topic(replica.id.topic);
            let Some(topic) = topic.filter(|it| !it.name.starts_with("__")) else { continue };
            let (end, place) = (replica.end().offset, replica.log.end());
            let led_epoch = (has_started && replica.is_leader()).then_some(replica.leader_epoch);
            let before = self.replicas.insert(
                (node, replica.id),
                WatchedReplica { end, place, led_epoch, shard: number },
            );
            if has_started {
                self.observe_replica(node, topic, replica, before.unwrap_or_default()).map_err(
                    |it| {
                        let message =
                            format!("{}-{} {}", topic.name, replica.id.partition, it.message);
                        Violation { message, ..it }
                    },
                )?;
            }
        }
        Ok(())
    }

    fn observe_replica(
        &mut self,
        node: usize,
        topic: &Topic,
        replica: &Partition,
        before: WatchedReplica,
    ) -> Result<(), Violation> {
        if replica.end().offset > before.end {
            self.observe_appends(node, topic, replica, before)?;
        }
        let history = self.logs.entry(replica.id).or_default();
        let version = |epoch: LeaderEpoch| self.elects_uncleanly.then_some(epoch);
        if let Some(epoch) = before.led_epoch.filter(|_| !replica.is_leader()) {
            // The leader may have raised and shown its high watermark earlier in its last turn.
            history.commit(replica, version(epoch));
        }
        if replica.is_leader() {
            let reset = history.reset;
            history.commit(replica, version(replica.leader_epoch));
            // A new leader's high watermark may still lag.
            if replica.high_watermark().offset == replica.end().offset
                && let Entry::Occupied(departed) = self.departed.entry(replica.id)
                && departed.get().epoch <= Some(replica.leader_epoch)
            {
                for (record, cleanup) in departed.remove().unchecked {
                    new_producers::check_acknowledged(history, record, cleanup)
                        .map_err(Violation::of("new_producers"))?;
                }
            }
            if history.reset != reset
                && TopicMirror::state_of(&topic.settings) == Some(MirrorState::Switching)
            {
                self.steps.push((SwitchStep::Committed, node));
            }
            let start = replica.log_start();
            if start > history.start {
                let first = history.log().since(start).first();
                self.counts.starts_inside_batches +=
                    u64::from(first.is_some_and(|it| it.header.base_offset < start));
                history.start = start;
            }
        }
        new_producers::check_replica(history, replica).map_err(Violation::of("new_producers"))
    }

    fn observe_appends(
        &mut self,
        node: usize,
        topic: &Topic,
        replica: &Partition,
        before: WatchedReplica,
    ) -> Result<(), Violation> {
        let history = self.logs.entry(replica.id).or_default();
        let state = TopicMirror::read(&topic.settings).map(|it| it.state);
        let has_led = replica.is_leader() && before.led_epoch == Some(replica.leader_epoch);
        let mut end = before.end.max(replica.log.start_offset());
        let bytes = bytes_in_memory(&replica.log, before.place);
        for batch in Batches::new(&bytes).filter(|it| it.header().next_offset() > before.end) {
            let header = batch.header();
            let follows = std::mem::replace(&mut end, header.next_offset()).min(header.base_offset);
            if has_led {
                faithful::check_epoch(header, replica).map_err(Violation::of("faithful"))?;
            } else if history.has(header) {
                continue;
            }
            let is_first = follows <= history.start.max(replica.log_start());
            let seen = SeenBatch {
                follows,
                is_first,
                state,
                ..SeenBatch::new(&batch).map_err(Violation::of("contents"))?
            };
            if state == Some(MirrorState::Switching) && seen.role != BatchRole::Records {
                self.steps.push((SwitchStep::Appended, node));
                self.counts.aborts += u64::from(seen.role == BatchRole::Abort);
            }
            self.counts.gaps += u64::from(follows < header.base_offset && !is_first);
            self.counts.batches += u64::from(state == Some(MirrorState::Copying));
            read_only::check(&seen, self.client).map_err(Violation::of("read_only"))?;
            history.append(seen);
        }
        Ok(())
    }
}
