//! A shard's figures about one mirror. The settings have the states and the stopped partitions.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::types::Offset;

#[derive(Clone, Debug, Default)]
pub struct MirrorReport {
    pub name: Arc<str>,
    /// The unswitched partitions that the shard leads.
    pub partitions: Vec<CopyReport>,
    /// The bytes that the shard has copied since its start, by topic.
    pub bytes: BTreeMap<Arc<str>, u64>,
    /// The time since the start of the last complete round of group offsets; before the first one,
    /// since this broker took up the mirror. Only one shard of a broker has it.
    pub offsets_age: Option<Duration>,
    /// Whether `offsets_age` is that of a complete round.
    pub has_copied_offsets: bool,
    /// The time since the start of the last round that found all topics, settings and ACLs in place.
    /// Only one shard of the cluster has it.
    pub topics_age: Option<Duration>,
    /// The digest of the source's ACLs that the last round has followed. While the source has just
    /// these, no copy is left to revoke.
    pub followed_acls: Option<u64>,
    /// Set if the source has a `_schemas` of which this cluster has no copy.
    pub leaves_schemas: bool,
    /// Topics, settings and groups that are left out on purpose, each as a sentence with the reason.
    pub skipped: Vec<String>,
    /// Current failures. They may quote the source.
    pub problems: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct CopyReport {
    pub topic: Arc<str>,
    pub partition: i32,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The source's log start offset and high watermark. `None` until this leader has heard them.
    pub source: Option<(Offset, Offset)>,
    /// The time since the source last confirmed those offsets.
    pub source_age: Option<Duration>,
    /// The age of the newest end of the source that `high_watermark` has reached. It rises while the
    /// source is silent. A leader that has reached none estimates it from the last copied batch.
    pub lag: Duration,
    pub open_transactions: usize,
    /// Set while the copy is known to be a prefix of the source's log.
    pub is_checked: bool,
}
