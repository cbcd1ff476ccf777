//! Broker, topic and group settings under Kafka's names: their definitions, how values are parsed
//! from files and requests, and the resolved results.
//!
//! All input arrives as text. This module never reads a file, the environment or a clock.

mod alteration;
mod broker;
mod client_metrics;
mod definition;
mod definitions;
mod describe;
mod error;
mod group;
mod iso_duration;
mod layers;
mod listener;
mod mirror;
mod nearest;
mod objective;
mod properties;
mod providers;
mod quota;
mod reader;
mod secrecy;
mod security_options;
mod topic;
mod topic_tiering;
mod typing;
mod value;

pub use alteration::{Operation, Unalterable, altered_list, check_alterable};
pub use broker::{
    Assignor, AuditSettings, AuthorizerSettings, BALANCING, BalancingMeasure, BalancingSettings,
    BrokerSettings, BucketLocation, ClassicGroups, CloudApi, CloudSettings, ClusterSettings,
    CompactionSettings, ConsoleSettings, ConsumerGroups, DeadLetterTopics, DiskShortage,
    DriverSetting, ListenerSecurity, LogFormat, Machine, MemoryNeed, NetworkSettings,
    OffsetSettings, OperationSettings, Outgoing, QuotaSettings, RUNS_STANDALONE,
    ReplicationSettings, Resolved, SecuritySettings, ShareCoordinatorSettings, ShareGroups,
    Sources, StorageSettings, StreamsGroups, TIERING_SYSTEM, ThreadSettings, TieringSettings,
    TokenSettings, TopicCreation, TransactionSettings, UnreadSetting, Validation, parse_cpus,
};
pub use client_metrics::ClientMetricsSettings;
pub use definition::{Allowed, Definition, Effect, Inherited, Kind, Update};
pub use definitions::{
    SASL_MECHANISMS, address_quotas, broker_setting, broker_settings, broker_throttles,
    client_metrics_settings, client_quotas, group_setting, group_settings, mirror_settings,
    mirror_topic_settings, topic_setting, topic_settings, undeclared_broker_settings,
};
pub use describe::{
    Described, MAINTENANCE, NO_EFFECT, Source, Synonym, VERSION, describe_broker,
    describe_broker_defaults, describe_client_metrics, describe_group, describe_topic,
};
pub use error::{Notice, Place, SettingError, SettingErrors};
pub use group::{
    GroupSettings, MemberSettings, OffsetReset, ShareGroupSettings, StreamsGroupSettings,
    dead_letter_topic,
};
pub use listener::{Endpoint, Listener, SecurityProtocol, parse_address};
pub use mirror::{
    CopyEnd, MirrorSettings, MirrorSource, MirrorState, MirrorStop, StopCause, StoredMirror,
    TopicMirror, WITHHELD_SECRET, can_be_mirrored, check_mirror, check_mirror_value,
    is_mirror_client_property, is_mirror_name, is_mirror_setting, mirror_setting,
    split_mirror_setting, unrepeated_secret,
};
pub use nearest::nearest;
pub use objective::{LatencyObjective, OBJECTIVES};
pub use properties::{Properties, PropertiesError, Property};
pub use providers::{Surroundings, provided_values};
pub use quota::{check_quota, quota};
pub use secrecy::{embedded_secret, shown_argument};
pub use security_options::{Secret, SecurityOptions};
pub use topic::{
    CleanupSettings, Compression, Durability, SCHEMA_VALIDATION, SegmentSettings,
    ThrottledReplicas, Timestamps, TopicSettings,
};
pub use topic_tiering::{CopyLag, TIERED_TOPIC, TierMode, TopicTiering, asks_for_tiering};
pub use value::Value;
