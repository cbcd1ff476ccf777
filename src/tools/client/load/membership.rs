//! The consumer groups of a scenario. Each member has a thread that joins, sends heartbeats and
//! commits. Its fetches stay in a driver, so a group adds no work for each record.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::LoadSetup;
use super::driver::Command;
use super::preparation::PreparedMember;
use crate::client::member::{Seat, heartbeat};
use crate::client::{ClientError, Cluster, Patience, groups};
use crate::load::AssignedPartition;
use crate::load::report::GroupFigures;
use crate::protocol::ErrorCode;
use crate::types::{CollectTree as _, Offset};

/// The interval of heartbeats. Every second one is followed by a commit.
const BEAT: Duration = Duration::from_millis(500);
/// How long a member stays away in a planned rebalance.
const ABSENCE: Duration = Duration::from_secs(2);
/// The time until a planned rebalance has brought the member back.
pub const REBALANCE: Duration = ABSENCE.saturating_add(BEAT);
const LEAVING_MAX: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// A member's consumer in a driver.
#[derive(Clone)]
struct Reader {
    commands: Sender<Command>,
    consumer: usize,
    topic: usize,
}

impl Reader {
    /// Returns the positions, and then replaces the partitions by `next`, if that is set.
    fn exchange(&self, next: Option<Vec<AssignedPartition>>) -> Vec<AssignedPartition> {
        let (reply, answer) = channel();
        drop(self.commands.send(Command::Assignment { consumer: self.consumer, next, reply }));
        answer.recv().unwrap_or_default()
    }
}

/// What the members of one group know together.
#[derive(Default)]
struct GroupState {
    /// The run's first offset of each partition, and the end of the records that the group received.
    received: BTreeMap<(usize, i32), (Offset, Offset)>,
    /// The generation that each member has joined.
    joined: Vec<Option<i32>>,
    /// The members that fetch, which are all of `generation`.
    reading: BTreeMap<usize, Reader>,
    generation: Option<i32>,
    figures: GroupFigures,
    last_error: String,
}

impl GroupState {
    fn revoke(&mut self, member: usize) -> Vec<AssignedPartition> {
        let Some(reader) = self.reading.remove(&member) else { return Vec::new() };
        let positions = reader.exchange(Some(Vec::new()));
        for it in &positions {
            self.received
                .entry((reader.topic, it.partition))
                .and_modify(|of| of.1 = it.received_end);
        }
        positions
    }
}

#[derive(Default)]
struct RunState {
    has_begun: AtomicBool,
    has_ended: AtomicBool,
    denial: Mutex<Option<ClientError>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a member does not panic")
}

#[derive(Default)]
pub(super) struct Groups {
    groups: BTreeMap<String, Arc<Mutex<GroupState>>>,
    run: Arc<RunState>,
    threads: Vec<JoinHandle<()>>,
}

impl Groups {
    /// Takes the members' partitions away, and waits until all members have joined their groups.
    pub(super) fn form(
        &mut self,
        cluster: &Cluster,
        setup: &LoadSetup<'_>,
        members: &mut [PreparedMember],
        drivers: &[Sender<Command>],
        seed: u64,
    ) -> Result<(), ClientError> {
        for (at, PreparedMember { group, topic, partitions }) in members.iter_mut().enumerate() {
            let (id, topic) = (format!("millstream-bench-{seed:x}-{group}"), *topic);
            let group = self.groups.entry(id.clone()).or_default();
            let mut state = locked(group);
            state
                .received
                .extend(partitions.drain(..).map(|(it, at)| ((topic, it), (at, Offset::ZERO))));
            let (commands, consumer) = (drivers[at % drivers.len()].clone(), at / drivers.len());
            let member = LoadMember {
                seat: Seat::new(&id, vec![setup.topics[topic].clone()], cluster.apart()),
                index: state.joined.len(),
                reader: Reader { commands, consumer, topic },
                group: Arc::clone(group),
                run: Arc::clone(&self.run),
                rebalances: Arc::clone(&setup.rebalances),
                absences: 0,
            };
            state.joined.push(None);
            let failed = |error| ClientError::Invalid(format!("no thread for a consumer: {error}"));
            self.threads.push(thread::Builder::new().spawn(|| member.run()).map_err(failed)?);
        }
        let patience = cluster.patience();
        for (id, group) in &self.groups {
            let is_stable =
                |of: &GroupState| of.joined.iter().all(|it| it.is_some() && *it == of.joined[0]);
            while !is_stable(&locked(group)) {
                self.check()?;
                if patience.left().is_none() {
                    let error = &locked(group).last_error;
                    return Err(ClientError::Invalid(format!(
                        "the group {id} did not form. {error}"
                    )));
                }
                thread::sleep(POLL);
            }
        }
        Ok(())
    }

    /// Lets the members fetch. The drivers must run.
    pub(super) fn begin(&self) {
        self.announce(&self.run.has_begun);
    }

    fn announce(&self, flag: &AtomicBool) {
        flag.store(true, Ordering::SeqCst);
        self.threads.iter().for_each(|it| it.thread().unpark());
    }

    /// Fails if a member was denied.
    pub(super) fn check(&self) -> Result<(), ClientError> {
        locked(&self.run.denial).take().map_or(Ok(()), Err)
    }

