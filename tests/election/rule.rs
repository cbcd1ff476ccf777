//! The steps of replicas and of the controller, and what must hold after each.
//!
//! Any step may wait without bound, so a node that is down, slow or cut off needs no state of its
//! own: it takes no step. For the same reason a crash and the next registration are one step. A
//! message is delivered at once, and a delay shows as a later step of its receiver. A replica that
//! learns that it leads has the latest metadata; it can then fall behind. A leader gives a
//! request to the controller up only once that request can no longer be accepted.

use crate::state::{Epoch, Leadership, Log, MAJORITY, REPLICAS, Replica, Set, State};

/// The parts of the rule. The check can leave out any one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guard {
    /// A commit waits until every in-sync replica has the record, in memory at least.
    CommitAwaitsAllMemories,
    /// A commit also waits for two in-sync disks, which are a majority of the replicas.
    CommitAwaitsDisks,
    /// One disk is enough only after the controller has recorded the leader as the sole writer.
    /// Fencing alone does not make one, or a power cut would leave one node indispensable.
    SoleWriterIsRecorded,
    /// A replica counts as in sync from the leader's request to add it.
    CommitAwaitsJoining,
    /// A disk counts only once it has stored that it is in step with the leader's epoch.
    DiskCountsInStep,
    /// The epoch in step never reaches the disk before the records with which its leader began.
    InStepFollowsRecords,
    /// A replica joins the in-sync set with all committed records on its disk.
    JoinsFromDisk,
    /// A request to add a replica fails if that replica has registered again (KIP-903).
    JoinNamesBrokerEpoch,
    /// After a crash, even the last in-sync replica is neither in sync nor eligible.
    CrashEndsCandidacy,
    /// A stop that could not finish its writes counts as a crash.
    UnfinishedStopIsCrash,
    /// An election by logs waits for the reports of a majority.
    ElectionAwaitsMajority,
    /// That election also waits for a replica that may have committed alone.
    ElectionAwaitsSoleWriter,
    /// That election compares the last epoch in step and then the length, not the last record's epoch.
    ElectionComparesEpochInStep,
    /// A replica that has lost its disk reports nothing until it has been in sync again.
    EmptiedDiskIsNoWitness,
    /// The same holds for a follower that discards its log, though it does not register again.
    DiscardedLogIsNoWitness,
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
    /// This step and the next two are possible only without their guards.
    StoresWatermark,
    StoresEpoch,
    LeavesOldReport,
    IsRecordedAsSoleWriter,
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
    /// A replica has another record than the acknowledged one below its high watermark.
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
        let own = [Appends, Syncs, DiscardsLog, Commits, LearnsMetadata];
        let wrong = [StoresWatermark, StoresEpoch, LeavesOldReport];
        let decided =
            [HasProposalAccepted, IsRecordedAsSoleWriter, IsFenced, DropsAllFollowers, IsElected];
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
            Step::StoresEpoch => {
                require(!self.has(Guard::InStepFollowsRecords))?;
                disk.in_step = memory.in_step;
            }
            Step::LeavesOldReport => {
                require(!self.has(Guard::ReportNamesEpochs) && state.controller.leader.is_empty())?;
                *old_report = Some(*disk);
            }
            Step::DiscardsLog => self.discard(state, at)?,
            Step::IsRecordedAsSoleWriter => {
                leadership.filter(|known| known.may_alter && known.in_sync == Set::of(at))?;
                require(self.in_sync_min == 1)?;
                state.controller.sole_writer = Set::of(at);
            }
            Step::DropsAllFollowers => {
                leadership.filter(|known| known.may_alter)?;
                self.set_in_sync(state, Set::of(at));
            }
            Step::Commits => self.commit(state, at)?,
            Step::Copies { leader } => self.copy(state, at, leader)?,
            Step::Acknowledges { leader } => self.acknowledge(state, at, leader)?,
            Step::IsProposedToJoin { leader } => self.propose_join(state, at, leader)?,
            Step::HasProposalAccepted => {
                let known =
                    leadership.filter(|known| known.may_alter && !known.joining.is_empty())?;
                self.set_in_sync(state, known.awaited());
            }
            Step::LearnsMetadata => learn(state, at),
            Step::IsFenced => self.fence(state, at),
            Step::Restarts(ending) => self.restart(state, at, ending),
            Step::IsElected => {
                require(may_elect && candidates(state).has(at))?;
                self.elect(state, at);
            }
            Step::IsElectedByLogs { witnesses } => {
                require(may_elect && self.winners(state, witnesses).has(at))?;
                witnesses.members().for_each(|witness| self.report(state, witness));
                (state.controller.in_sync, state.controller.eligible) = Default::default();
                self.elect(state, at);
            }
        }
        Some(())
    }

    /// Whether a replica's disk counts toward a commit of the watched record in its epoch.
    fn is_durable(&self, Replica { memory, disk, epoch, .. }: &Replica) -> bool {
        disk.shared_records(memory) > self.watched
            && (disk.in_step == *epoch || !self.has(Guard::DiskCountsInStep))
    }

    fn commit(&self, state: &mut State, at: usize) -> Option<()> {
        let leader = &mut state.replicas[at];
        let known = leader.leadership?;
        let awaited =
            if self.has(Guard::CommitAwaitsJoining) { known.awaited() } else { known.in_sync };
        require(state.acknowledged == 0)?;
        let own = if self.is_durable(leader) { Set::of(at) } else { Set::default() };
        let has_memories = known.received.with(Set::of(at)).covers(awaited);
        let is_alone =
            awaited.count() == 1 && (known.writes_alone || !self.has(Guard::SoleWriterIsRecorded));
        let has_disks =
            known.durable.with(own).within(awaited).count() >= if is_alone { 1 } else { MAJORITY };
        require(leader.memory.len() > self.watched && known.in_sync.count() >= self.in_sync_min)?;
        require(has_memories || !self.has(Guard::CommitAwaitsAllMemories))?;
        require(has_disks || !self.has(Guard::CommitAwaitsDisks))?;
        leader.leadership = Some(Leadership { has_committed: true, ..known });
        leader.memory.is_committed = self.has_watermarks;
        state.acknowledged = leader.memory.records[self.watched];
        Some(())
    }

    fn copy(&self, state: &mut State, at: usize, leader: usize) -> Option<()> {
        let Replica { memory: source, epoch, .. } = follow(state, at, leader)?;
        let log = &mut state.replicas[at].memory;
        let shared = log.shared_records(&source);
        if shared < log.len() {
            log.records[shared..].fill(0);
        } else if shared < source.len() && (log.in_step == epoch || source.records[shared] < epoch)
        {
            log.records[shared] = source.records[shared];
        }
        if source.records.get(log.len()).is_none_or(|next| [0, epoch].contains(next)) {
            log.in_step = epoch;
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
        let Replica { memory, disk, epoch, .. } = state.replicas[at];
        let known = state.replicas[leader].leadership.as_mut()?;
        let log = if self.has(Guard::JoinsFromDisk) { disk } else { memory };
        require(log.in_step == epoch && (log.len() > self.watched || !known.has_committed))?;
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
        // A replica that joins or succeeds the sole writer has all its records on disk.
        if in_sync.count() >= MAJORITY {
            controller.sole_writer = Set::default();
        } else if !in_sync.is_empty() && !controller.sole_writer.is_empty() {
            controller.sole_writer = in_sync;
        }
        controller.in_sync = in_sync;
        controller.emptied = controller.emptied.without(in_sync);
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
        (replicas[at].memory, replicas[at].disk) = Default::default();
        if self.has(Guard::DiscardedLogIsNoWitness) {
            controller.emptied = controller.emptied.with(Set::of(at));
        }
        Some(())
    }

    /// Whether any two replicas are enough for an election once all three have lost power.
    pub(crate) fn outlasts_power_cut(&self, state: &State) -> bool {
        REPLICAS.into_iter().all(|first| {
            let mut state = *state;
            REPLICAS.into_iter().for_each(|next| self.fence(&mut state, (first + next) % 3));
            self.witnesses(&state).filter(|set| set.count() == MAJORITY).count() == 3
        })
    }

    fn restart(&self, state: &mut State, at: usize, ending: Ending) {
        let Replica { memory, disk, old_report, .. } = state.replicas[at];
        let (log, is_trusted) = match ending {
            Ending::Clean => (memory, true),
            Ending::Unfinished => (disk, !self.has(Guard::UnfinishedStopIsCrash)),
            Ending::Crash => {
                let is_last = state.controller.in_sync == Set::of(at);
                (disk, is_last && !self.has(Guard::CrashEndsCandidacy))
            }
            Ending::LostDisk => (Log::default(), false),
        };
        state.replicas[at] = Replica { memory: log, disk: log, old_report, ..Replica::default() };
        self.fence(state, at);
        learn(state, at);
        if !is_trusted {
            state.controller.eligible = state.controller.eligible.without(Set::of(at));
        }
        if ending == Ending::LostDisk && self.has(Guard::EmptiedDiskIsNoWitness) {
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

    /// The sets of replicas whose reports are enough for an election by logs. That election does not
    /// wait for eligible replicas, since a fenced one may never return.
    fn witnesses(&self, state: &State) -> impl Iterator<Item = Set> {
        let controller = state.controller;
        Set::each().filter(move |witnesses| {
            controller.in_sync.is_empty()
                && witnesses.within(controller.emptied).is_empty()
                && (witnesses.count() >= MAJORITY || !self.has(Guard::ElectionAwaitsMajority))
                && (witnesses.covers(controller.sole_writer)
                    || !self.has(Guard::ElectionAwaitsSoleWriter))
        })
    }

    /// The witnesses with the most complete log.
    fn winners(&self, state: &State, witnesses: Set) -> Set {
        let rank =
            |at: usize| match state.replicas[at].old_report.unwrap_or(state.replicas[at].memory) {
                log if self.has(Guard::ElectionComparesEpochInStep) => (log.in_step, log.len()),
                log => (log.records.into_iter().max().unwrap_or(0), log.len()),
            };
        let best = witnesses.members().map(rank).max();
        let winners = witnesses.members().filter(|at| Some(rank(*at)) == best);
        winners.map(Set::of).fold(Set::default(), Set::with)
    }

    /// A witness takes no step between its report and the election, so both are one step.
    fn report(&self, state: &mut State, at: usize) {
        if self.has(Guard::ReportsAtRest) {
            learn(state, at);
        }
        if self.has(Guard::ReportsFromDisk) {
            state.replicas[at].disk = state.replicas[at].memory;
        }
    }

    /// Returns the fault that a user would see in this state. The check treats each replica that could
    /// be elected as the leader, so it reaches one epoch further than the steps do.
    pub(crate) fn fault(&self, state: &State) -> Option<Fault> {
        let record = |at: usize| state.replicas[at].memory.records[self.watched];
        let serves_other = |at: usize| {
            state.replicas[at].memory.is_committed && ![0, state.acknowledged].contains(&record(at))
        };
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
    if controller.in_sync.is_empty() { controller.eligible } else { controller.in_sync }
}

/// Makes a replica follow `leader`, which may have been deposed, and returns that leader.
fn follow(state: &mut State, at: usize, leader: usize) -> Option<Replica> {
    let (source, follower) = (state.replicas[leader], &mut state.replicas[at]);
    require(at != leader && follower.epoch <= source.epoch)?;
    (follower.epoch, follower.leadership) = (source.epoch, None);
    Some(source)
}

/// A leader also learns by this that its proposal was accepted or refused.
fn learn(State { replicas, controller, .. }: &mut State, at: usize) {
    let replica = &mut replicas[at];
    // The end of a leadership is known to have ended its epoch.
    let epoch = controller.epoch + Epoch::from(controller.leader.is_empty());
    let earlier = replica.leadership.filter(|_| replica.epoch == epoch).unwrap_or_default();
    let (in_sync, joining) = (controller.in_sync, Set::default());
    let writes_alone = controller.sole_writer.has(at);
    replica.epoch = epoch;
    replica.leadership = (controller.leader.has(at)).then_some(Leadership {
        in_sync,
        joining,
        may_alter: true,
        writes_alone,
        ..earlier
    });
    if replica.leadership.is_some() {
        replica.memory.in_step = epoch;
    }
}
