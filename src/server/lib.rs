//! The broker's I/O: executes the shards' effects and makes no decisions of its own.

mod admin;
mod allocator;
mod arrival;
mod blocking;
mod broker;
mod cached_pages;
mod claim;
mod client_metrics;
mod clock;
mod connect;
mod descriptors;
mod devices;
mod disks;
mod driver;
mod exposition;
mod figures;
mod file;
mod file_system;
mod freeing;
mod idle_memory;
mod lag;
mod limit_totals;
mod log;
mod log_level;
mod mesh;
mod observer;
mod processors;
mod pump;
mod read_pacer;
mod refusal;
mod registry_link;
mod ring;
mod security;
pub mod self_test;
mod shared_sync;
mod slots;
mod socket;
mod status;
mod tls_stream;
mod wake;
mod workers;
mod zero_copy;

use millstream_base::{acl, audit, io, metrics, record, trace};
use millstream_broker::{
    balance, connection, mirror, partitions, peers, replication, request, shard,
};
use millstream_control::{consensus, coordinator, metadata};
use millstream_settings::config;
use millstream_storage::{store, tier};
use millstream_wire::{prng, protocol, types};

pub use admin::{
    Admin, RegistryCaller, RegistryPort, RegistryRequest, RegistryResponse, RegistryService, Site,
    SiteLogin, SiteRequest, SiteResponse,
};
pub use allocator::HugePages;
pub use blocking::{for_ring, list_directory, perform};
pub use broker::{Broker, StartError, Stopper};
pub use claim::private_files::{create_directory, restrict_existing};
pub use claim::{Claim, Opening, lock_exclusively};
pub use driver::{Driver, DriverChoice, DriverKind, Drivers};
pub use figures::{
    ConnectedClient, CopyFigures, Culprit, CulpritCount, DirectoryPath, FigureQuery, GroupFigures,
    GroupLag, HistoryPoint, MirrorFigures, MirrorTopicFigures, NodeHistory, NodeMirrors,
    ObjectiveFigures, ObjectiveStanding, ObjectiveWindow, PartitionExtent, RebalanceCause,
    Shortfall, Shortfalls, SourceRetention, TopicFigures, TopicLoad, lost_offsets,
};
pub use file::{Closer, Closing, run_closer};
pub use lag::{AskLeaders, RemoteLogs, RemoteQuestion};
pub use log_level::follow_log_level;
pub use observer::{CoreReport, Observer, SendCounts};
pub use processors::ThreadPlacement;
pub use refusal::Refusal;
pub use registry_link::{RegistryLink, SchemasWhereabouts, WaitingBatch};
pub use ring::{Completion, Ring, RingOp};
pub use security::{Security, ViewerAction};
pub use status::{
    ApiStatus, CertificateStatus, CoreStatus, DelayedRequests, Durations, FailingRequests,
    MemberStatus, SharePartitionStatus, SlowStatus, Status, TieringStatus,
};
pub use zero_copy::SendOutcome;
