//! The duties of a cluster node: the metadata quorum, the controller while this node leads the
//! quorum, the requests that wait for either, and the node's membership.

mod access;
mod membership;
mod quorum;
mod requests;

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use self::access::ControllerAccess;
use self::requests::ControllerRequests;
pub use self::requests::{Deferred, NodeRequest};
use super::{Boot, Membership};
use crate::calls::broker::is_secured;
use crate::config::BrokerSettings;
use crate::consensus::{InheritedImage, Quorum, QuorumConfig};
use crate::controller::{ActiveController, Reachability};
use crate::io::{DiskOp, FileName};
use crate::metadata::{Image, Loader, with_new_defaults};
use crate::peers::Lane;
use crate::prng::Prng;
use crate::protocol::Call;
use crate::request::Identity;
use crate::trace::Event;
use crate::types::{Address, ClusterId, ConnectionId, Instant, Now, Offset, Uuid};

/// The [`Owner::Outside`](crate::store::Owner::Outside) value that tags the disk requests of the
/// metadata log.
pub const QUORUM_DISK: u32 = 3;

#[derive(Debug)]
pub enum NodeOutput {
    Log(Event),
    /// Accept connections on the controller listeners.
    Listen,
    /// A disk request of the metadata log. Its result goes to the quorum.
    Disk {
        token: u32,
        op: DiskOp,
    },
    /// Release the shard's reserves on full disks. Without a writable metadata log, not even a
    /// deletion could free space.
    ReleaseReserves,
    /// A call to another node. Its result goes to the quorum or to [`ClusterNode::probe_answered`],
    /// according to the lane.
    Call {
        lane: Lane,
        address: Address,
        call: Call,
        timeout: Duration,
        token: u64,
    },
    Respond(Deferred, Vec<u8>),
    Close(ConnectionId),
    /// Store this cluster id in the log directories.
    ClusterId(ClusterId),
    /// The controller is no longer active. End its probes, send the committed responses, and close
    /// the connections of [`ClusterNode::take_uncommitted`].
    Resigned,
    /// The node has left the quorum, so all shards may stop.
    Stopped,
}

/// The quorum and the machines that depend on it. The caller must execute the outputs after each
/// call.
#[derive(Debug)]
pub struct ClusterNode {
    pub quorum: Quorum,
    loader: Loader,
    /// The epoch of the last batch that the loader has applied.
    applied_epoch: i32,
    /// Set if the operator has explicitly configured `controller.quorum.auto.join.enable`.
    joins_any_leader: bool,
    active: Option<ActiveController>,
    reachability: Reachability,
    /// The liveness probes in flight whose address has responded before. Only for these does a
    /// refused connection show that the broker has stopped.
    telling_probes: BTreeSet<u64>,
    incarnation: Uuid,
    requests: ControllerRequests,
    access: ControllerAccess,
    /// `None` until the partitions are recovered.
    membership: Option<Membership>,
    outputs: VecDeque<NodeOutput>,
    /// Set once an event of the quorum has failed. The process exits at the end of the turn, and
    /// no later event may be executed until then.
    pub has_failed: bool,
}

impl ClusterNode {
    /// Starts the quorum. Returns `None` for a standalone broker. `stored` is the broker's metadata
    /// image from the previous run, or `None` while the cluster id is unknown.
    pub fn start(
        now: Now,
        identity: &Identity,
        settings: &BrokerSettings,
        boot: &Boot,
        stored: Option<&Image>,
        prng: &mut Prng,
    ) -> Option<Self> {
        let cluster = settings.cluster.as_ref()?;
        let standalone = stored.filter(|image| !image.is_member && image.at.index > 0);
        let inherited = standalone.map(|image| InheritedImage {
            // In a cluster, a broker's epoch is the offset of its registration. Start the metadata
            // log above the standalone broker's epochs, so that epochs keep rising.
            end: Offset::new(image.at.index as i64 + 1),
            epoch: i32::try_from(image.at.term + 1).expect("one term for each start"),
            records: with_new_defaults(image.clone()).founding_records(),
        });
        let cluster_id = stored.map(|image| image.cluster_id);
        let ((root, directory_id), is_restored) = (boot.first_directory(), boot.is_restored());
        let (root, directory_id) = match &cluster.metadata_log_home {
            Some((path, id)) => (FileName::new(path), *id),
            None => (root.clone(), directory_id),
        };
        let config = QuorumConfig {
            root,
            node: identity.node,
            directory_id,
            cluster_id,
            settings: cluster.clone(),
            endpoints: identity.controller_endpoints.clone(),
            seed: prng.next_u64(),
            inherited,
        };
        let mut quorum = Quorum::new(now, config);
        if stored.is_some_and(|image| image.is_member) {
            quorum.forbid_founding();
        }
        quorum.hold_joining(true);
        if is_restored {
            quorum.distrust_log();
        }
        let is_guarded = cluster.is_controller && is_secured(settings);
        let previous = stored.filter(|image| is_guarded && image.is_member);
        let mut node = Self {
            quorum,
            loader: Loader::new(cluster_id.unwrap_or_default()),
            applied_epoch: 0,
            joins_any_leader: settings.is_set("controller.quorum.auto.join.enable"),
            active: None,
            reachability: Reachability::default(),
            telling_probes: BTreeSet::new(),
            incarnation: Uuid::from_random(|| prng.next_u64()),
            requests: ControllerRequests::default(),
            access: ControllerAccess::new(previous, is_restored),
            membership: None,
            outputs: cluster.is_controller.then_some(NodeOutput::Listen).into_iter().collect(),
            has_failed: false,
        };
        node.report_fitness(Offset::ZERO);
        Some(node)
    }

    #[inline]
    pub fn next_output(&mut self) -> Option<NodeOutput> {
        self.outputs.pop_front()
    }

    pub fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.quorum.deadline(),
            self.active.as_ref().and_then(ActiveController::deadline),
            self.reachability.deadline(),
            self.membership.as_ref().and_then(Membership::deadline),
            self.requests.has_due(self.loader.applied()).then_some(Instant::new(0)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// The committed cluster image.
    pub fn image(&self) -> &Arc<Image> {
        self.loader.image()
    }

    /// The active controller's image, which includes its uncommitted decisions.
    pub fn controller_image(&self) -> Option<&Arc<Image>> {
        self.active.as_ref().map(ActiveController::head)
    }

    /// Returns the active controller, if this node leads the quorum, after updating it with the
    /// quorum's log end and voters. Call [`Self::carry_out_decisions`] after using it.
    pub fn controller(&mut self) -> Option<&mut ActiveController> {
        let active = self.active.as_mut().filter(|_| self.quorum.is_leader())?;
        active.set_quorum(self.quorum.log_end(), &self.quorum.voter_ids());
        Some(active)
    }
}
