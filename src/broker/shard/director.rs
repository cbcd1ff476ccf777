//! Runs startup ([`Boot`]) and the local metadata log ([`Journal`]) on the first shard. A
//! standalone broker decides its metadata changes here. In a cluster, the changes are copied from
//! the cluster's metadata log instead (`node/member.rs`).

use std::sync::Arc;

use super::{Effect, Exit, Message, Shard, ShardConfig};
use crate::controller::{self, Answer, Command, Decision};
use crate::handlers::Identity;
use crate::metadata::Broker;
use crate::node::{Boot, BootOutput, Journal, JournalOutput, policy};
use crate::prng::Prng;
use crate::store::{Reply, Store};
use crate::trace::Event;
use crate::types::{BrokerEpoch, Now, ShardId, Uuid};

#[derive(Debug)]
pub(super) struct Director {
    pub(super) boot: Boot,
    pub(super) journal: Journal,
    prng: Prng,
    /// Commands that found no room in the write-ahead log.
    waiting: Vec<(Option<Reply>, Command)>,
    /// Set once all shards have applied a standalone broker's registration.
    registered: bool,
}

impl Director {
    pub(super) fn new(config: &ShardConfig, prng: Prng) -> Self {
        let (root, others) = (config.root.clone(), config.log_directories.clone());
        let (node, is_member) = (config.identity.node, config.settings.cluster.is_some());
        let journal = Journal::new(root.clone(), config.shards);
        let boot = Boot::new(root, others, node, is_member, config.shards);
        Self { boot, journal, prng, waiting: Vec::new(), registered: false }
    }
}

impl Shard {
    pub(super) fn director(&mut self) -> &mut Director {
        self.director.as_mut().expect("only the first shard directs")
    }

