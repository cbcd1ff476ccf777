//! The report that a broker sends to the others while one of them has a disk in doubt. It is the
//! argument of a DescribeNode request. Kafka and earlier releases do not offer that API to nodes,
//! so they get no report.

use core::time::Duration;
use std::collections::BTreeMap;

use super::DiskCondition::{self, Hung, Slow, Sound, Suspect};
use crate::protocol::Call;
use crate::protocol::messages::describe_node::DescribeNodeRequest;
use crate::replication::FollowerId;
use crate::types::{BrokerEpoch, NodeId, Uuid};

/// The kinds below it are left to queries.
pub const DISK_REPORT_KIND: i8 = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskReport {
    pub(super) sender: FollowerId,
    /// Set if the sender needs the receiver's reports.
    pub(super) is_asking: bool,
    /// An upper bound of the sender's recent waits; `None` if it is idle.
    pub(super) wait: Option<Duration>,
    /// The number of a trial for which the receiver is to probe its disks.
    pub(super) trial: Option<u64>,
    /// The receiver's trial, and an upper bound of the waits of the sender's probes for it.
    pub(super) probed: Option<(u64, Duration)>,
    pub(super) directories: BTreeMap<Uuid, DiskCondition>,
}

impl DiskReport {
    /// Words of the form `NAME=NUMBER`. A name of 22 characters is the id of a directory.
    pub(super) fn text(&self) -> String {
        let micros = |wait: Duration| wait.as_micros() as u64;
        let fields = [
            ("node", u64::try_from(self.sender.node.get()).ok()),
            ("epoch", u64::try_from(self.sender.broker_epoch.get()).ok()),
            ("asks", self.is_asking.then_some(1)),
            ("wait", self.wait.map(micros)),
            ("trial", self.trial),
            ("probed", self.probed.map(|it| it.0)),
            ("probe", self.probed.map(|it| micros(it.1))),
        ];
        let fields = fields.iter().filter_map(|(name, it)| Some(format!("{name}={}", (*it)?)));
        let directories = self.directories.iter().map(|(id, it)| format!("{id}={}", *it as u8));
        Vec::from_iter(fields.chain(directories)).join(" ")
    }

    /// Skips unknown words, which a later release may send.
    pub fn parse(text: &str) -> Option<Self> {
        let words = text.split(' ').filter_map(|word| {
            let (name, number) = word.split_once('=')?;
            Some((name, number.parse::<u64>().ok()?))
        });
        let field = |name| words.clone().find(|it| it.0 == name).map(|it| it.1);
        let mut directories = BTreeMap::new();
        directories.extend(words.clone().filter_map(|(name, number)| {
            let condition = *[Sound, Suspect, Slow, Hung].get(usize::try_from(number).ok()?)?;
            Some((name.parse::<Uuid>().ok()?, condition))
        }));
        let node = NodeId::new(field("node")?.try_into().ok()?);
        let broker_epoch = BrokerEpoch::new(field("epoch")?.try_into().ok()?);
        Some(Self {
            sender: FollowerId { node, broker_epoch },
            is_asking: field("asks").is_some(),
            wait: field("wait").map(Duration::from_micros),
            trial: field("trial"),
            probed: field("probed").zip(field("probe").map(Duration::from_micros)),
            directories,
        })
    }

    pub fn call(&self, to: NodeId) -> Call {
        let (node_id, name) = (to.get(), &self.text());
        Call::new(
            0..=0,
            &DescribeNodeRequest { node_id, kind: DISK_REPORT_KIND, name, ..Default::default() },
        )
    }
}
