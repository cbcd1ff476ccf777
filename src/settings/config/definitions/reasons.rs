//! The reasons why settings are ignored or rejected. To implement a setting, replace the reason in
//! its table row with `Effective`.
//!
//! A setting is rejected if ignoring it would serve clients without the authorization,
//! authentication, quota or policy that it asks for.

use crate::config::definition::Effect::{self, NoEffect, Refused};

pub(super) const AUTHORIZER: Effect = Refused {
    harmless: &["", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"],
    way_out: "Java classes cannot be loaded: set \
              org.apache.kafka.metadata.authorizer.StandardAuthorizer, whose rules are built in, \
              or remove this setting",
};
pub(super) const PRINCIPALS: Effect = Refused {
    harmless: &["", "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"],
    way_out: "Java classes cannot be loaded, so principals would get other names: remove this \
              setting, and use ssl.principal.mapping.rules or sasl.kerberos.principal.to.local.rules",
};
pub(super) const POLICY: Effect = Refused {
    harmless: &[""],
    way_out: "Java classes cannot be loaded, so this policy would not be enforced: remove this \
              setting to start without it",
};
pub(super) const QUOTA_CLASS: Effect = Refused {
    harmless: &[""],
    way_out: "Java classes cannot be loaded, so clients would not get the quotas of this class: \
              remove this setting, and set quotas with `millstream quotas set`",
};

pub(super) const CHECKPOINTS: Effect =
    NoEffect("see checkpoint.bytes and checkpoint.interval.ms instead");
pub(super) const COMPACTION: Effect =
    NoEffect("each core compacts its own partitions, one at a time");
pub(super) const COORDINATOR: Effect =
    NoEffect("internal topics are written and read like all other partitions");
pub(super) const FLUSHES: Effect =
    NoEffect("writes go to disk at once; ack.durability sets whether clients wait for the disk");
pub(super) const JAVA: Effect = NoEffect("nothing written in Java is loaded");
pub(super) const JMX: Effect = NoEffect("metrics are neither sampled nor reported by JMX");
pub(super) const LAZY_EXPIRY: Effect = NoEffect("entries expire when their memory is needed");
pub(super) const MOVES: Effect =
    NoEffect("each core moves its own partitions, one at a time and at an even pace");
pub(super) const ONE_START: Effect = NoEffect("startup has no separate phases or time limit");
pub(super) const ONE_THREAD_PER_CORE: Effect =
    NoEffect("one thread for each core does all of its work; see cores");
pub(super) const PREALLOCATED: Effect = NoEffect("segments always allocate disk space in steps");
pub(super) const PURGATORY: Effect = NoEffect("a waiting request is removed when it completes");
pub(super) const REMOVED_AT_ONCE: Effect =
    NoEffect("readers keep their files open, so deletion needs no delay");
pub(super) const ON_DEMAND: Effect =
    NoEffect("a node gets a new token or ticket when a connection needs one");
pub(super) const SCOPES: Effect =
    NoEffect("ACLs decide by the subject of a token, not by its scope");
pub(super) const ONE_ASSIGNOR: Effect = NoEffect("share groups always use the simple assignor");
pub(super) const STABLE_ONLY: Effect = NoEffect("only stable versions are served");
pub(super) const TIER_PLUGINS: Effect =
    NoEffect("tiered storage is built in; see remote.log.storage.url");
pub(super) const TIER_CACHE: Effect = NoEffect("see remote.log.cache.bytes instead");
pub(super) const TIER_THREADS: Effect = NoEffect("tiered storage has fixed numbers of threads");
pub(super) const TIER_RETRIES: Effect =
    NoEffect("retries back off from 100 ms to remote.log.manager.task.interval.ms");
pub(super) const TIER_PACE: Effect =
    NoEffect("the bucket is used at an even pace, without samples");
pub(super) const TIER_FOLLOWERS: Effect =
    NoEffect("an empty follower always skips uploaded records");
pub(super) const TLS_VERSIONS: Effect = NoEffect("see ssl.enabled.protocols instead");
pub(super) const ANY_RENEWAL: Effect = NoEffect("a renewed certificate may have other names");
pub(super) const TRANSACTION_WAITS: Effect =
    NoEffect("requests wait up to 1 s for the end of the previous transaction, without retries");
pub(super) const TWO_PHASE: Effect = NoEffect("two-phase commit (KIP-939) is not supported");
pub(super) const EVEN_THROTTLE: Effect =
    NoEffect("throttled replication runs at an even pace, without samples");
pub(super) const METADATA_LOG: Effect = NoEffect("the metadata log is trimmed after snapshots");
pub(super) const NO_LINGER: Effect = NoEffect("metadata records are written at once");
pub(super) const OUTGOING: Effect =
    NoEffect("see controller.quorum.request.timeout.ms and replica.socket.timeout.ms instead");
pub(super) const SYSTEM_BUFFERS: Effect =
    NoEffect("the kernel sizes the buffers of outgoing connections");
pub(super) const WAITS_FOR_QUORUM: Effect =
    NoEffect("a broker retries until a controller responds");
pub(super) const ELECTS_AT_ONCE: Effect = NoEffect("an election is held as soon as it is allowed");
