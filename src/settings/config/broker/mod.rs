//! Broker settings. In ascending precedence: defaults, the configuration file, the command line,
//! and dynamic alterations.

mod alone;
mod altered_security;
mod balancing;
mod cluster;
mod coordination;
mod directories;
mod following;
mod http_ports;
mod memory;
mod network;
mod operation;
mod quotas;
mod replicas;
mod security;
mod sharing;
mod solitude;
mod sources;
mod storage;
mod threads;
mod tiering;
mod unread;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::balancing::{BALANCING, BalancingMeasure, BalancingSettings};
pub use self::cluster::{ClusterSettings, RUNS_STANDALONE};
pub use self::coordination::{
    Assignor, ClassicGroups, ConsumerGroups, OffsetSettings, StreamsGroups, TransactionSettings,
};
pub use self::memory::MemoryNeed;
pub use self::network::NetworkSettings;
pub use self::operation::{ConsoleSettings, LogFormat, OperationSettings};
pub use self::quotas::QuotaSettings;
pub use self::replicas::ReplicationSettings;
use self::security::is_of_security;
pub use self::security::{
    AuditSettings, AuthorizerSettings, ListenerSecurity, Outgoing, SecuritySettings, TokenSettings,
};
pub use self::sharing::{DeadLetterTopics, ShareCoordinatorSettings, ShareGroups};
pub use self::sources::{Machine, Sources};
pub use self::storage::{CompactionSettings, DiskShortage, StorageSettings, Validation};
pub use self::threads::{DriverSetting, ThreadSettings, parse_cpus};
pub use self::tiering::{BucketLocation, CloudApi, CloudSettings, TIERING_SYSTEM, TieringSettings};
pub use self::unread::UnreadSetting;
use super::alteration::fitting;
use super::definition::Definition;
use super::definitions;
use super::error::{Notice, SettingError, SettingErrors};
use super::group::GroupSettings;
use super::layers::Layers;
use super::listener::{self, Listener};
use super::mirror::MirrorSettings;
use super::providers::{Nowhere, Surroundings};
use super::reader::{self, Reader};
use super::topic::TopicSettings;
use crate::types::{ColdSort as _, NodeId};

/// Defaults and permissions for creating and deleting topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicCreation {
    pub partitions: i32,
    pub replication_factor: i16,
    /// Whether an unknown topic is created when a client requests it.
    pub automatic: bool,
    /// Whether topics can be deleted.
    pub deletion: bool,
}

/// A broker's resolved settings, together with the raw values they came from.
#[derive(Clone, PartialEq, Debug)]
pub struct BrokerSettings {
    pub node_id: NodeId,
    pub rack: Option<String>,
    /// Number of cores to use; 0 means all.
    pub cores: u32,
    /// Whether partitions and connections move between cores according to load.
    pub balances_cores: bool,
    pub threads: ThreadSettings,
    pub sends_zero_copy: bool,
    pub paces_cold_reads: bool,
    /// The listeners for clients.
    pub listeners: Vec<Listener>,
    /// `None` for a standalone broker.
    pub cluster: Option<ClusterSettings>,
    /// Set if the settings name other nodes or lack the broker role: the node cannot run standalone.
    pub needs_other_nodes: bool,
    pub replication: ReplicationSettings,
    pub balancing: BalancingSettings,
    pub network: NetworkSettings,
    pub security: SecuritySettings,
    /// The data directories, at least one.
    pub log_directories: Vec<String>,
    /// Directories that get no new partitions, as configured. See [`BrokerSettings::is_cordoned`].
    pub cordoned_log_directories: Vec<String>,
    /// Admin port and logging.
    pub operation: OperationSettings,
    /// Memory, write-ahead log, background work.
    pub storage: StorageSettings,
    /// `None` if tiered storage is off.
    pub tiering: Option<Arc<TieringSettings>>,
    pub topic_creation: TopicCreation,
    /// The settings of a topic without overrides.
    pub topic_defaults: TopicSettings,
    pub offsets: OffsetSettings,
    /// Numeric id of the compression codec for committed offsets.
    pub offsets_codec: u8,
    pub classic_groups: ClassicGroups,
    pub consumer_groups: ConsumerGroups,
    pub streams_groups: StreamsGroups,
    pub share_groups: ShareGroups,
    pub share_coordinator: ShareCoordinatorSettings,
    pub dead_letters: DeadLetterTopics,
    pub transactions: TransactionSettings,
    pub quotas: QuotaSettings,
    /// The settings of a group without overrides.
    pub group_defaults: GroupSettings,
    pub mirrors: BTreeMap<Arc<str>, Arc<MirrorSettings>>,
    layers: Layers,
}

/// Resolved settings, with the notices to show to the operator at startup.
#[derive(Clone, PartialEq, Debug)]
pub struct Resolved {
    pub settings: BrokerSettings,
    /// Notices about the configuration file in line order, then those about the command line. All
    /// [`Notice::Doubtful`] notices come last.
    pub notices: Vec<Notice>,
}

