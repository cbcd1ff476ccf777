//! The schema ids in keys and values, as Confluent's serializers write them. As in their
//! deserializers, the last header with an id takes precedence over the first bytes of the data.

use core::fmt;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::walk::RecordScreen;
use super::{Batch, Header, SECTION_BYTES_MAX, Skimmer};

/// The headers with the schema of the key, and of the value.
pub(super) const ID_HEADERS: [&[u8]; 2] = [b"__key_schema_id", b"__value_schema_id"];
/// Covers the longest mark, and is longer than each of [`ID_HEADERS`].
pub(super) const PREFIX_BYTES: usize = 18;
const CACHED_IDS: usize = 16;

/// The way in which a key or a value names its schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SchemaMark {
    Missing,
    Id(i32),
    Guid([u8; 16]),
}

impl SchemaMark {
    pub(super) fn read(bytes: &[u8]) -> Self {
        let mark = match bytes {
            [0, rest @ ..] => rest.first_chunk().map(|id| Self::Id(i32::from_be_bytes(*id))),
            [1, rest @ ..] => rest.first_chunk().map(|guid| Self::Guid(*guid)),
            _ => None,
        };
        mark.unwrap_or(Self::Missing)
    }
}

impl fmt::Display for SchemaMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("no schema id"),
            Self::Id(id) => write!(f, "schema id {id}"),
            Self::Guid(bytes) => {
                let hex = format!("{:032x}", u128::from_be_bytes(*bytes));
                let groups = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
                write!(f, "schema GUID {}", groups.join("-"))
            }
        }
    }
}

/// The ids and GUIDs of all subjects. Clones share their memory, and a change copies one path of
/// the tree.
#[derive(Clone, Debug, Default)]
pub struct SubjectIndex(RedBlackTreeMapSync<Arc<str>, Box<[SchemaMark]>>);

impl SubjectIndex {
    /// Replaces the schemas of a subject.
    pub fn set(&mut self, subject: Arc<str>, schemas: &[(i32, [u8; 16])]) {
        if schemas.is_empty() {
            self.0.remove_mut(&subject);
            return;
        }
        let marks = schemas.iter().flat_map(|it| [SchemaMark::Id(it.0), SchemaMark::Guid(it.1)]);
        let mut marks: Box<[_]> = marks.collect();
        marks.sort_unstable();
        self.0.insert_mut(subject, marks);
    }

    /// `subjects` has the subject of the keys and that of the values, if they are validated.
    pub fn rules(&self, [keys, values]: &[Option<String>; 2]) -> SchemaRules<'_> {
        let marks = |subject: &str| self.0.get(subject).map_or(&[][..], |marks| marks);
        SchemaRules([keys.as_deref().map(marks), values.as_deref().map(marks)])
    }
}

/// The sorted marks that keys may have, and those that values may have. `None` allows any bytes.
#[derive(Clone, Copy, Debug)]
pub struct SchemaRules<'a>(pub(super) [Option<&'a [SchemaMark]>; 2]);

/// A key or a value without a schema of its subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SchemaFault {
    /// The record's 0-based index in the batch.
    pub index: i32,
    pub is_of_key: bool,
    pub mark: SchemaMark,
}

impl SchemaRules<'_> {
    /// Checks the marks of one record's key and value, of which a null one has none.
    pub(super) fn fault(&self, index: i32, marks: [Option<SchemaMark>; 2]) -> Option<SchemaFault> {
        (0..2).find_map(|part| {
            let mark = marks[part]?;
            let is_unknown = self.0[part]?.binary_search(&mark).is_err();
            is_unknown.then_some(SchemaFault { index, is_of_key: part == 0, mark })
        })
    }

    /// Lists the first `count_max` records for which a batch was
    /// [`Invalid::SchemaId`](super::Invalid::SchemaId).
    pub fn faults(&self, bytes: &[u8], count_max: usize) -> Vec<SchemaFault> {
        let skim = |it: Batch<'_>| {
            let mut records =
                Skimmer::new(it.header(), it.stored_section(), SECTION_BYTES_MAX).ok()?;
            records.marks = Some([None; 2]);
            let marks = core::iter::from_fn(|| records.next()?.ok().and(records.marks));
            let faults = (0..).zip(marks).filter_map(|(index, marks)| self.fault(index, marks));
            Some(faults.take(count_max).collect())
        };
        Batch::first(bytes).ok().and_then(skim).unwrap_or_default()
    }
}

