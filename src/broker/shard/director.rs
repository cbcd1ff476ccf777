//! The first shard's other duties: it keeps the journal of the broker's image, publishes each image to
//! all shards, and leads the start and the stop. A standalone broker decides the journal's entries
//! here; in a cluster they are projected from the metadata log (`cluster/membership.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::boot::{Asked, Boot, CLEAN_MARKER, WAL};
use super::{Effect, Exit, FoundDirectory, Message, Shard};
use crate::balance::home;
use crate::controller::{self, Answer, Command, Decision};
use crate::formats::VERSION;
use crate::handlers::Identity;
use crate::io::{DiskOp, FileName};
use crate::metadata::{Broker, Image, LogIndex, MetadataEntry, MetadataRecord};
use crate::node::{Journal, JournalOutput, JournalStart};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::store::{Reply, Sources, Store, clean_marker};
use crate::trace::Event;
use crate::types::{BrokerEpoch, CollectTree as _, Now, ShardId, Uuid};
use crate::wal::{Replayed, ReplayedEntry};

#[derive(Debug)]
pub(super) struct Director {
    pub(super) root: FileName,
    pub(super) boot: Boot,
    pub(super) journal: Journal,
    shards: u16,
    identity: Identity,
    prng: Prng,
    /// Commands that found no room in the write-ahead log.
    waiting: Vec<(Option<Reply>, Command)>,
    replayed: Vec<(u64, Replayed)>,
    replays_missing: u16,
    recoveries_missing: u16,
    pub(super) drains_missing: u16,
    stops_missing: u16,
    /// The broker has registered, and everybody knows.
    registered: bool,
}

impl Director {
    pub(super) fn new(
        root: FileName,
        boot: Boot,
        shards: u16,
        identity: Identity,
        prng: Prng,
    ) -> Self {
        Self {
            journal: Journal::new(root.clone(), shards),
            root,
            boot,
            shards,
            identity,
            prng,
            waiting: Vec::new(),
            replayed: Vec::new(),
            replays_missing: shards,
            recoveries_missing: shards,
            drains_missing: shards,
            stops_missing: shards,
            registered: false,
        }
    }
}

impl Shard {
    pub(super) fn director(&mut self) -> &mut Director {
        self.director.as_mut().expect("only the first shard directs")
    }

    /// Hands a command to the controller, wherever it is.
    pub(super) fn route_command(&mut self, now: Now, reply: Option<Reply>, command: Command) {
        let local = match self.parts.cluster.is_member {
            true => self.forward_command(now, reply, command),
            false => Some(command),
        };
        let Some(command) = local else { return };
        if self.director.is_none() {
            return self.send(ShardId::FIRST, Message::Command { reply, command });
        }
        self.propose(now, reply, &command);
    }

    fn propose(&mut self, now: Now, reply: Option<Reply>, command: &Command) {
        if self.director().journal.is_closing() {
            // The last checkpoint may have been taken: what is logged behind it would be forgotten.
            return;
        }
        let Decision { records, answer } = self.decide(command);
        if records.is_empty() {
            if let Some(reply) = reply {
                self.deliver_command(now, reply, answer);
            }
            return;
        }
        let answer = reply.map(|reply| (reply, answer));
        let director = self.director.as_mut().expect("only the first shard directs");
        if !director.journal.write(&mut self.parts.store, records, answer) {
            // Decided anew when there is room: until then nothing of it counts.
            director.waiting.push((reply, command.clone()));
        }
        self.carry_out_journal(now);
    }

    /// Gives an input to the journal, on the first shard only, and carries out its outputs.
    pub(super) fn with_journal(&mut self, now: Now, input: impl FnOnce(&mut Journal, &mut Store)) {
        let Some(director) = &mut self.director else { return };
        input(&mut director.journal, &mut self.parts.store);
        self.carry_out_journal(now);
    }

