//! A shard's part in broker startup: replays write-ahead logs of previous runs, recovers its
//! partitions, and opens its own write-ahead log.

use std::collections::BTreeMap;

use super::images::partitions_of;
use super::{Effects, Message};
use crate::io::{DiskError, DiskQueue, DiskResult};
use crate::node::{EarlierLog, FoundDirectory, directory_name};
use crate::partitions::ShardView;
use crate::store::{Owner, Recovery, Returning, Sources, Store};
use crate::trace::Event;
use crate::types::{Lsn, Now, ShardId, Uuid};
use crate::wal::{Replay, ReplayError, Replayed};

/// Startup progress of a shard.
#[derive(Debug, Default)]
pub(super) struct Startup {
    replays: BTreeMap<u32, (EarlierLog, Replay)>,
    replayed: Vec<(u64, Result<Replayed, DiskError>)>,
    recovery: Option<Recovery>,
    fences: Vec<(u64, Lsn)>,
}

impl Startup {
    /// Replays write-ahead logs of previous runs.
    pub(super) fn replay(&mut self, logs: Vec<EarlierLog>, effects: &mut Effects) {
        for (key, log) in (0..).zip(logs) {
            let generation = log.lane_generation.unwrap_or(1);
            let mut replay = Replay::new(log.directory.clone()).starting_at(generation);
            let owner = Owner::Replay(key).encode();
            replay.start(&mut DiskQueue::new(owner, &mut effects.disk_requests));
            self.replays.insert(key, (log, replay));
        }
        self.replays_progressed(effects);
    }

    pub(super) fn replay_answered(
        &mut self,
        key: u32,
        token: u32,
        result: DiskResult,
        effects: &mut Effects,
    ) {
        let (log, replay) = self.replays.get_mut(&key).expect("it asked");
        let mut queue = DiskQueue::new(Owner::Replay(key).encode(), &mut effects.disk_requests);
        let replayed = match replay.completed(token, result, &mut queue) {
            Ok(None) => return,
            Ok(Some(replayed)) => Ok(replayed),
            // A failing disk takes only its own directory offline.
            Err(ReplayError::Disk { error, .. })
                if log.lane_generation.is_some() && error != DiskError::TooManyOpenFiles =>
            {
                Err(error)
            }
            Err(error) => return effects.fail(error),
        };
        self.replayed.push((log.wal_id, replayed));
        self.replays.remove(&key);
        self.replays_progressed(effects);
    }

    fn replays_progressed(&mut self, effects: &mut Effects) {
        if self.replays.is_empty() {
            let logs = std::mem::take(&mut self.replayed);
            effects.send(ShardId::FIRST, Message::Replayed { logs });
        }
    }

    pub(super) fn recovery_answered(
        &mut self,
        now: Now,
        key: u32,
        token: u32,
        result: DiskResult,
        store: &mut Store,
        effects: &mut Effects,
    ) {
        let recovery = self.recovery.as_mut().expect("it asked");
        if let Err(fault) = store.recovery_completed(recovery, key, token, result, now) {
            effects.fail(fault);
        }
    }

    /// Notifies the first shard once the partitions are recovered and the write-ahead log is open.
    #[inline]
    pub(super) fn progressed(&mut self, store: &mut Store, effects: &mut Effects) {
        let done = self.recovery.as_ref().is_some_and(Recovery::is_done);
        if done && store.is_open() && store.is_kept() {
            if !store.has_room_for_fences(self.fences.len()) {
                if store.wal().is_starved() {
                    effects.fail(
                        "no room to begin a write-ahead log after many interrupted starts: \
                         free space in the first log directory",
                    );
                }
                return;
            }
            self.recovery = None;
            let fences = std::mem::take(&mut self.fences);
            store.recovered(&fences);
            let partitions = store.partitions().count();
            effects.log(Event::Recovered { partitions });
            let missing = store.missing_records();
            effects.send(ShardId::FIRST, Message::Recovered { missing });
        }
    }

    /// Recovers the partitions of the current image that this shard owns.
    pub(super) fn recover(
        &mut self,
        now: Now,
        mut sources: Sources,
        fences: &[(u64, Lsn)],
        directories: &[FoundDirectory],
        view: &ShardView,
        store: &mut Store,
    ) -> Result<(), String> {
        let (mut returning, mut offline) = (Vec::new(), Vec::new());
        for topic in view.image.topics() {
            let entry = view.topics.by_id(topic.id).expect("updated");
            for (id, state) in partitions_of(topic).zip(&topic.partitions) {
                let is_elsewhere = view.cluster.is_member && state.log_directory == Uuid::ZERO;
                if is_elsewhere || view.placement.owner(id) != view.shard {
                    continue;
                }
                let name = directory_name(topic, id);
                let log_directory = state.log_directory;
                let mut source = sources.partitions.remove(&id).unwrap_or_default();
                source.keep_generation(id, state.replica_generation);
                let Some(home) = directories.iter().find(|it| it.directory.id == log_directory)
                else {
                    offline.push(source);
                    continue;
                };
                returning.push(Returning {
                    id,
                    settings: entry.partition_settings(id.partition),
                    leader_epoch: state.leader_epoch,
                    source,
                    has_directory: home.names.contains(&name),
                    log_directory,
                    name,
                });
            }
        }
        self.fences = fences.to_vec();
        let directories = directories.iter().map(|found| found.directory.clone());
        if view.cluster.is_member {
            store.join_cluster();
        }
        store.open(now, directories.collect());
        store.set_frugal(sources.is_trimmed);
        store.inherit_claims(sources.lanes);
        store.keep(offline.into_iter());
        let mut recovery = Recovery::new(returning, sources.logs_bytes);
        store.recover(&mut recovery).map_err(|fault| fault.to_string())?;
        self.recovery = Some(recovery);
        Ok(())
    }
}