    pub(super) fn figures(&self) -> Option<GroupFigures> {
        self.groups.values().map(|it| locked(it).figures).reduce(|mut sum, more| {
            sum.add(&more);
            sum
        })
    }

    /// Deletes the groups. A failure only causes a warning, since the measurement is complete.
    pub(super) fn remove(&self, cluster: &Cluster) {
        self.announce(&self.run.has_ended);
        let patience = Patience::new(LEAVING_MAX);
        while patience.left().is_some() && !self.threads.iter().all(JoinHandle::is_finished) {
            thread::sleep(POLL);
        }
        let mut cluster = cluster.apart();
        cluster.set_timeout(LEAVING_MAX);
        let errors = self.groups.keys().filter_map(|id| groups::delete(&mut cluster, id).err());
        for error in errors.filter(|it| it.code() != Some(ErrorCode::GroupIdNotFound)) {
            eprintln!("millstream: {error}; `millstream groups list` shows the groups left");
            if error.code() != Some(ErrorCode::NonEmptyGroup) {
                return;
            }
        }
    }
}

struct LoadMember {
    seat: Seat,
    /// The member's position in [`GroupState::joined`].
    index: usize,
    reader: Reader,
    group: Arc<Mutex<GroupState>>,
    run: Arc<RunState>,
    rebalances: Arc<AtomicUsize>,
    /// The number of planned rebalances for which this member has left.
    absences: usize,
}

impl LoadMember {
    fn run(mut self) {
        while !self.run.has_ended.load(Ordering::SeqCst) {
            let outcome = self.serve_generation();
            let positions = {
                let mut group = locked(&self.group);
                group.joined[self.index] = None;
                group.revoke(self.index)
            };
            drop(self.commit(&positions));
            let Err(error) = outcome else {
                // Dropping the seat leaves the group.
                let Seat { group, topics, cluster, .. } = &self.seat;
                self.seat = Seat::new(group, topics.clone(), cluster.apart());
                if !self.run.has_ended.load(Ordering::SeqCst) {
                    thread::park_timeout(ABSENCE);
                }
                continue;
            };
            locked(&self.group).last_error = error.to_string();
            match error.code() {
                _ if error.is_denial() => return *locked(&self.run.denial) = Some(error),
                Some(ErrorCode::UnknownMemberId) => self.seat.membership.id.clear(),
                Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => {}
                _ => thread::park_timeout(BEAT),
            }
        }
    }

    /// Joins and reads. Returns `Ok` if the member is to leave, and an error if it must join again.
    fn serve_generation(&mut self) -> Result<(), ClientError> {
        let partitions = self.seat.join()?;
        let committed = groups::committed(&mut self.seat.cluster, &self.seat.group)?;
        let mut starts =
            Some(Vec::from_iter(partitions.iter().map(|it| (it.1, committed.get(it).copied()))));
        locked(&self.group).joined[self.index] = Some(self.seat.membership.generation);
        for commits in [false, true].into_iter().cycle() {
            if let Some(starts) = starts.take_if(|_| self.run.has_begun.load(Ordering::SeqCst)) {
                self.take(&starts);
            }
            thread::park_timeout(BEAT);
            if self.index == 0 && self.absences < self.rebalances.load(Ordering::SeqCst) {
                self.absences += 1;
                break;
            }
            if self.run.has_ended.load(Ordering::SeqCst) {
                break;
            }
            let Seat { cluster, group, membership, .. } = &mut self.seat;
            let mut outcome = heartbeat(cluster, group, membership);
            if commits && outcome.is_ok() && starts.is_none() {
                outcome = self.commit(&self.reader.exchange(None));
            }
            // A coordinator that comes back still knows the member.
            outcome.or_else(|error| if error.is_retriable() { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Begins to fetch partitions from their committed offsets.
    fn take(&self, starts: &[(i32, Option<Offset>)]) {
        let (mut group, generation) = (locked(&self.group), Some(self.seat.membership.generation));
        if generation < group.generation && !group.reading.is_empty() {
            return;
        }
        if generation != group.generation {
            group.figures.rebalances += u64::from(group.generation.is_some());
            group.generation = generation;
            // A member that has missed the rebalance would count the same records.
            (0..group.joined.len()).for_each(|member| drop(group.revoke(member)));
        }
        let assigned = starts.iter().filter_map(|&(partition, committed)| {
            let (first, received_end) = *group.received.get(&(self.reader.topic, partition))?;
            Some(AssignedPartition {
                partition,
                position: committed.unwrap_or(first),
                received_end,
            })
        });
        let (consumer, next) = (self.reader.consumer, Some(assigned.collect()));
        drop(self.reader.commands.send(Command::Assignment { consumer, next, reply: channel().0 }));
        group.reading.insert(self.index, self.reader.clone());
    }

    fn commit(&mut self, positions: &[AssignedPartition]) -> Result<(), ClientError> {
        if positions.is_empty() {
            return Ok(());
        }
        let Seat { cluster, group, membership, topics } = &mut self.seat;
        let offsets = positions.iter().map(|it| ((topics[0].clone(), it.partition), it.position));
        let outcome = groups::commit(cluster, group, Some(membership), &offsets.collect_tree());
        let figures = &mut locked(&self.group).figures;
        *if outcome.is_ok() { &mut figures.commits } else { &mut figures.failed_commits } += 1;
        outcome
    }
}
