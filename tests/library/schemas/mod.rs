//! Schema languages, compared with their reference implementations.

mod avro;
mod avro_pairs;
