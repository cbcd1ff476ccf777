//! The steps of replicas and of the controller, and what must hold after each.
//!
//! Any step may wait without bound, so a node that is down, slow or cut off needs no state of its
//! own: it takes no step. For the same reason a crash and the next registration are one step. A
//! message is delivered at once, and a delay shows as a later step of its receiver. A replica that
//! learns that it leads has the latest metadata; it can then fall behind. A leader gives a
//! request to the controller up only once that request can no longer be accepted.

use crate::state::{
    Controller, Epoch, Leadership, Log, MAJORITY, ORDERS, REPLICAS, Replica, Set, State,
};

/// The parts of the rule. The check can leave out any one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guard {
    /// A commit waits until every in-sync replica has the record, in memory at least.
    CommitAwaitsAllMemories,
    /// A commit also waits for two in-sync disks, which are a majority of the replicas.
    CommitAwaitsDisks,
    /// A leader that is alone in sync commits only once the controller has closed the disk quorum.
    SoleWriterClosesFirst,
    /// A replica counts as in sync from the leader's request to add it.
    CommitAwaitsJoining,
    /// A commit waits for all in-sync disks from the leader's request to close the disk quorum.
    CommitAwaitsClosing,
    /// That request waits until all in-sync disks have the committed records.
    ClosesFromDisks,
    /// Those include all that the leader began with.
    CloseCoversEarlierLeaders,
    /// An eligible replica may have them only in memory, so closing ends its eligibility.
    CloseEndsEligibility,
    /// A truncation is on disk before the follower copies further records.
    TruncatesOnDisk,
    /// A replica joins the in-sync set with all committed records on its disk.
    JoinsFromDisk,
    /// A request to add a replica fails if that replica has registered again (KIP-903).
    JoinNamesBrokerEpoch,
    /// After a crash, a member of an open disk quorum is neither in sync nor eligible.
    CrashEndsCandidacy,
    /// The same holds after a stop that has not finished its writes.
    UnfinishedStopIsCrash,
    /// An election by logs waits for the reports of a majority, or of an eligible replica.
    ElectionAwaitsMajority,
    /// That election begins with the member that was in sync last, and not with the latest record.
    ElectionBeginsWithLastInSync,
    /// It takes another member if that one's log continues the best so far.
    ElectionTakesContinuation,
    /// The report of a member that has lost its disk does not count.
    EmptiedDiskIsNoWitness,
    /// A follower discards its log only if it is no member.
    MemberKeepsItsLog,
    /// A report counts only in the broker epoch and the leader epoch in which it was made.
    ReportNamesEpochs,
    /// A replica syncs its log before it reports it.
    ReportsFromDisk,
    /// A replica reports only once it has stopped leading and following.
    ReportsAtRest,
    /// A stored high watermark never reaches the disk before the records that it covers.
    WatermarkFollowsRecords,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    Clean,
    Unfinished,
    Crash,
    LostDisk,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Appends,
    Syncs,
    DiscardsLog,
    /// This step and the next are possible only without their guards.
    StoresWatermark,
    LeavesOldReport,
    HasQuorumOpened,
    ProposesClosing,
    Commits,
    /// Takes one record or one truncation from a leader, and acknowledges.
    Copies {
        leader: usize,
    },
    /// Tells a leader what it has in memory and on disk.
    Acknowledges {
        leader: usize,
    },
    IsProposedToJoin {
        leader: usize,
    },
    HasProposalAccepted,
    LearnsMetadata,
    /// Leaves the in-sync set, whether the controller or the leader has decided that.
    IsFenced,
    DropsAllFollowers,
    Restarts(Ending),
    IsElected,
    IsElectedByLogs {
        witnesses: Set,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// A replica leads, or can be elected, without the acknowledged record.
    Loss,
    /// A replica lacks the acknowledged record below its high watermark.
    ServesOtherRecord,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Model {
    pub(crate) in_sync_min: u32,
    /// The bounds on elections and on a log's length. All other steps may repeat without end.
    pub(crate) epochs: Epoch,
    pub(crate) records: usize,
    pub(crate) watched: usize,
    pub(crate) endings: &'static [Ending],
    pub(crate) has_joins: bool,
    pub(crate) has_watermarks: bool,
    pub(crate) without: Option<Guard>,
}

impl Model {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    /// Each step that can change the state, with its replica and its result.
    pub(crate) fn steps(&self, state: &State) -> Vec<(usize, Step, State)> {
        use Step::*;
        let own = [Appends, Syncs, DiscardsLog, ProposesClosing, Commits, LearnsMetadata];
        let wrong = [StoresWatermark, LeavesOldReport];
        let decided =
            [HasProposalAccepted, HasQuorumOpened, IsFenced, DropsAllFollowers, IsElected];
        let leaders = REPLICAS.into_iter().filter(|at| state.replicas[*at].leadership.is_some());
        let steps = (own.into_iter().chain(wrong).chain(decided))
            .chain(self.endings.iter().copied().map(Restarts))
            .chain(self.witnesses(state).map(|witnesses| IsElectedByLogs { witnesses }))
            .chain(leaders.flat_map(|leader| {
                [Copies { leader }, Acknowledges { leader }, IsProposedToJoin { leader }]
            }));
        let mut results = Vec::with_capacity(32);
        for step in steps {
            for replica in REPLICAS {
                let mut next = *state;
                if self.take(&mut next, replica, step).is_some() && next != *state {
                    results.push((replica, step, next));
                }
            }
        }
        results
    }

    /// Returns `None` if the step is not possible.
    fn take(&self, state: &mut State, at: usize, step: Step) -> Option<()> {
        let Replica { memory, disk, epoch, leadership, old_report } = &mut state.replicas[at];
        let may_elect = state.controller.epoch < self.epochs;
        match step {
            Step::Appends => {
                let end = memory.len();
                require(leadership.is_some() && end < self.records)?;
                memory.records[end] = *epoch;
            }
            Step::Syncs => *disk = *memory,
            Step::StoresWatermark => {
                require(!self.has(Guard::WatermarkFollowsRecords))?;
                disk.is_committed = memory.is_committed;
            }
            Step::LeavesOldReport => {
                require(!self.has(Guard::ReportNamesEpochs) && state.controller.leader.is_empty())?;
                *old_report = Some(*disk);
            }
            Step::DiscardsLog => self.discard(state, at)?,
            Step::HasQuorumOpened => {
                leadership.filter(|it| it.may_alter && !it.is_open && it.awaited() == Set::ALL)?;
                self.set_in_sync(state, Set::ALL);
                state.controller.is_open = true;
            }
            Step::ProposesClosing => self.propose_closing(state, at)?,
            Step::DropsAllFollowers => {
                leadership.filter(|known| known.may_alter)?;
                self.set_in_sync(state, Set::of(at));
            }
            Step::Commits => self.commit(state, at)?,
            Step::Copies { leader } => self.copy(state, at, leader)?,
            Step::Acknowledges { leader } => self.acknowledge(state, at, leader)?,
            Step::IsProposedToJoin { leader } => self.propose_join(state, at, leader)?,
            Step::HasProposalAccepted => {
                let known = leadership.filter(|known| known.may_alter)?;
                require(known.is_closing || !known.joining.is_empty())?;
                self.set_in_sync(state, known.awaited());
                if known.is_closing {
                    self.close(state);
                }
            }
            Step::LearnsMetadata => self.learn(state, at),
            Step::IsFenced => self.fence(state, at),
            Step::Restarts(ending) => self.restart(state, at, ending),
            Step::IsElected => {
                require(may_elect && candidates(state).has(at))?;
                self.elect(state, at);
            }
            Step::IsElectedByLogs { witnesses } => {
                require(may_elect && self.winners(state, witnesses).has(at))?;
                self.elect_by_logs(state, at, witnesses);
            }
        }
        Some(())
    }

    /// Whether a replica's disk has the watched record of its memory.
    fn is_durable(&self, Replica { memory, disk, .. }: &Replica) -> bool {
        disk.shared_records(memory) > self.watched
    }

    /// The replicas that have the watched record on disk, as far as a leader knows.
    fn known_disks(&self, state: &State, at: usize) -> Set {
        let leader = &state.replicas[at];
        let own = if self.is_durable(leader) { Set::of(at) } else { Set::default() };
        leader.leadership.unwrap_or_default().durable.with(own)
    }

    fn commit(&self, state: &mut State, at: usize) -> Option<()> {
        let disks = self.known_disks(state, at);
        let leader = &mut state.replicas[at];
        let known = leader.leadership?;
        let awaited =
            if self.has(Guard::CommitAwaitsJoining) { known.awaited() } else { known.in_sync };
        require(state.acknowledged == 0)?;
        let has_memories = known.received.with(Set::of(at)).covers(awaited);
        let has_majority = disks.within(known.in_sync).count() >= MAJORITY
            || disks.covers(awaited) && !self.has(Guard::SoleWriterClosesFirst)
            || !self.has(Guard::CommitAwaitsDisks);
        let needs_all = !known.is_open || known.is_closing && self.has(Guard::CommitAwaitsClosing);
        require(leader.memory.len() > self.watched && known.in_sync.count() >= self.in_sync_min)?;
        require(has_memories || !self.has(Guard::CommitAwaitsAllMemories))?;
        require((has_majority || !known.is_open) && (disks.covers(awaited) || !needs_all))?;
        leader.leadership = Some(Leadership { has_committed: true, ..known });
        leader.memory.is_committed = self.has_watermarks;
        state.acknowledged = leader.memory.records[self.watched];
        Some(())
    }

    fn propose_closing(&self, state: &mut State, at: usize) -> Option<()> {
        let disks = self.known_disks(state, at);
        let known = state.replicas[at].leadership.as_mut().filter(|known| known.is_open)?;
        let may_be_committed = known.has_committed
            || known.has_inherited && self.has(Guard::CloseCoversEarlierLeaders);
        let is_safe = !may_be_committed || disks.covers(known.awaited());
        require(is_safe || !self.has(Guard::ClosesFromDisks))?;
        known.is_closing = true;
        Some(())
    }

    fn close(&self, state: &mut State) {
        let controller = &mut state.controller;
        (controller.is_open, controller.ranks, controller.emptied) = Default::default();
        if self.has(Guard::CloseEndsEligibility) {
            controller.eligible = Set::default();
        }
    }

    fn copy(&self, state: &mut State, at: usize, leader: usize) -> Option<()> {
        let source = follow(state, at, leader)?.memory;
        let Replica { memory: log, disk, .. } = &mut state.replicas[at];
        let shared = log.shared_records(&source);
        if shared < log.len() {
            log.records[shared..].fill(0);
            if self.has(Guard::TruncatesOnDisk) {
                *disk = *log;
            }
        } else if shared < source.len() {
            log.records[shared] = source.records[shared];
        }
        log.is_committed |= source.is_committed && log.len() > self.watched;
        self.acknowledge(state, at, leader)
    }

    fn acknowledge(&self, state: &mut State, at: usize, leader: usize) -> Option<()> {
        let (source, follower) = (follow(state, at, leader)?.memory, state.replicas[at]);
        require(follower.memory.shared_records(&source) == follower.memory.len())?;
        let Leadership { received, durable, .. } = state.replicas[leader].leadership.as_mut()?;
        let has_record = follower.memory.len() > self.watched;
        for (set, is_member) in [(received, has_record), (durable, self.is_durable(&follower))] {
            *set = if is_member { set.with(Set::of(at)) } else { set.without(Set::of(at)) };
        }
        Some(())
    }

    fn propose_join(&self, state: &mut State, at: usize, leader: usize) -> Option<()> {
        require(self.has_joins)?;
        self.acknowledge(state, at, leader)?;
        let Replica { memory, disk, .. } = state.replicas[at];
        let known = state.replicas[leader].leadership.as_mut()?;
        let log = if self.has(Guard::JoinsFromDisk) { disk } else { memory };
        require(
            log.shared_records(&memory) > self.watched
                || !(known.has_committed || known.has_inherited),
        )?;
        require(known.joining.is_empty() && !known.in_sync.has(at))?;
        known.joining = Set::of(at);
        Some(())
    }

    fn set_in_sync(&self, state: &mut State, in_sync: Set) {
        let controller = &mut state.controller;
        if in_sync.count() >= self.in_sync_min {
            controller.eligible = Set::default();
        } else {
            controller.eligible = controller.eligible.with(controller.in_sync).without(in_sync);
        }
        if controller.is_open {
            let key = |at: usize| (!in_sync.has(at)).then_some(controller.ranks[at]);
            controller.ranks = REPLICAS
                .map(|at| REPLICAS.into_iter().filter(|it| key(*it) < key(at)).count() as u8);
        }
        controller.in_sync = in_sync;
        controller.leader = controller.leader.within(in_sync);
        for known in state.replicas.iter_mut().filter_map(|replica| replica.leadership.as_mut()) {
            known.may_alter = false;
        }
    }

    fn fence(&self, state: &mut State, at: usize) {
        if state.controller.in_sync.has(at) {
            self.set_in_sync(state, state.controller.in_sync.without(Set::of(at)));
        }
    }

    /// A follower that is out of sync begins again at the leader's log start.
    fn discard(&self, state: &mut State, at: usize) -> Option<()> {
        let State { replicas, controller, .. } = state;
        let mut leaders = replicas.iter().filter_map(|replica| replica.leadership);
        require(!leaders.any(|known| known.may_alter && known.joining.has(at)))?;
        require(!controller.in_sync.with(controller.eligible).has(at))?;
        require(self.endings.contains(&Ending::LostDisk) && replicas[at].leadership.is_none())?;
        require(!controller.is_open || !self.has(Guard::MemberKeepsItsLog))?;
        (replicas[at].memory, replicas[at].disk) = Default::default();
        Some(())
    }

    /// Whether any two replicas are enough for an election once all three have lost power.
    pub(crate) fn outlasts_power_cut(&self, state: &State) -> bool {
        ORDERS.into_iter().all(|order| {
            let mut state = *state;
            order.into_iter().for_each(|at| self.restart(&mut state, at, Ending::Crash));
            Set::each().filter(|pair| pair.count() == MAJORITY).all(|pair| {
                !candidates(&state).within(pair).is_empty()
                    || self.witnesses(&state).any(|it| it == pair)
            })
        })
    }

    fn restart(&self, state: &mut State, at: usize, ending: Ending) {
        let Replica { memory, disk, old_report, .. } = state.replicas[at];
        let is_closed = !state.controller.is_open;
        let (log, is_trusted) = match ending {
            Ending::Clean => (memory, true),
            Ending::Unfinished => (disk, is_closed || !self.has(Guard::UnfinishedStopIsCrash)),
            Ending::Crash => (disk, is_closed || !self.has(Guard::CrashEndsCandidacy)),
            Ending::LostDisk => (Log::default(), false),
        };
        state.replicas[at] = Replica { memory: log, disk: log, old_report, ..Replica::default() };
        self.fence(state, at);
        self.learn(state, at);
        if !is_trusted {
            state.controller.eligible = state.controller.eligible.without(Set::of(at));
        }
        if ending == Ending::LostDisk && !is_closed && self.has(Guard::EmptiedDiskIsNoWitness) {
            state.controller.emptied = state.controller.emptied.with(Set::of(at));
        }
        for known in state.replicas.iter_mut().filter_map(|replica| replica.leadership.as_mut()) {
            known.may_alter &= !known.joining.has(at) || !self.has(Guard::JoinNamesBrokerEpoch);
        }
    }

    fn elect(&self, state: &mut State, at: usize) {
        self.set_in_sync(state, state.controller.in_sync.with(Set::of(at)));
        state.controller.leader = Set::of(at);
        state.controller.epoch += 1;
    }

    /// The winner has all committed records on its disk, and so has a witness with the same log.
    fn elect_by_logs(&self, state: &mut State, at: usize, witnesses: Set) {
        let is_equal = |it: &usize| reported(state, *it).records == reported(state, at).records;
        let equals =
            witnesses.members().filter(is_equal).map(Set::of).fold(Set::default(), Set::with);
        witnesses.members().for_each(|witness| self.report(state, witness));
        self.close(state);
        state.controller.eligible = equals;
        self.elect(state, at);
    }

    /// The sets of members whose reports are enough for an election by logs. That election does not
    /// wait for eligible replicas, since a fenced one may never return.
    fn witnesses(&self, state: &State) -> impl Iterator<Item = Set> {
        let controller = state.controller;
        let needed = if self.has(Guard::ElectionAwaitsMajority) { MAJORITY } else { 1 };
        Set::each().filter(move |witnesses| {
            controller.is_open
                && controller.in_sync.is_empty()
                && witnesses.within(controller.emptied).is_empty()
                && (witnesses.count() >= needed
                    || !witnesses.within(controller.eligible).is_empty())
        })
    }

    /// The witnesses that can win. Members of one rank may be in any order.
    fn winners(&self, state: &State, witnesses: Set) -> Set {
        let Controller { ranks, eligible, .. } = state.controller;
        let is_better = |next: Log, best: Log| match self.has(Guard::ElectionBeginsWithLastInSync) {
            true => next.shared_records(&best) == best.len() && next.len() > best.len(),
            false => (next.last_epoch(), next.len()) > (best.last_epoch(), best.len()),
        };
        let orders = ORDERS
            .into_iter()
            .filter(|it| it.is_sorted_by_key(|at| (!eligible.has(*at), ranks[*at])));
        let winners = orders.filter_map(|order| {
            order.into_iter().filter(|at| witnesses.has(*at)).reduce(|best, next| {
                let wins = is_better(reported(state, next), reported(state, best));
                if wins && self.has(Guard::ElectionTakesContinuation) { next } else { best }
            })
        });
        winners.map(Set::of).fold(Set::default(), Set::with)
    }

    /// A leader also learns by this that its proposal was accepted or refused.
    fn learn(&self, State { replicas, controller, .. }: &mut State, at: usize) {
        let replica = &mut replicas[at];
        // The end of a leadership is known to have ended its epoch.
        let epoch = controller.epoch + Epoch::from(controller.leader.is_empty());
        let new = Leadership {
            has_inherited: replica.memory.len() > self.watched,
            ..Leadership::default()
        };
        let earlier = replica.leadership.filter(|_| replica.epoch == epoch).unwrap_or(new);
        replica.epoch = epoch;
        replica.leadership = (controller.leader.has(at)).then_some(Leadership {
            in_sync: controller.in_sync,
            joining: Set::default(),
            may_alter: true,
            is_open: controller.is_open,
            is_closing: false,
            ..earlier
        });
    }

    /// A witness takes no step between its report and the election, so both are one step.
    fn report(&self, state: &mut State, at: usize) {
        if self.has(Guard::ReportsAtRest) {
            self.learn(state, at);
        }
        if self.has(Guard::ReportsFromDisk) {
            state.replicas[at].disk = state.replicas[at].memory;
        }
    }

    /// Returns the fault that a user would see in this state. The check treats each replica that could
    /// be elected as the leader, so it reaches one epoch further than the steps do.
    pub(crate) fn fault(&self, state: &State) -> Option<Fault> {
        let record = |at: usize| state.replicas[at].memory.records[self.watched];
        let serves_other =
            |at: usize| state.replicas[at].memory.is_committed && record(at) != state.acknowledged;
        if state.acknowledged == 0 {
            return None;
        }
        if REPLICAS.into_iter().any(serves_other) {
            return Some(Fault::ServesOtherRecord);
        }
        let winners = self.witnesses(state).map(|witnesses| self.winners(state, witnesses));
        let mut leaders = winners.fold(candidates(state), Set::with).members();
        leaders.any(|at| record(at) != state.acknowledged).then_some(Fault::Loss)
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// The replicas that the controller may elect without asking for logs. The leader is one of them.
fn candidates(State { controller, .. }: &State) -> Set {
    if controller.in_sync.is_empty() && !controller.is_open {
        controller.eligible
    } else {
        controller.in_sync
    }
}

fn reported(state: &State, at: usize) -> Log {
    state.replicas[at].old_report.unwrap_or(state.replicas[at].memory)
}

/// Makes a replica follow `leader`, which may have been deposed, and returns that leader.
fn follow(state: &mut State, at: usize, leader: usize) -> Option<Replica> {
    let (source, follower) = (state.replicas[leader], &mut state.replicas[at]);
    require(at != leader && follower.epoch <= source.epoch)?;
    (follower.epoch, follower.leadership) = (source.epoch, None);
    Some(source)
}