    pub(super) fn carry_out_journal(&mut self, now: Now) {
        while let Some(output) = self.director().journal.next_output() {
            match output {
                JournalOutput::Disk(request) => self.disk_requests.push(request),
                JournalOutput::Log(event) => self.effects.push(Effect::Log(event)),
                JournalOutput::Publish { image, changed } => self.send_to_all(|| Message::Image {
                    image: Arc::clone(&image),
                    changed: Arc::clone(&changed),
                }),
                JournalOutput::Applied(answer) => self.entry_applied(now, answer),
                JournalOutput::SnapshotDurable => self.snapshot_durable(now),
                JournalOutput::Closed => self.parts.store.stop(now),
                JournalOutput::Failed(reason) => self.fail(reason),
            }
        }
    }

    fn decide(&mut self, command: &Command) -> Decision {
        let director = self.director.as_mut().expect("only the first shard directs");
        let policy = self.parts.policy();
        controller::decide(director.journal.head(), &policy, &mut director.prng, command)
    }

    /// Takes up commands that found no room in the write-ahead log.
    pub(super) fn propose_waiting(&mut self, now: Now) {
        let Some(director) = &mut self.director else { return };
        for (reply, command) in std::mem::take(&mut director.waiting) {
            self.propose(now, reply, &command);
        }
    }

    /// Tells the shards what has been decided.
    pub(super) fn metadata_decided(&mut self, now: Now) {
        let Some(director) = &mut self.director else { return };
        director.journal.take_committed(&self.parts.store);
        self.publish(now);
    }

    /// Images wait during a transfer, so that its source and its target have the same one.
    pub(super) fn publish(&mut self, now: Now) {
        if !self.balancing.is_transferring() {
            self.director().journal.publish();
        }
        self.carry_out_journal(now);
    }

    /// A shard lives by an image.
    pub(super) fn image_applied(&mut self, now: Now, index: u64) {
        self.with_journal(now, |journal, _| journal.image_applied(index));
        self.publish(now);
    }

    /// The first entry of a standalone broker is its registration, after which all shards serve.
    fn entry_applied(&mut self, now: Now, answer: Option<(Reply, Answer)>) {
        if let Some((reply, answer)) = answer {
            self.deliver_command(now, reply, answer);
        }
        if !self.director().registered && !self.parts.cluster.is_member {
            self.director().registered = true;
            self.send_to_all(|| Message::Serve);
        }
    }

    /// Changes the image by an entry that only the next snapshot makes durable.
    pub(super) fn apply_before_recovery(
        &mut self,
        image: &Image,
        records: Vec<MetadataRecord>,
    ) -> Arc<Image> {
        let at = LogIndex { term: self.boot().term, index: image.at.index + 1 };
        let image = image.apply(&MetadataEntry { at, records });
        Arc::new(image.expect("the records change what the image has"))
    }

    pub(super) fn begin_journal(&mut self, image: Arc<Image>) {
        let Director { boot, journal, .. } = self.director();
        let (snapshots, is_amended) = (std::mem::take(&mut boot.snapshots), boot.amended.is_some());
        journal.begin(JournalStart { term: boot.term, image, snapshots, is_amended });
    }

    /// A shard has read its share of the write-ahead logs.
    pub(super) fn replayed(&mut self, now: Now, logs: Vec<(u64, Replayed)>) {
        let director = self.director();
        director.replayed.extend(logs);
        director.replays_missing -= 1;
        if director.replays_missing > 0 {
            return;
        }
        let mut sources = match Sources::of(std::mem::take(&mut director.replayed), now) {
            Ok(sources) => sources,
            Err(damaged) => return self.fail(damaged),
        };
        let metadata = std::mem::take(&mut sources.metadata);
        let restored = self.restore_image(metadata);
        let damaged = self.boot().damaged.take();
        match (restored, damaged) {
            (Ok(image), Some(damaged))
                if image.at.index >= damaged.index || planted(Bug::BelieveOldSnapshot) =>
            {
                // Nothing is missing: the next snapshot takes its place.
                let problem = "damaged; the write-ahead logs have all that was in it".to_owned();
                let event = Event::LogDamaged { directory: damaged.path.to_string(), problem };
                self.effects.push(Effect::Log(event));
                self.accept_image(now, image, sources);
            }
            (_, Some(damaged)) => self.fail(damaged),
            (Ok(image), None) => self.accept_image(now, image, sources),
            (Err(reason), None) => self.fail(reason),
        }
    }