impl BrokerSettings {
    /// Resolves the broker's startup configuration.
    ///
    /// # Errors
    ///
    /// Returns all invalid values and, in strict mode, all unknown names. If there are none,
    /// returns the first conflict between settings.
    pub fn resolve(sources: &Sources<'_>) -> Result<Resolved, SettingErrors> {
        Self::resolve_in(sources, &Nowhere)
    }

    /// Like [`BrokerSettings::resolve`], but config providers read from `surroundings`.
    ///
    /// # Errors
    ///
    /// See [`BrokerSettings::resolve`].
    pub fn resolve_in(
        sources: &Sources<'_>,
        surroundings: &dyn Surroundings,
    ) -> Result<Resolved, SettingErrors> {
        let (layers, mut notices) = sources.layers(surroundings)?;
        let settings = Self::of(layers, &mut notices)?;
        let mut errors = Vec::new();
        for UnreadSetting { error, leaves_open } in settings.unread_security() {
            match leaves_open {
                true => errors.push(error),
                false => notices.push(Notice::Doubtful(error)),
            }
        }
        if !errors.is_empty() {
            return Err(SettingErrors(errors));
        }
        let key = |notice: &Notice| (matches!(notice, Notice::Doubtful(_)), notice.place().clone());
        notices.cold_sort_by_key(key);
        Ok(Resolved { settings, notices })
    }

    /// Returns these settings with cluster-wide (`for_all`) and per-broker (`for_this`) alterations
    /// applied.
    ///
    /// # Errors
    ///
    /// See [`BrokerSettings::resolve`].
    pub fn altered(
        &self,
        for_all: &BTreeMap<String, String>,
        for_this: &BTreeMap<String, String>,
    ) -> Result<Self, SettingErrors> {
        let layers = self.layers.altered(for_all, for_this);
        let mut errors = Vec::new();
        for (name, given) in layers.effective() {
            if let Some(definition) = definitions::broker_setting(name) {
                errors.extend(reader::parse(definition, name, &given.text, &given.place).err());
            }
        }
        if !errors.is_empty() {
            return Err(SettingErrors(errors));
        }
        Ok(self.over(layers)?)
    }

    /// Applies stored dynamic settings, skipping any that conflict with the current configuration.
    /// A stored setting was valid when it was set, but the configuration file may have been edited
    /// afterwards. See [`BrokerSettings::skipped_security`].
    #[must_use]
    pub fn altered_fitting(
        &self,
        for_all: &BTreeMap<String, String>,
        for_this: &BTreeMap<String, String>,
    ) -> Self {
        if let Ok(all) = self.altered(for_all, for_this) {
            return all;
        }
        let none = BTreeMap::new();
        let for_all = fitting(for_all, |for_all| self.altered(for_all, &none).is_ok());
        let kept = fitting(for_this, |for_this| self.altered(&for_all, for_this).is_ok());
        let mut settings = self.altered(&for_all, &kept).unwrap_or_else(|_| self.clone());
        let skipped = for_this.keys().filter(|name| !kept.contains_key(*name));
        settings.layers.skipped = skipped.cloned().collect();
        settings
    }

