//! Record batches of format 2 (KIP-98), as on the wire and in segments: parsing, validation,
//! stamping, building and compression.
//!
//! Batch bytes are never trusted. On arbitrary input, functions return errors rather than panic,
//! read out of bounds or allocate a declared size.

mod batches;
mod building;
mod compression;
mod control;
mod crc;
mod header;
mod iteration;
mod key_hash;
mod recompression;
mod reset;
mod schema_ids;
mod skimming;
mod validation;
mod varint;
mod walk;

pub use batches::{Batch, Batches, BatchesEnd, SectionError};
pub use building::{BatchBuilder, BatchOptions, BuildError, NewRecord, Producer, seal};
pub use compression::{Codec, Compression, DecompressError, Decompressor, compress, decompress};
pub use control::{ControlKind, EndTransactionMarker};
pub use crc::{Crc32c, crc32c, crc32c_with_new_start};
pub use header::{
    Attributes, BatchHeader, BatchTime, HEADER_BYTES, HeaderError, Stamp, TimestampType,
};
pub use iteration::{Header, Headers, Record, RecordError, Records};
pub use key_hash::{coordinator_partition, murmur2};
pub use recompression::recompress;
pub use reset::{is_producer_reset, producer_reset};
pub use schema_ids::{SchemaFault, SchemaMark, SchemaRules, SubjectIndex};
pub use skimming::{SkimError, Skimmed, Skimmer};
pub use validation::{
    FaultKind, Invalid, RecordFault, Rules, SECTION_BYTES_MAX, TimestampRule, Validated,
    Validation, record_faults, validate, validate_with_schemas,
};

#[cfg(test)]
mod tests;
