//! The first shard's part in balancing: it collects the loads of all shards, and orders one
//! partition transfer at a time.

use core::time::Duration;
use std::sync::Arc;

use super::BalanceMessage;
use crate::balance::{BalanceConfig, Planner, ShardLoad, TransferOrder};
use crate::shard::Effects;
use crate::types::{Instant, Now, ShardId};

/// The list of all loads is built at most this often in an interval. One list for each report would
/// cost the square of the cores.
const LISTS_PER_INTERVAL: u16 = 8;

/// The progress that a message to the first shard has caused.
#[derive(Clone, Copy, Debug)]
pub(super) enum PlanningNews {
    LoadReported,
    TransferEnded,
}

#[derive(Debug)]
pub(super) struct Planning {
    pub(super) planner: Planner,
    shards: u16,
    /// The last list of all loads, and its expiry time.
    loads: (Arc<[ShardLoad]>, Instant),
    loads_lifetime: Duration,
    /// The transfer in progress, and the number of shards that have yet to resume.
    transfer: Option<(Vec<TransferOrder>, u16)>,
    /// If set, no new transfer begins, and the shards stop after the current one.
    pub(super) is_stopping: bool,
}

impl Planning {
    pub(super) fn new(config: BalanceConfig, shards: u16, numa_nodes: &[u16]) -> Self {
        let planner = Planner::new(config, shards).on_numa_nodes(numa_nodes);
        let loads_lifetime = match shards > LISTS_PER_INTERVAL {
            true => config.interval / LISTS_PER_INTERVAL.into(),
            false => Duration::ZERO,
        };
        let loads = Default::default();
        Self { planner, shards, loads, loads_lifetime, transfer: None, is_stopping: false }
    }

    pub(super) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Handles a message that is addressed to the first shard.
    pub(super) fn receive(
        &mut self,
        now: Now,
        from: ShardId,
        message: BalanceMessage,
        effects: &mut Effects,
    ) -> Option<PlanningNews> {
        match message {
            BalanceMessage::Load(load) => {
                self.planner.report(now.instant, from, load);
                if self.loads.1 <= now.instant {
                    self.loads =
                        (self.planner.loads(now.instant), now.instant.after(self.loads_lifetime));
                }
                effects.send_balance(from, BalanceMessage::Loads(Arc::clone(&self.loads.0)));
                Some(PlanningNews::LoadReported)
            }
            BalanceMessage::Refused => {
                self.planner.refused(now.instant, from);
                None
            }
            BalanceMessage::Declined => Some(self.end_transfer(now, &[])),
            BalanceMessage::Resumed { givers } => {
                let (_, missing) = self.transfer.as_mut().expect("ordered");
                *missing -= 1;
                (*missing == 0).then(|| self.end_transfer(now, &givers))
            }
            other => unreachable!("{other:?} is not addressed to the planner"),
        }
    }

    fn end_transfer(&mut self, now: Now, givers: &[ShardId]) -> PlanningNews {
        let (orders, _) = self.transfer.take().expect("ordered");
        for order in orders {
            self.planner.ended(now.instant, order, givers.contains(&order.source));
        }
        PlanningNews::TransferEnded
    }

    /// Orders the next transfer, if one is due. Call only while all shards have the same image.
    pub(super) fn order_next(&mut self, now: Now, effects: &mut Effects) {
        if self.transfer.is_some() || self.is_stopping {
            return;
        }
        if let Some(order) = self.planner.next(now.instant) {
            let orders = self.planner.join(order);
            for &order in &orders {
                effects.send_balance(
                    order.source,
                    BalanceMessage::Begin { order, sources: orders.len() },
                );
            }
            self.transfer = Some((orders, self.shards));
        }
    }
}
