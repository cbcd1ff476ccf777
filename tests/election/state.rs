//! One partition with three replicas and its controller.
//!
//! The model follows the commit of one offset, the *watched* one. A commit covers all earlier
//! offsets, so checking each offset by itself checks them all.

use std::array;

pub(crate) const REPLICAS: [usize; 3] = [0, 1, 2];
pub(crate) const ORDERS: [[usize; 3]; 6] =
    [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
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
/// changes reach it in their order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Log {
    /// The epoch of the record at each offset. An epoch has one leader, so it identifies the record.
    pub(crate) records: [Epoch; RECORDS_MAX],
    /// Whether the log's high watermark is beyond the watched offset.
    pub(crate) is_committed: bool,
}

impl Log {
    pub(crate) fn len(&self) -> usize {
        self.records.iter().take_while(|epoch| **epoch > 0).count()
    }

    pub(crate) fn last_epoch(&self) -> Epoch {
        self.records.into_iter().max().unwrap_or(0)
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
    /// Whether its metadata shows an open disk quorum, and whether it has asked to close that.
    pub(crate) is_open: bool,
    pub(crate) is_closing: bool,
    pub(crate) has_committed: bool,
    /// Whether it began with the watched record, which an earlier leader may have committed.
    pub(crate) has_inherited: bool,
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
    /// The replicas that left an in-sync set too small to commit, and have lost nothing (KIP-966).
    pub(crate) eligible: Set,
    /// Whether the disk quorum is open. Its members are all three replicas.
    pub(crate) is_open: bool,
    /// For each member, the number of members that were in sync more lately.
    pub(crate) ranks: [u8; 3],
    /// The members that have lost their disks.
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
            // One commit is enough for the check.
            if self.acknowledged > 0 {
                known.received = Set::default();
            }
            if self.acknowledged > 0 && !known.may_alter {
                (known.in_sync, known.joining, known.is_open, known.is_closing) =
                    Default::default();
            }
            // A replica acknowledges again before it joins.
            known.received = known.received.within(known.awaited());
            known.durable = known.durable.within(known.awaited());
        }
        let key = |at: usize| {
            let Replica { memory, disk, epoch, leadership, .. } = &self.replicas[at];
            (*epoch, leadership.is_some(), *memory, *disk)
        };
        let keys = REPLICAS.map(key);
        let sorting = ORDERS.into_iter().filter(|order| order.is_sorted_by_key(|at| keys[*at]));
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
        let Controller { leader, in_sync, eligible, ranks, emptied, .. } = &mut state.controller;
        *ranks = order.map(|old| ranks[old]);
        for set in [leader, in_sync, eligible, emptied] {
            *set = set.reordered(order);
        }
        state
    }
}
