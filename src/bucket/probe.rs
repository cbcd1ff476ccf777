//! Finds out whether and how a store enforces conditional writes. Without them, a deposed leader
//! could overwrite its successor's manifest.

use core::ops::Range;
use std::sync::Mutex;

use crate::service::SharedStore;
use crate::tier::{BucketError, ObjectStore, ObjectVersion, ObjectWriter, Precondition};

const IGNORES_ABSENT: &str = "the store does not enforce conditional writes (it ignores \
    If-None-Match), so two leaders could overwrite each other's records: use another store, or \
    gs:// for Google Cloud Storage";
const IGNORES_UNCHANGED: &str = "the store does not enforce conditional writes (it ignores \
    If-Match), so two leaders could overwrite each other's records: use another store, or gs:// \
    for Google Cloud Storage";
const LACKS_CONDITIONS: &str = "the store does not enforce conditional writes (it answers \
    NotImplemented), so two leaders could overwrite each other's records: use another store";
const REFUSES_UNCHANGED: &str = "the store refuses a conditional write whose If-Match has the \
    current ETag, with and without quotes: use another store";

/// The form in which a store compares an ETag.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TagForm {
    AsReceived,
    /// Some releases of Ceph (its issue 64439). Other stores demand the quotes.
    Unquoted,
}

impl TagForm {
    fn unchanged(self, ObjectVersion(tag): &ObjectVersion) -> Precondition {
        Precondition::Unchanged(ObjectVersion(match self {
            Self::AsReceived => tag.clone(),
            Self::Unquoted => tag.trim_matches('"').to_owned(),
        }))
    }
}

#[derive(Clone, Debug)]
pub(crate) enum ProbeError {
    Unfit(&'static str),
    /// A request has failed, so the store could not be judged.
    Failed(BucketError),
}

impl From<ProbeError> for BucketError {
    fn from(error: ProbeError) -> Self {
        match error {
            ProbeError::Unfit(problem) => Self::Failed(problem.to_owned()),
            ProbeError::Failed(error) => error,
        }
    }
}

/// A store that makes no conditional write before it has passed the probe.
pub(crate) struct ProbedStore {
    store: SharedStore,
    /// The name of the probe's object.
    name: String,
    form: Mutex<Option<TagForm>>,
}

impl ProbedStore {
    /// Processes that run at the same time differ in `prober`.
    pub(crate) fn new(store: SharedStore, prober: &str) -> Self {
        Self { store, name: format!("probe-{prober}"), form: Mutex::new(None) }
    }

    /// Probes in the top folder of `key`, unless the store has already passed.
    pub(crate) fn probe(&self, key: &str) -> Result<TagForm, ProbeError> {
        let mut form = self.form.lock().expect("no thread panics with it");
        if let Some(form) = *form {
            return Ok(form);
        }
        let key = format!("{}{}", key.find('/').map_or("", |at| &key[..=at]), self.name);
        let found = match self.try_conditions(&key) {
            // A write whose response was lost conflicts with its own first attempt.
            Err(ProbeError::Unfit(REFUSES_UNCHANGED)) => self.try_conditions(&key),
            found => found,
        };
        Ok(*form.insert(found?))
    }

    fn try_conditions(&self, key: &str) -> Result<TagForm, ProbeError> {
        let write = |text: &str| self.store.put(key, text.into(), Precondition::None);
        let stale = write("first").map_err(ProbeError::Failed)?;
        let current = write("second").map_err(ProbeError::Failed);
        let found = current.and_then(|current| self.find_form(key, &stale, &current));
        let deleted = self.store.delete(&[key.to_owned()]).map_err(ProbeError::Failed);
        found.and_then(|form| deleted.map(|()| form))
    }

    fn find_form(
        &self,
        key: &str,
        stale: &ObjectVersion,
        current: &ObjectVersion,
    ) -> Result<TagForm, ProbeError> {
        let succeeds = |precondition| match self.store.put(key, b"third".to_vec(), precondition) {
            Err(BucketError::Conflict) => Ok(false),
            Err(BucketError::Failed(it)) if it.contains("NotImplemented") => {
                Err(ProbeError::Unfit(LACKS_CONDITIONS))
            }
            other => other.map(|_| true).map_err(ProbeError::Failed),
        };
        if succeeds(Precondition::Absent)? {
            return Err(ProbeError::Unfit(IGNORES_ABSENT));
        }
        for form in [TagForm::AsReceived, TagForm::Unquoted] {
            if succeeds(form.unchanged(stale))? {
                return Err(ProbeError::Unfit(IGNORES_UNCHANGED));
            }
            if succeeds(form.unchanged(current))? {
                return Ok(form);
            }
        }
        Err(ProbeError::Unfit(REFUSES_UNCHANGED))
    }
}

impl ObjectStore for ProbedStore {
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        self.store.get(key)
    }

    fn stream(
        &self,
        key: &str,
        range: Range<u64>,
        take: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError> {
        self.store.stream(key, range, take)
    }

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        precondition: Precondition,
    ) -> Result<ObjectVersion, BucketError> {
        let precondition = match precondition {
            Precondition::None => Precondition::None,
            Precondition::Absent => self.probe(key).map(|_| Precondition::Absent)?,
            Precondition::Unchanged(version) => self.probe(key)?.unchanged(&version),
        };
        self.store.put(key, bytes, precondition)
    }

    fn create(&self, key: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError> {
        self.store.create(key)
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, BucketError> {
        self.store.list(folder)
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        self.store.delete(keys)
    }
}