    /// Routes a command to the local or remote controller.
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
            // The final checkpoint may already be taken, so a later entry would be lost.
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
            // Discard the decision; the command is decided again when there is room.
            director.waiting.push((reply, command.clone()));
        }
        self.carry_out_journal(now);
    }

    /// Calls `input` on the journal (the local metadata log) and executes the journal's outputs.
    /// Does nothing except on the first shard.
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
                JournalOutput::SnapshotDurable => self.with_boot(now, Boot::snapshot_durable),
                JournalOutput::Closed => self.parts.store.stop(now),
                JournalOutput::Failed(reason) => self.fail(reason),
            }
        }
    }

    fn decide(&mut self, command: &Command) -> Decision {
        let director = self.director.as_mut().expect("only the first shard directs");
        let policy = policy(self.parts.identity.node, &self.parts.settings, &self.parts.store);
        controller::decide(director.journal.head(), &policy, &mut director.prng, command)
    }

    /// Retries commands that found no room in the write-ahead log.
    pub(super) fn propose_waiting(&mut self, now: Now) {
        let Some(director) = &mut self.director else { return };
        for (reply, command) in std::mem::take(&mut director.waiting) {
            self.propose(now, reply, &command);
        }
    }

    /// Publishes the local metadata changes that have become durable to all shards.
    pub(super) fn metadata_decided(&mut self, now: Now) {
        let Some(director) = &mut self.director else { return };
        director.journal.take_committed(&self.parts.store);
        self.publish(now);
    }

    /// Publishes durable metadata images to all shards. Waits while partitions move between shards,
    /// because source and target shard must have the same image.
    pub(super) fn publish(&mut self, now: Now) {
        if !self.balancing.is_transferring() {
            self.director().journal.publish();
        }
        self.carry_out_journal(now);
    }

    /// Records that a shard has applied an image.
    pub(super) fn image_applied(&mut self, now: Now, index: u64) {
        self.with_journal(now, |journal, _| journal.image_applied(index));
        self.publish(now);
    }

    /// Called when all shards have applied a metadata change; delivers the answer to the command
    /// that caused it. A standalone broker's first change is its registration, after which all
    /// shards start serving.
    fn entry_applied(&mut self, now: Now, answer: Option<(Reply, Answer)>) {
        if let Some((reply, answer)) = answer {
            self.deliver_command(now, reply, answer);
        }
        if !self.director().registered && !self.parts.cluster.is_member {
            self.director().registered = true;
            self.send_to_all(|| Message::Serve);
        }
    }

    /// Passes an input to [`Boot`] and executes its outputs. Does nothing except on the first
    /// shard.
    pub(super) fn with_boot(&mut self, now: Now, input: impl FnOnce(&mut Boot, &mut Prng)) {
        let Some(director) = &mut self.director else { return };
        input(&mut director.boot, &mut self.parts.prng);
        self.carry_out_boot(now);
    }

    fn carry_out_boot(&mut self, now: Now) {
        while let Some(output) = self.director().boot.next_output() {
            match output {
                BootOutput::Disk(request) => self.disk_requests.push(request),
                BootOutput::Log(event) => self.effects.push(Effect::Log(event)),
                BootOutput::NeedsClusterId => self.start_quorum(now, None),
                BootOutput::Replay { shard, directories } => {
                    self.send(shard, Message::Replay { directories })
                }
                BootOutput::Surveyed { image, sources } => {
                    self.start_quorum(now, Some(&image));
                    self.with_boot(now, |boot, prng| {
                        boot.settle_directories(prng, image, *sources)
                    });
                }
                BootOutput::BeginJournal(start) => self.with_journal(now, |it, _| it.begin(start)),
                BootOutput::Recover { shard, image, sources, fences, directories } => {
                    self.send(shard, Message::Recover { image, sources, fences, directories });
                }
                BootOutput::Recovered => self.register(now),
                BootOutput::Stopped => self.effects.push(Effect::Exit(Exit::Stopped)),
                BootOutput::Failed(reason) => self.fail(reason),
            }
        }
    }

    /// Registers the broker after recovery: with its cluster or, if standalone, in its local
    /// metadata.
    fn register(&mut self, now: Now) {
        let Identity { node, endpoints, rack, .. } = self.parts.identity.clone();
        let Director { boot, prng, .. } = self.director();
        let log_directories = boot.directory_states();
        let broker = Broker {
            id: node,
            incarnation: Uuid::from_random(|| prng.next_u64()),
            epoch: BrokerEpoch::new(0),
            endpoints,
            rack,
            log_directories,
            ..Broker::default()
        };
        let unclean = !boot.was_stopped_cleanly();
        if self.parts.cluster.is_member {
            return self.begin_membership(now, broker);
        }
        self.propose(now, None, &Command::StartBroker { broker, unclean });
    }

    /// Marks a failed log directory as offline in the metadata image, through which all shards
    /// learn of the failure.
    pub(super) fn set_directory_offline(&mut self, now: Now, log_directory: Uuid) {
        let director = self.director();
        director.boot.directory_failed(log_directory);
        // Before recovery has finished, the broker has not registered its directories.
        if director.boot.is_recovered() {
            self.propose(now, None, &Command::SetOffline { log_directory });
        }
    }

    /// Begins this shard's shutdown.
    pub(super) fn stop(&mut self, now: Now) {
        if self.stopping {
            return;
        }
        self.stopping = true;
        self.effects.push(Effect::Log(Event::Stopping));
        self.effects.push(Effect::StopListening);
        if !self.serving {
            // Nothing was acknowledged yet, so the next startup begins from the same state.
            return self.effects.push(Effect::Exit(Exit::Stopped));
        }
        self.uncoordinate_all(now);
        if self.director.is_none() {
            return self.parts.store.stop(now);
        }
        self.with_journal(now, |journal, _| journal.close());
    }

    /// Handles the end of the store's shutdown: all its data is on disk.
    pub(super) fn store_stopped(&mut self, now: Now) {
        if self.parts.shard == ShardId::FIRST {
            return self.with_boot(now, |boot, _| boot.shard_stopped());
        }
        self.send(ShardId::FIRST, Message::Stopped);
        self.effects.push(Effect::Exit(Exit::Stopped));
    }
}
