//! The commands on secured clusters.
