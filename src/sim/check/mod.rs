//! The properties, one file each.

pub(super) mod acknowledged;
pub(super) mod atomic;
pub(super) mod commits;
pub(super) mod contents;
pub(super) mod copied_once;
pub(super) mod duplicates;
pub(super) mod ends;
pub(super) mod index;
pub(super) mod isolated;
pub(super) mod kept;
pub(super) mod memory;
pub(super) mod one_owner;
pub(super) mod online;
pub(super) mod order;
pub(super) mod owners;
pub(super) mod pending;
pub(super) mod processed;
pub(super) mod read_back;
pub(super) mod recovery;
pub(super) mod replicated;
pub(super) mod shown;
pub(super) mod stable;
pub(super) mod truncated;

use std::collections::BTreeMap;

use super::model::{Identity, Key};

/// What every partition holds in the end, by offset.
pub(super) type Contents = BTreeMap<Key, BTreeMap<i64, Identity>>;
