//! The internals of the `millstream` binary, exposed for its own tests and tools. Neither this
//! crate nor its dependencies in the workspace have a stable interface: any release may change
//! them.
//!
//! The modules are split into several crates, one per folder, so that a change rebuilds less. Each
//! crate imports the modules of the lower layers, so `crate::log` means the same everywhere.

pub mod cli;

pub use millstream_base::{
    acl, audit, formats, io, metrics, planted, quota, record, spread, trace,
};
pub use millstream_broker::{
    balance, calls, connection, gate, mirror, node, partitions, peers, replication, request, shard,
};
pub use millstream_console::{insight, web};
pub use millstream_control::{consensus, controller, coordinator, membership, metadata, secrets};
pub use millstream_migration as migration;
pub use millstream_registry as registry;
pub use millstream_schemas as schemas;
pub use millstream_security as security;
pub use millstream_server as runtime;
pub use millstream_settings::config;
pub use millstream_storage::{log, partition, store, tier, wal};
pub use millstream_tools::{client, load, verdict, verification};
pub use millstream_wire::{prng, protocol, types};
