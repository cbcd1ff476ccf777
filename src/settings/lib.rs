//! The settings. They have a crate of their own, which is optimized for size.

pub mod config;

use millstream_base::acl;
use millstream_wire::types;
