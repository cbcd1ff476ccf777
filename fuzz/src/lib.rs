//! Fuzz targets: one function per target, which must not panic on any input. `tests/fuzz.rs` runs
//! them over the corpus and over mutations of known seeds; cargo-fuzz runs them for hours.

pub mod bucket;
pub mod cluster;
pub mod mirror;
pub mod registry;
pub mod security;
pub mod storage;
pub mod wire;
#[path = "../../tests/library/shard/world.rs"]
pub mod world;
