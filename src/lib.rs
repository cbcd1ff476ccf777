//! The inside of the `millstream` binary, for its own tests and tools. Nothing here or in the crates
//! below is a stable interface: any release may change it.
//!
//! The modules are compiled as several crates, a folder each, so that a change rebuilds less.
//! Each crate imports the modules below it: `crate::log` means the same everywhere.

pub mod cli;

pub use millstream_base::*;
pub use millstream_broker::*;
pub use millstream_control::*;
pub use millstream_server::*;
pub use millstream_storage::*;
pub use millstream_tools::*;
pub use millstream_wire::*;