    /// These settings with `quorum` as the default of `ack.durability`.
    pub fn with_disk_quorums_by_default(&self) -> Cow<'_, Self> {
        if self.layers.has_default("ack.durability") {
            return Cow::Borrowed(self);
        }
        let layers = self.layers.with_default("ack.durability", "quorum".to_owned());
        Cow::Owned(self.over(layers).expect("only a default has changed"))
    }

    /// Returns these settings with a segment size that may be below the minimum for users, so that
    /// a simulation fills many segments.
    #[must_use]
    pub fn with_segment_bytes(&self, bytes: u64) -> Self {
        let layers = self.layers.with_default("internal.segment.bytes", bytes.to_string());
        self.over(layers).expect("only a default has changed")
    }

    /// Returns these settings with a record lock for all share groups that may be below the minimum
    /// for users, so that locks expire in a simulation.
    #[must_use]
    pub fn with_record_lock(&self, lock: core::time::Duration) -> Self {
        let mut layers = self.layers.clone();
        layers.record_lock = Some(lock);
        self.over(layers).expect("no checked value has changed")
    }

    /// Returns these settings with all topics tiered by default and tiny manifest pages, for a
    /// simulation.
    #[must_use]
    pub fn with_tiered_topics(&self) -> Self {
        let mut layers = self.layers.with_default(super::TIERED_TOPIC, "true".to_owned());
        layers.page_entries = Some(2);
        self.over(layers).expect("only a default has changed")
    }

    /// Whether the file, the command line or an alteration gives this setting a value.
    pub fn is_set(&self, name: &str) -> bool {
        self.layers.given(name).is_some()
    }

    /// Re-reads the settings from `layers`. The cluster settings are fixed at startup and are kept.
    fn over(&self, layers: Layers) -> Result<Self, SettingError> {
        let mirrors = MirrorSettings::read_again(layers.for_all(), &self.mirrors);
        Ok(Self { cluster: self.cluster.clone(), mirrors, ..Self::of(layers, &mut Vec::new())? })
    }

    fn of(layers: Layers, notices: &mut Vec<Notice>) -> Result<Self, SettingError> {
        let provided = layers.provided().clone();
        let told = notices.len();
        let settings = Self::read(layers, notices).map_err(|error| provided.hide(error))?;
        notices[told..].iter_mut().for_each(|notice| notice.hide(&provided));
        Ok(settings)
    }

    fn read(layers: Layers, notices: &mut Vec<Notice>) -> Result<Self, SettingError> {
        let value = |definition: &'static Definition| layers.found(definition);
        let reader = Reader::new(definitions::broker_setting, &value);
        let node_id = node_id(&reader)?;
        let is_broker = cluster::has_role(&reader, "broker")?;
        let listeners = listener::listeners(&reader, is_broker, notices)?;
        let cluster = cluster::read(&reader, node_id, &listeners, notices)?;
        let network = network::read(&reader)?;
        if cluster.is_none() {
            alone::notices(&reader, notices)?;
        }
        let log_directories = directories::log_directories(&reader)?;
        Ok(Self {
            node_id,
            rack: Some(reader.text("broker.rack")?).filter(|rack| !rack.is_empty()),
            cores: reader.whole("cores")?,
            threads: threads::read(&reader)?,
            balances_cores: reader.boolean("core.balancing.enable")?,
            paces_cold_reads: reader.boolean("fetch.cold.pacing.enable")?,
            sends_zero_copy: reader.boolean("socket.send.zero.copy.enable")?,
            cluster,
            needs_other_nodes: cluster::needs_other_nodes(&reader, node_id, &listeners)?,
            replication: replicas::read(&reader, notices)?,
            balancing: balancing::read(&reader)?,
            security: security::read(&reader, &layers, &listeners, notices)?,
            listeners: listeners.for_clients,
            storage: storage::read(&reader, network.request_bytes_max)?,
            network,
            operation: operation::read(&reader)?,
            cordoned_log_directories: directories::cordoned(&reader, &log_directories)?,
            log_directories,
            tiering: tiering::read(&reader, layers.page_entries)?.map(Arc::new),
            topic_creation: topic_creation(&reader)?,
            topic_defaults: topic_defaults(&reader, &layers)?,
            offsets: coordination::offsets(&reader)?,
            offsets_codec: coordination::codec(&reader, "offsets.topic.compression.codec")?,
            classic_groups: coordination::classic_groups(&reader)?,
            consumer_groups: coordination::consumer_groups(&reader)?,
            streams_groups: coordination::streams_groups(&reader)?,
            share_groups: sharing::groups(&reader)?,
            share_coordinator: sharing::coordinator(&reader)?,
            dead_letters: sharing::dead_letters(&reader)?,
            transactions: coordination::transactions(&reader)?,
            quotas: quotas::read(&reader)?,
            group_defaults: GroupSettings::over(&layers, &BTreeMap::new())?,
            mirrors: BTreeMap::new(),
            layers,
        })
    }

    pub(super) fn layers(&self) -> &Layers {
        &self.layers
    }
}

/// Reads `node.id`. If its older name `broker.id` is also set, the two must agree.
fn node_id(reader: &Reader<'_>) -> Result<NodeId, SettingError> {
    let node_id: i32 = reader.whole("node.id")?;
    let broker_id: i32 = reader.whole("broker.id")?;
    if !reader.is_default("broker.id") && broker_id != node_id {
        let problem = format!("expected the same as node.id, which is {node_id}");
        return Err(reader.refuse_pair("broker.id", "node.id", problem));
    }
    Ok(NodeId::new(node_id))
}

fn topic_creation(reader: &Reader<'_>) -> Result<TopicCreation, SettingError> {
    let replication_factor = reader.whole("default.replication.factor")?;
    if replication_factor < 1 {
        let problem = "expected a whole number from 1".to_owned();
        return Err(reader.refuse("default.replication.factor", problem));
    }
    Ok(TopicCreation {
        partitions: reader.whole("num.partitions")?,
        replication_factor,
        automatic: reader.boolean("auto.create.topics.enable")?,
        deletion: reader.boolean("delete.topic.enable")?,
    })
}

fn topic_defaults(reader: &Reader<'_>, layers: &Layers) -> Result<TopicSettings, SettingError> {
    let settings = TopicSettings::over(layers, &BTreeMap::new())?;
    let no_time = settings.cleanup.retention.is_some_and(|retention| retention.is_zero());
    let names = ["log.retention.ms", "log.retention.minutes", "log.retention.hours"];
    if no_time && let Some(name) = names.into_iter().find(|name| !reader.is_null(name)) {
        let problem = "expected a whole number from 1, or -1 for ever".to_owned();
        return Err(reader.refuse(name, problem));
    }
    Ok(settings)
}
