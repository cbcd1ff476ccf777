//! A shard's part in broker startup: replays write-ahead logs of previous runs, recovers its
//! partitions, and opens its own write-ahead log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::images::partitions_of;
use super::{Effect, Message, Shard};
use crate::io::{DiskQueue, DiskResult, FileName};
use crate::metadata::Image;
use crate::node::{FoundDirectory, directory_name};
use crate::store::{Owner, Recovery, Returning, Sources};
use crate::trace::Event;
use crate::types::{Lsn, Now, ShardId, Uuid};
use crate::wal::{Replay, Replayed};

/// Startup progress of a shard.
#[derive(Debug, Default)]
pub(super) struct Start {
    replays: BTreeMap<u32, (u64, Replay)>,
    replayed: Vec<(u64, Replayed)>,
    recovery: Option<Recovery>,
    fences: Vec<(u64, Lsn)>,
}

impl Shard {
    /// Replays write-ahead logs of previous runs.
    pub(super) fn replay(&mut self, now: Now, directories: Vec<(u64, FileName)>) {
        for (key, (wal_id, directory)) in (0..).zip(directories) {
            let mut replay = Replay::new(directory);
            let owner = Owner::Replay(key).encode();
            replay.start(&mut DiskQueue::new(owner, &mut self.disk_requests));
            self.start.replays.insert(key, (wal_id, replay));
        }
        self.replays_progressed(now);
    }

    pub(super) fn replay_answered(&mut self, now: Now, key: u32, token: u32, result: DiskResult) {
        let (wal_id, replay) = self.start.replays.get_mut(&key).expect("it asked");
        let wal_id = *wal_id;
        let mut queue = DiskQueue::new(Owner::Replay(key).encode(), &mut self.disk_requests);
        match replay.completed(token, result, &mut queue) {
            Ok(None) => {}
            Ok(Some(replayed)) => {
                self.start.replays.remove(&key);
                self.start.replayed.push((wal_id, replayed));
                self.replays_progressed(now);
            }
            Err(error) => self.fail(error),
        }
    }

    fn replays_progressed(&mut self, _now: Now) {
        if self.start.replays.is_empty() {
            let logs = std::mem::take(&mut self.start.replayed);
            self.send(ShardId::FIRST, Message::Replayed { logs });
        }
    }

    /// Recovers the partitions that this shard owns.
    pub(super) fn recover(
        &mut self,
        now: Now,
        image: Arc<Image>,
        mut sources: Sources,
        fences: &[(u64, Lsn)],
        directories: &[FoundDirectory],
    ) {
        let ids: Vec<Uuid> = image.topics().map(|topic| topic.id).collect();
        self.alter_settings(&image);
        self.parts.topics.update(&image, &ids, &self.parts.settings);
        let (mut returning, mut offline) = (Vec::new(), Vec::new());
        for topic in image.topics() {
            let entry = self.parts.topics.by_id(topic.id).expect("updated");
            for (id, state) in partitions_of(topic).zip(&topic.partitions) {
                let is_elsewhere =
                    self.parts.cluster.is_member && state.log_directory == Uuid::ZERO;
                if is_elsewhere || self.parts.placement.owner(id) != self.parts.shard {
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
        self.take_quotas(&image);
        self.parts.image = image;
        self.start.fences = fences.to_vec();
        let directories = directories.iter().map(|found| found.directory.clone());
        if self.parts.cluster.is_member {
            self.parts.store.join_cluster();
        }
        self.parts.store.open(now, directories.collect());
        self.parts.store.keep(offline.into_iter());
        let mut recovery = Recovery::new(returning, sources.logs_bytes);
        if let Err(fault) = self.parts.store.recover(&mut recovery) {
            return self.fail(fault);
        }
        self.start.recovery = Some(recovery);
    }

    pub(super) fn recovery_answered(&mut self, now: Now, key: u32, token: u32, result: DiskResult) {
        let recovery = self.start.recovery.as_mut().expect("it asked");
        if let Err(fault) = self.parts.store.recovery_completed(recovery, key, token, result, now) {
            self.fail(fault);
        }
    }

    /// Notifies the first shard once the partitions are recovered and the write-ahead log is open.
    pub(super) fn start_progressed(&mut self, _now: Now) {
        let done = self.start.recovery.as_ref().is_some_and(Recovery::is_done);
        if done && self.parts.store.is_open() && self.parts.store.is_kept() {
            self.start.recovery = None;
            let fences = std::mem::take(&mut self.start.fences);
            self.parts.store.recovered(&fences);
            let partitions = self.parts.store.partitions().count();
            self.effects.push(Effect::Log(Event::Recovered { partitions }));
            let has_lost_records = !self.parts.store.has_recovered_all();
            self.send(ShardId::FIRST, Message::Recovered { has_lost_records });
        }
    }

    /// Makes each replica a leader or follower, and starts accepting connections.
    pub(super) fn serve(&mut self, now: Now) {
        self.serving = true;
        if self.parts.cluster.is_member {
            let topics: Vec<Uuid> = self.parts.image.topics().map(|topic| topic.id).collect();
            self.take_roles(now, &topics);
            self.begin_scrubbing(now);
        }
        self.want_moves();
        self.coordinate_all();
        self.effects.push(Effect::Listen);
        self.effects.push(Effect::Log(Event::Serving));
    }
}
