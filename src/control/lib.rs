//! The control plane's state machines: cluster metadata with its quorum and controller, and the
//! group and transaction coordinators.

pub mod consensus;
pub mod controller;
pub mod coordinator;
pub mod membership;
pub mod metadata;
pub mod secrets;

use millstream_base::{acl, formats, io, planted, record, spread, trace};
use millstream_settings::config;
use millstream_wire::{prng, protocol, types};
