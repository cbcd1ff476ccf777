//! The web console, and the logic that it shares with the commands.

pub mod insight;
pub mod web;

use millstream_base::{acl, metrics, record};
use millstream_control::metadata;
use millstream_migration as migration;
use millstream_registry as registry;
use millstream_schemas as schemas;
use millstream_security as security;
use millstream_server as runtime;
use millstream_settings::config;
use millstream_tools::client;
use millstream_wire::{protocol, types};