    /// Goes on with the directories, whose names may change, if the metadata know every topic that has
    /// records.
    fn accept_image(&mut self, now: Now, image: Arc<Image>, sources: Sources) {
        let lost = sources
            .partitions
            .keys()
            .find(|id| image.topic(id.topic).is_none() && !image.removed.contains(&id.topic));
        if let Some(id) = lost {
            return self.fail(format_args!(
                "the write-ahead log has appends of topic {} that the metadata does not know: \
                 restore the directory \"metadata\"",
                id.topic
            ));
        }
        if image.is_member && !self.parts.cluster.is_member {
            return self.refuse_member_directory();
        }
        match self.check_directories() {
            Ok(()) => self.survey(now, image, sources),
            Err(problem) => self.fail(problem),
        }
    }

    /// The image of the last snapshot, with what the write-ahead logs have behind it.
    fn restore_image(&mut self, entries: Vec<ReplayedEntry>) -> Result<Arc<Image>, String> {
        let director = self.director();
        let cluster_id = director.boot.cluster_id;
        let mut image = director.boot.image.take().unwrap_or_else(|| Image::new(cluster_id));
        let mut decoded = Vec::new();
        for entry in &entries {
            let entry = MetadataEntry::decode(&entry.payload).ok_or_else(|| {
                format!(
                    "{}/{WAL} has metadata that this release (format version {VERSION}) does not \
                     know: start the release that wrote them, or a later one",
                    director.root
                )
            });
            decoded.push(entry?);
        }
        decoded.sort_by_key(|entry| entry.at.index);
        for entry in decoded {
            if entry.at.index > image.at.index {
                image = image.apply(&entry).map_err(|error| {
                    format!(
                        "the metadata log is damaged: entry {}: {}",
                        error.at.index, error.reason
                    )
                })?;
            }
        }
        director.boot.term = image.at.term + 1;
        Ok(Arc::new(image))
    }

    pub(super) fn send_recovery(&mut self, image: &Arc<Image>, mut sources: Sources) {
        let image = &self.forget_removed(image, &sources);
        sources.partitions.retain(|id, _| image.topic(id.topic).is_some());
        let fences: Arc<[_]> = sources.fences.into();
        let director = self.director();
        let directories: Arc<[FoundDirectory]> = director.boot.directories.as_slice().into();
        let logs_bytes = sources.logs_bytes / u64::from(director.shards);
        let share = || Sources { logs_bytes, ..Sources::default() };
        let mut shares: Vec<Sources> = (0..director.shards).map(|_| share()).collect();
        for (id, source) in sources.partitions {
            shares[home(id, director.shards).index()].partitions.insert(id, source);
        }
        for (shard, share) in (0..).map(ShardId::new).zip(shares) {
            let message = Message::Recover {
                image: Arc::clone(image),
                sources: Box::new(share),
                fences: Arc::clone(&fences),
                directories: Arc::clone(&directories),
            };
            self.send(shard, message);
        }
        // Earlier write-ahead logs may go only when a snapshot has what they hold of the metadata.
        self.begin_journal(Arc::clone(image));
    }

