//! The reasons why a cluster does not count as the owner of its prefix.

use super::OwnerStamp;
use crate::tier::ClusterKeys;
use crate::types::Uuid;

/// While it lasts, the broker changes nothing in the bucket and deletes no local segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OwnerDoubt {
    /// The prefix has an owner, and this cluster has never been one.
    Foreign,
    /// Another incarnation has taken the prefix from this cluster.
    Replaced,
    /// A copy of this cluster has renewed the stamp.
    Behind,
    /// The stamp is this cluster's, but no broker at one of the owner's places renews it.
    Elsewhere,
    /// The bucket has an earlier stamp of this incarnation.
    OlderBucket,
    Missing,
    /// The text continues a sentence about the object.
    Unreadable(String),
    /// The prefix has no owner, and another cluster writes heartbeats to it.
    LiveHeartbeat,
    /// The prefix has no owner, and has the folder of a topic that this cluster does not know.
    UnknownTopic(Uuid),
    /// The prefix has no owner, and not all logs were found to match their manifests.
    Unmatched,
}

impl OwnerDoubt {
    /// The problem and its remedies, for the operator. `own` is this cluster's current stamp.
    pub fn describe(&self, keys: ClusterKeys, own: OwnerStamp) -> String {
        let cause = match self {
            Self::Foreign => "the bucket belongs to another cluster with this id. If that cluster \
                is lost, stop this one and run `millstream restore`"
                .to_owned(),
            Self::Replaced => {
                "a restore or a claim of the bucket has replaced this cluster, so it \
                takes no writes"
                    .to_owned()
            }
            Self::Behind => "the bucket is newer than this cluster's metadata: the disks are from \
                a backup, or a copy of this cluster uses the same remote.log.storage.url"
                .to_owned(),
            Self::Elsewhere => "this broker has another data directory or advertised address than \
                the owner of the bucket had, and no broker of the owner vouches for it: it is a \
                copy, or it has moved. If its host changes at each start, set \
                remote.log.storage.host.id"
                .to_owned(),
            Self::OlderBucket => "the bucket is older than this cluster's metadata: \
                remote.log.storage.url names an outdated copy of it"
                .to_owned(),
            Self::Missing => format!(
                "the bucket lacks the object {}, so uploads stop: check remote.log.storage.url on \
                 this broker",
                keys.owner()
            ),
            Self::Unreadable(what) => format!("the bucket's object {} {what}", keys.owner()),
            Self::LiveHeartbeat => "the bucket has no owner, and another cluster with this id has \
                been writing heartbeats to it"
                .to_owned(),
            Self::UnknownTopic(topic) => format!(
                "the bucket has no owner, and its folder {} belongs to no topic of this cluster. \
                 If it belongs to a lost cluster, stop this one and run `millstream restore`",
                keys.topic(*topic)
            ),
            Self::Unmatched => "the bucket has no owner, and the brokers differ in \
                remote.log.storage.url, or a tiered partition has no leader or does not match its \
                manifest: see the logs of all brokers"
                .to_owned(),
        };
        format!(
            "{cause}. This broker changes nothing in the bucket, and keeps its local segments. If \
             this cluster is the rightful owner, run `millstream bucket claim {} --stamp {own}`",
            keys.0
        )
    }
}
