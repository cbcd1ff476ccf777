//! The internals of the `millstream` binary, exposed for its own tests and tools. Neither this
//! crate nor its dependencies in the workspace have a stable interface: any release may change
//! them.
//!
//! The modules are split into several crates, one per folder, so that a change rebuilds less. Each
//! crate imports the modules of the lower layers, so `crate::log` means the same everywhere.

pub mod cli;

pub use millstream_base::*;
pub use millstream_broker::*;
pub use millstream_control::*;
pub use millstream_server::*;
pub use millstream_storage::*;
pub use millstream_tools::*;
pub use millstream_wire::*;
