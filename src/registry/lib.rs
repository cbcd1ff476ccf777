//! The schema registry, with Confluent's API, and a client for any such registry.
//!
//! `catalog` and `api` decide without I/O. `follower` feeds the catalog from the topic `_schemas`,
//! and `service` carries out what `api` decides.

pub mod api;
pub mod catalog;
pub mod client;
mod follower;
mod log;
mod on_demand;
mod service;
mod validation;
mod worker;

use millstream_base::{acl, record};
use millstream_control::metadata;
use millstream_schemas as schemas;
use millstream_security as security;
use millstream_server as runtime;
use millstream_settings::config;
use millstream_wire::{protocol, types};

pub use self::on_demand::follow_on_demand;
pub use self::service::Registry;
pub use self::worker::{SchemaWorker, run_worker};
