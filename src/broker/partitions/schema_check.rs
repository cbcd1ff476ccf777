//! The verdict on a batch with a schema id that the shard does not know. Another node may have just
//! registered it, so the batch is refused for good only after this node's registry has caught up.

use std::sync::Arc;

use super::{ShardView, TopicEntry};
use crate::config::SCHEMA_VALIDATION;
use crate::controller::schemas_topic;
use crate::metadata::SCHEMAS_TOPIC;
use crate::record::{BatchHeader, Invalid, SchemaFault, SchemaMark, SchemaRules, SubjectIndex};

/// Maximum number of invalid records reported per batch, enough for a client to find its mistake.
pub(crate) const FAULTS_MAX: usize = 100;

/// The reason that a worker thread has refused a batch.
#[derive(Debug)]
pub enum BatchRejection {
    Invalid(Invalid),
    /// `records` has the index and the fault of each listed record.
    Schemas {
        reason: String,
        records: Vec<(i32, String)>,
    },
    /// The registry cannot tell now whether the schema ids exist. The producer should retry.
    Unchecked(Box<BatchHeader>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum IndexStanding {
    /// No node of the cluster runs the registry.
    NoRegistry,
    MayLag,
    /// The index has all schemas that were registered before the batch arrived.
    Current,
    /// The registry has failed to catch up.
    Unavailable,
}

#[derive(Debug)]
pub(super) struct SchemaCheck {
    subjects: Arc<[Option<String>; 2]>,
    index: SubjectIndex,
    standing: IndexStanding,
}

impl SchemaCheck {
    /// `None` if the topic validates no schema ids.
    pub(super) fn of(entry: &TopicEntry, view: &ShardView) -> Option<Self> {
        let subjects = entry.subjects.clone()?;
        let standing = match schemas_topic::is_guarded(&view.image, &view.settings, SCHEMAS_TOPIC) {
            true => IndexStanding::MayLag,
            false => IndexStanding::NoRegistry,
        };
        Some(Self { subjects, index: view.subjects.clone(), standing })
    }

    pub(super) fn rules(&self) -> SchemaRules<'_> {
        self.index.rules(&self.subjects)
    }

    pub(super) fn renew(&mut self, index: SubjectIndex, is_current: bool) {
        self.index = index;
        self.standing =
            if is_current { IndexStanding::Current } else { IndexStanding::Unavailable };
    }

    /// Explains an [`Invalid::SchemaId`]. `None` if the registry has to catch up first.
    pub(super) fn rejection(&self, bytes: &[u8]) -> Option<BatchRejection> {
        let mut faults = self.rules().faults(bytes, FAULTS_MAX);
        let is_certain = |fault: &SchemaFault| fault.mark == SchemaMark::Missing;
        match self.standing {
            IndexStanding::MayLag if !faults.iter().all(is_certain) => return None,
            IndexStanding::Unavailable => faults.retain(is_certain),
            _ => {}
        }
        let records: Vec<_> = faults.iter().map(|it| (it.index, self.describe(it))).collect();
        Some(match (records.first(), BatchHeader::decode(bytes)) {
            (Some((index, fault)), _) => {
                BatchRejection::Schemas { reason: format!("record {index}: {fault}"), records }
            }
            (None, Ok(header)) => BatchRejection::Unchecked(Box::new(header)),
            (None, Err(error)) => BatchRejection::Invalid(error.into()),
        })
    }

    fn describe(&self, SchemaFault { is_of_key, mark, .. }: &SchemaFault) -> String {
        let (at, part) = if *is_of_key { (0, "key") } else { (1, "value") };
        let (setting, subject) =
            (SCHEMA_VALIDATION[at], self.subjects[at].as_deref().unwrap_or(""));
        match (self.standing, mark) {
            (IndexStanding::NoRegistry, _) => format!(
                "the topic has {setting}=true, but no node runs a schema registry: set \
                 schema.registry.listen"
            ),
            (_, SchemaMark::Missing) => {
                format!("the {part} has {mark}, but {setting} demands one of subject {subject}")
            }
            _ => format!("the {part} has {mark}, which is not registered under subject {subject}"),
        }
    }
}