/// Checks the keys or the values of one batch. A batch has few distinct marks, so nearly all are
/// found in the caches.
struct MarkChecker<'a> {
    allowed: &'a [SchemaMark],
    /// Allowed ids, each at the place of its lowest bits. An unused place has an id of another.
    ids: [u32; CACHED_IDS],
    guid: Option<[u8; 16]>,
    /// The value of the current record's last header with an id.
    header: Option<&'a [u8]>,
    has_fault: bool,
}

impl MarkChecker<'_> {
    #[inline(always)]
    fn check(&mut self, bytes: &[u8]) {
        if let Some([0, id @ ..]) = bytes.first_chunk::<5>() {
            let id = u32::from_be_bytes(*id);
            if self.ids[id as usize % CACHED_IDS] == id {
                return;
            }
        } else if let Some([1, guid @ ..]) = bytes.first_chunk::<17>()
            && self.guid.as_ref() == Some(guid)
        {
            return;
        }
        self.look_up(bytes);
    }

    #[cold]
    #[inline(never)]
    fn look_up(&mut self, bytes: &[u8]) {
        match self.allowed.binary_search(&SchemaMark::read(bytes)).map(|at| self.allowed[at]) {
            Ok(SchemaMark::Id(id)) => self.ids[id as usize % CACHED_IDS] = id.cast_unsigned(),
            Ok(SchemaMark::Guid(guid)) => self.guid = Some(guid),
            Ok(SchemaMark::Missing) | Err(_) => self.has_fault = true,
        }
    }

    #[inline(always)]
    fn check_after_headers(&mut self, data: Option<&[u8]>) {
        let header = self.header.take();
        if let Some(data) = data {
            self.check(header.unwrap_or(data));
        }
    }
}

/// Checks schema ids during the pass over an uncompressed batch.
pub(super) struct SchemaScreen<'a, const KEYS: bool, const VALUES: bool> {
    keys: MarkChecker<'a>,
    values: MarkChecker<'a>,
}

impl<'a, const KEYS: bool, const VALUES: bool> SchemaScreen<'a, KEYS, VALUES> {
    pub(super) fn new(rules: SchemaRules<'a>) -> Self {
        let checker = |part: usize| MarkChecker {
            allowed: rules.0[part].unwrap_or_default(),
            ids: core::array::from_fn(|place| u32::from(place == 0)),
            guid: None,
            header: None,
            has_fault: false,
        };
        Self { keys: checker(0), values: checker(1) }
    }

    pub(super) fn has_fault(&self) -> bool {
        self.keys.has_fault || self.values.has_fault
    }
}

impl<'a, const KEYS: bool, const VALUES: bool> RecordScreen<'a> for SchemaScreen<'a, KEYS, VALUES> {
    #[inline(always)]
    fn usual_record(&mut self, key: Option<&[u8]>, value: &[u8]) {
        if KEYS && let Some(key) = key {
            self.keys.check(key);
        }
        if VALUES {
            self.values.check(value);
        }
    }

    #[inline(always)]
    fn header(&mut self, header: Header<'a>) {
        if KEYS && header.key == ID_HEADERS[0] {
            self.keys.header = header.value;
        } else if VALUES && header.key == ID_HEADERS[1] {
            self.values.header = header.value;
        }
    }

    #[inline(always)]
    fn record(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        if KEYS {
            self.keys.check_after_headers(key);
        }
        if VALUES {
            self.values.check_after_headers(value);
        }
    }
}