    /// Forgets removed topics of which no write-ahead log has anything, now that all have been read and no
    /// log directory has their partitions' names, if all are there: what comes later has nothing of them
    /// either.
    fn forget_removed(&mut self, image: &Arc<Image>, sources: &Sources) -> Arc<Image> {
        let logged: BTreeSet<Uuid> = sources.partitions.keys().map(|id| id.topic).collect_tree();
        let has_all = self.boot().offline.is_empty();
        if !has_all || image.removed.iter().all(|id| logged.contains(id)) {
            return Arc::clone(image);
        }
        Arc::new(image.without_traces(|id| logged.contains(id)))
    }

    /// A shard has its partitions back.
    pub(super) fn shard_recovered(&mut self, now: Now, has_lost_records: bool) {
        let director = self.director();
        director.boot.has_lost_records |= has_lost_records;
        director.recoveries_missing -= 1;
        if director.recoveries_missing > 0 {
            return;
        }
        let Identity { node, endpoints, rack, .. } = director.identity.clone();
        let log_directories = director.boot.directory_states();
        let prng = &mut director.prng;
        let broker = Broker {
            id: node,
            incarnation: Uuid::from_random(|| prng.next_u64()),
            epoch: BrokerEpoch::new(0),
            endpoints,
            rack,
            log_directories,
            ..Broker::default()
        };
        let unclean = !director.boot.clean;
        if self.parts.cluster.is_member {
            return self.begin_membership(now, broker);
        }
        self.propose(now, None, &Command::StartBroker { broker, unclean });
    }

    /// A log directory has failed a shard: everybody is told.
    pub(super) fn set_directory_offline(&mut self, now: Now, log_directory: Uuid) {
        let director = self.director();
        director.boot.failed.insert(log_directory);
        // Until then the broker says nothing of its directories.
        if director.recoveries_missing == 0 {
            self.propose(now, None, &Command::SetOffline { log_directory });
        }
    }

    fn snapshot_durable(&mut self, _now: Now) {
        self.boot().has_snapshot = true;
        self.forget_earlier_lives();
        if let Some((image, sources)) = self.boot().amended.take() {
            self.clear_strays(image, sources);
        }
    }

    /// A shard needs nothing of earlier lives any more.
    pub(super) fn shard_drained(&mut self) {
        self.director().drains_missing -= 1;
        self.forget_earlier_lives();
    }

    fn forget_earlier_lives(&mut self) {
        let director = self.director();
        let drained = director.drains_missing == 0 || planted(Bug::DropWalBeforeDrain);
        if !drained || !director.boot.has_snapshot {
            return;
        }
        for (wal_id, _) in std::mem::take(&mut director.boot.wals) {
            self.doom_wal(wal_id);
        }
    }

    /// Finishes what has begun and ends.
    pub(super) fn stop(&mut self, now: Now) {
        if self.stopping {
            return;
        }
        self.stopping = true;
        self.effects.push(Effect::Log(Event::Stopping));
        self.effects.push(Effect::StopListening);
        if !self.serving {
            // Nothing was acknowledged yet: the next start begins where this one did.
            return self.effects.push(Effect::Exit(Exit::Stopped));
        }
        self.uncoordinate_all(now);
        if self.director.is_none() {
            return self.parts.store.stop(now);
        }
        self.with_journal(now, |journal, _| journal.close());
    }

    /// This shard's store is on disk.
    pub(super) fn store_stopped(&mut self, now: Now) {
        let own = self.parts.shard;
        if own == ShardId::FIRST {
            return self.shard_stopped(now, own);
        }
        self.send(ShardId::FIRST, Message::Stopped);
        self.effects.push(Effect::Exit(Exit::Stopped));
    }

    /// A shard has stopped; the last of all leaves the marker of a clean stop.
    pub(super) fn shard_stopped(&mut self, _now: Now, _from: ShardId) {
        let director = self.director();
        director.stops_missing -= 1;
        if director.stops_missing == 0 {
            let bytes = clean_marker(director.identity.node, director.boot.has_offline());
            let path = self.root().join(CLEAN_MARKER);
            self.ask_outside(Asked::WriteMarker, DiskOp::WriteFile { path, bytes });
        }
    }
}
