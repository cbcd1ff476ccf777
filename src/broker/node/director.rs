//! Holds startup ([`Boot`]) and the node's own metadata ([`Journal`]). A standalone broker decides
//! its metadata changes here. In a cluster, the changes are copied from the cluster's metadata log
//! instead (`member.rs`).

use super::{Boot, Journal, policy};
use crate::config::BrokerSettings;
use crate::controller::{self, Answer, Command, Decision, TokenSweep};
use crate::membership::note_authorizer;
use crate::metadata::{Broker, MetadataRecord};
use crate::partitions::ShardView;
use crate::prng::Prng;
use crate::request::Identity;
use crate::store::{Reply, Store};
use crate::types::{BrokerEpoch, Instant, Now, Uuid};

/// The outcome of [`Director::propose`].
#[derive(Debug)]
pub enum Proposal {
    /// The journal is closing. Its final checkpoint may already be taken, so a later entry would be
    /// lost.
    Dropped,
    /// The command changes nothing, so its answer can be delivered at once.
    Answered(Answer),
    /// The journal has the change, or the command waits for room in the write-ahead log. Execute
    /// the journal's outputs.
    Pending,
}

#[derive(Debug)]
pub struct Director {
    pub boot: Boot,
    pub journal: Journal,
    prng: Prng,
    /// Commands that found no room in the write-ahead log.
    waiting: Vec<(Option<Reply>, Command)>,
    has_applied_entry: bool,
    token_sweep: TokenSweep,
}

impl Director {
    pub fn new(boot: Boot, journal: Journal, prng: Prng) -> Self {
        let (waiting, token_sweep) = (Vec::new(), TokenSweep::default());
        Self { boot, journal, prng, waiting, has_applied_entry: false, token_sweep }
    }

    /// Decides a command, and writes the resulting change to the journal.
    pub fn propose(
        &mut self,
        reply: Option<Reply>,
        command: &Command,
        view: &ShardView,
        store: &mut Store,
    ) -> Proposal {
        if self.journal.is_closing() {
            return Proposal::Dropped;
        }
        let policy = policy(view.identity.node, &view.settings, store);
        let Decision { mut records, answer } =
            controller::decide(self.journal.head(), &policy, &mut self.prng, command);
        let is_start = matches!(command, Command::StartBroker { .. });
        if is_start && self.journal.head().at.index == 0 {
            records.extend(self.boot.formatted_records());
        }
        if is_start {
            records.extend(note_authorizer(self.journal.head(), &view.settings.security));
        }
        // A change of access must hold once it is answered, even if an equal request has just made
        // it. An empty entry orders the answer after that request's entry.
        let must_wait = matches!(answer, Answer::Security(Ok(_)))
            && self.journal.applied_index() < self.journal.head().at.index;
        if records.is_empty() && !must_wait {
            return Proposal::Answered(answer);
        }
        if !self.write(store, records, reply.map(|reply| (reply, answer))) {
            // The sender of a swap repeats it, so queued swaps would pile up.
            if let Command::SwapBucketSetting(_) = command {
                return Proposal::Dropped;
            }
            // Discard the decision; the command is decided again when there is room.
            self.waiting.push((reply, command.clone()));
        } else if is_start {
            self.journal.check_acls(&view.settings.security);
        }
        Proposal::Pending
    }

    /// Like [`Journal::write`]. A topic that replaces another gets the next entry, since shards must
    /// first free the names of the old directories. No other command is decided between the two.
    fn write(
        &mut self,
        store: &mut Store,
        mut records: Vec<MetadataRecord>,
        answer: Option<(Reply, Answer)>,
    ) -> bool {
        let removal =
            records.iter().rposition(|it| matches!(it, MetadataRecord::TopicRemoval { .. }));
        let Some(last) = removal.filter(|last| last + 1 < records.len()) else {
            return self.journal.write(store, records, answer);
        };
        let bytes = records.iter().map(MetadataRecord::bytes_max).sum();
        let creations = records.split_off(last + 1);
        store.has_metadata_room(bytes)
            && self.journal.write(store, records, None)
            && self.journal.write(store, creations, answer)
    }

    /// Takes the commands that found no room, so that they can be proposed again.
    #[inline]
    pub fn take_waiting(&mut self) -> Option<Vec<(Option<Reply>, Command)>> {
        (!self.waiting.is_empty()).then(|| std::mem::take(&mut self.waiting))
    }

    /// When [`Director::due_command`] has a command. Always `None` in a cluster, where the active
    /// controller removes expired tokens.
    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.token_sweep.deadline(self.journal.head()).filter(|_| self.has_applied_entry)
    }

    /// Returns the command that removes expired delegation tokens, if it is due.
    #[inline]
    pub fn due_command(&mut self, now: Now, settings: &BrokerSettings) -> Option<Command> {
        self.deadline()?;
        self.token_sweep.take_due(now, self.journal.head(), &settings.security.tokens)
    }

    /// Records that all shards have applied an entry of the journal. Returns whether it is the
    /// first entry of this run.
    pub fn entry_applied(&mut self) -> bool {
        !std::mem::replace(&mut self.has_applied_entry, true)
    }

    /// The broker's registration for this run. Call after the recovery.
    pub fn registration(&mut self, identity: &Identity) -> Broker {
        Broker {
            id: identity.node,
            incarnation: Uuid::from_random(|| self.prng.next_u64()),
            epoch: BrokerEpoch::new(0),
            endpoints: identity.endpoints.clone(),
            rack: identity.rack.clone(),
            log_directories: self.boot.directory_states(),
            ..Broker::default()
        }
    }

    /// Records the failure of a log directory. Returns the command that marks it as offline in the
    /// metadata image, through which all shards learn of the failure.
    pub fn directory_failed(&mut self, log_directory: Uuid) -> Option<Command> {
        self.boot.directory_failed(log_directory);
        // During recovery no command is needed: the registration that follows lists the failure.
        self.boot.is_recovered().then_some(Command::SetOffline { log_directory })
    }
}
