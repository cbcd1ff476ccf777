//! One partition with three replicas and its controller.
//!
//! The model follows the commit of one offset, the *watched* one. A commit covers all earlier
//! offsets, so checking each offset by itself checks them all.

use std::array;

pub(crate) const REPLICAS: [usize; 3] = [0, 1, 2];
pub(crate) const MAJORITY: u32 = 2;
pub(crate) const RECORDS_MAX: usize = 2;

/// A leader epoch. The first is 1, and 0 means none.
pub(crate) type Epoch = u8;

/// A set of replicas.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Set(u8);

impl Set {
    pub(crate) const ALL: Self = Self(0b111);

    pub(crate) fn each() -> impl Iterator<Item = Self> {
        (0..=Self::ALL.0).map(Self)
    }

    pub(crate) fn of(replica: usize) -> Self {
        Self(1 << replica)
    }

    pub(crate) fn has(self, replica: usize) -> bool {
        self.covers(Self::of(replica))
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        other.without(self).is_empty()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub(crate) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(crate) fn within(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn members(self) -> impl Iterator<Item = usize> {
        REPLICAS.into_iter().filter(move |replica| self.has(*replica))
    }

    fn reordered(self, order: [usize; 3]) -> Self {
        Self(REPLICAS.into_iter().map(|new| u8::from(self.has(order[new])) << new).sum())
    }
}

/// A replica's log, in memory or on its disk. A disk holds an earlier state of the memory, since
/// appends, truncations and `in_step` reach it in their order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Log {
    /// The epoch of the record at each offset. An epoch has one leader, so it identifies the record.
    pub(crate) records: [Epoch; RECORDS_MAX],
    /// The last epoch in which this log had all the records with which that epoch's leader began.
    pub(crate) in_step: Epoch,
    /// Whether the log's high watermark is beyond the watched offset.
    pub(crate) is_committed: bool,
}

impl Log {
    pub(crate) fn len(&self) -> usize {
        self.records.iter().take_while(|epoch| **epoch > 0).count()
    }

    /// The number of records at the start that both logs have.
    pub(crate) fn shared_records(&self, other: &Self) -> usize {
        (0..self.len()).take_while(|at| self.records[*at] == other.records[*at]).count()
    }
}

/// What a leader knows. It may have been deposed since.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Leadership {
    pub(crate) in_sync: Set,
    /// The replica that it has asked the controller to add, if any.
    pub(crate) joining: Set,
    /// Whether the controller would take the request: the partition epoch is still the leader's,
    /// and a joining replica has not registered again.
    pub(crate) may_alter: bool,
    /// Whether its metadata names it as the sole writer.
    pub(crate) writes_alone: bool,
    pub(crate) has_committed: bool,
    /// The followers whose last fetch said that they have the watched record, and have it on disk.
    pub(crate) received: Set,
    pub(crate) durable: Set,
}

impl Leadership {
    /// Until the controller has answered, a commit also waits for a joining replica.
    pub(crate) fn awaited(&self) -> Set {
        self.in_sync.with(self.joining)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Replica {
    pub(crate) memory: Log,
    pub(crate) disk: Log,
    /// The latest epoch that it knows. It ignores the leaders of earlier ones.
    pub(crate) epoch: Epoch,
    pub(crate) leadership: Option<Leadership>,
    /// An earlier report of its log, if the controller wrongly keeps such reports.
    pub(crate) old_report: Option<Log>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Controller {
    pub(crate) epoch: Epoch,
    /// Empty, or one replica.
    pub(crate) leader: Set,
    pub(crate) in_sync: Set,
    /// The replicas that left an in-sync set too small to commit, and have not crashed (KIP-966).
    pub(crate) eligible: Set,
    /// The replica whose disk may be the only one with a committed record.
    pub(crate) sole_writer: Set,
    /// The replicas that have lost or discarded their log, and have not been in sync since.
    pub(crate) emptied: Set,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct State {
    pub(crate) replicas: [Replica; 3],
    pub(crate) controller: Controller,
    /// The watched record that was first acknowledged to a producer, or 0.
    pub(crate) acknowledged: Epoch,
}

impl State {
    pub(crate) fn new() -> Self {
        let controller = Controller { in_sync: Set::ALL, ..Controller::default() };
        Self { replicas: Default::default(), controller, acknowledged: 0 }
    }

    /// One state for all that differ only in the replicas' names, or in what no step reads.
    pub(crate) fn canonical(mut self) -> Self {
        let leaders = self.replicas.map(|replica| replica.leadership.map(|_| replica.epoch));
        for replica in &mut self.replicas {
            let Some(known) = &mut replica.leadership else {
                let ignored = leaders.iter().flatten().filter(|epoch| **epoch < replica.epoch);
                replica.epoch = ignored.max().map_or(0, |epoch| epoch + 1);
                continue;
            };
            // A replica acknowledges again before it joins. One commit is enough for the check.
            let awaited = if self.acknowledged == 0 { known.awaited() } else { Set::default() };
            if self.acknowledged > 0 && !known.may_alter {
                (known.in_sync, known.joining, known.writes_alone) = Default::default();
            }
            known.received = known.received.within(awaited);
            known.durable = known.durable.within(awaited);
        }
        let key = |at: usize| {
            let Replica { memory, disk, epoch, leadership, .. } = &self.replicas[at];
            (*epoch, leadership.is_some(), *memory, *disk)
        };
        let keys = REPLICAS.map(key);
        let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        let sorting = orders.into_iter().filter(|order| order.is_sorted_by_key(|at| keys[*at]));
        sorting.map(|order| self.reordered(order)).min().expect("some order sorts them")
    }

    fn reordered(&self, order: [usize; 3]) -> Self {
        let mut state = *self;
        state.replicas = array::from_fn(|new| self.replicas[order[new]]);
        for known in state.replicas.iter_mut().filter_map(|replica| replica.leadership.as_mut()) {
            let Leadership { in_sync, joining, received, durable, .. } = known;
            for set in [in_sync, joining, received, durable] {
                *set = set.reordered(order);
            }
        }
        let Controller { epoch: _, leader, in_sync, eligible, sole_writer, emptied } =
            &mut state.controller;
        for set in [leader, in_sync, eligible, sole_writer, emptied] {
            *set = set.reordered(order);
        }
        state
    }
}
