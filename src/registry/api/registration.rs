//! Registers a schema, and gives it its id.

use std::sync::Arc;

use serde_json::json;

use super::call::{PostedSchema, WantedVersion, check_size, check_subject};
use super::inheritance::numbered;
use super::lookup::Likeness;
use super::settings::RegistryMode;
use super::{Decided, RestCode, RestDecision, RestError, RestHandler, response};
use crate::catalog::{SchemaContent, SchemaView, StoredSchema, SubjectVersion};

/// Leaves ids for new schemas, since the highest id never falls.
pub(crate) const IMPORTED_ID_MAX: i32 = 2_100_000_000;

fn forbidden<T>(message: String) -> Decided<T> {
    Err(RestCode::Forbidden.because(message).into())
}

impl<'a> RestHandler<'a> {
    /// A request that has only metadata or rules is about the text of the latest version.
    fn completed(&self, posted: &PostedSchema) -> SchemaContent {
        let content = self.pinned(posted);
        match self.find(&posted.subject, WantedVersion::Latest, false) {
            Ok(latest) if content.text.trim().is_empty() && content.annotations.is_some() => {
                SchemaContent { annotations: content.annotations, ..latest.schema.content.clone() }
            }
            _ => content,
        }
    }

    /// The version that makes a new one needless. That one would be `inherited`, with number `next`.
    fn known_version(
        &self,
        subject: &Arc<str>,
        asked: &(impl DoubleEndedIterator<Item = &'a SubjectVersion> + Clone),
        [content, inherited]: [&SchemaContent; 2],
        next: Option<i32>,
    ) -> Decided<Option<&'a SubjectVersion>> {
        let (number, mut ways) = (content.stated_number(), Vec::new());
        let is_as_posted = !self.adds_annotations(subject);
        if is_as_posted {
            ways.extend([Likeness::Exact, Likeness::Annotated(content, number)]);
        }
        ways.push(Likeness::Annotated(inherited, number));
        // Any other number is replaced, so a repeated request would add a version each time.
        if number.is_some_and(|it| it.parse().ok() != next) {
            ways.push(Likeness::Annotated(inherited, None));
        }
        // An earlier version must not take the place of one that would have rules.
        if is_as_posted && content.annotations.is_none() && inherited.rules().next().is_none() {
            ways.push(Likeness::Any);
        }
        self.closest(asked, content, self.normalizes(subject), ways)
    }

    pub(super) fn register(&self, posted: &PostedSchema) -> Decided {
        let (subject, content) = (&posted.subject, self.completed(posted));
        if content.text.trim().is_empty() {
            return Err(
                RestError::invalid_schema("the field \"schema\" is missing or empty").into()
            );
        }
        let (scope, normalize) = (Some(Arc::clone(subject)), self.normalizes(subject));
        let is_import = self.mode(&scope) == RegistryMode::Import;
        // Only early registries have given the id 0. Some clients send it for no id.
        let id = posted.id.filter(|it| is_import || *it > 0);
        let versions = self.catalog.versions(subject);
        let next = versions.last().map_or(Some(1), |it| it.number.max(0).checked_add(1));
        let (given, only) = match posted.version {
            Some(WantedVersion::Number(number)) => (Some(number), Some(number)),
            Some(WantedVersion::Latest) if !is_import => {
                (None, versions.iter().rfind(|it| !it.is_deleted).map(|it| it.number))
            }
            _ => (None, None),
        };
        let asked = versions.iter().filter(|it| {
            !it.is_deleted
                && id.is_none_or(|id| id == it.schema.id)
                && only.is_none_or(|number| number == it.number)
        });
        let mut inherited = self.inheriting(subject, &content);
        let known = match is_import && id.is_some() {
            true => self.closest(&asked, &content, normalize, [Likeness::Exact])?,
            false => self.known_version(subject, &asked, [&content, &inherited], next)?,
        };
        if let Some(known) = known {
            return self.registered(posted, &known.schema, known.number);
        }
        check_subject(subject)?;
        self.need_permission()?;
        self.need_writable(&scope)?;
        let number = given.or(next).ok_or_else(|| {
            RestCode::InvalidVersion.because("The subject has no version number left")
        })?;
        let schema = match (is_import, id) {
            (true, Some(id)) => self.imported(posted, content, id, number)?,
            (false, None) if Some(number) == next => {
                if posted.version.is_some() || inherited.stated_number().is_some() {
                    inherited = numbered(&inherited, number);
                }
                self.admitted(subject, &inherited, normalize)?
            }
            (true, None) => {
                return forbidden(format!(
                    "Subject '{subject}' is in import mode, so a schema needs an id"
                ));
            }
            _ => {
                return forbidden(format!(
                    "Subject '{subject}' is not in import mode, so it takes no id or version"
                ));
            }
        };
        self.check_storable(&schema)?;
        let (records, summary) = (
            vec![schema.record(subject, number, false)],
            format!("version={number} id={}", schema.id),
        );
        Ok(RestDecision { records, summary, ..self.registered(posted, &schema, number)? })
    }

    fn check_storable(&self, schema: &StoredSchema) -> Decided<()> {
        check_size(&schema.content.text)?;
        if let Some(other) = self
            .catalog
            .with_guid(schema.guid)
            .find(|it| it.guid == schema.guid && !it.content.is_same(&schema.content))
        {
            return Err(RestError::invalid_schema(format!(
                "it has the GUID of the different schema {}",
                other.id
            ))
            .into());
        }
        Ok(())
    }

    /// Java clients from 7.4 take inherited rules from the response, without asking for them.
    fn registered(&self, posted: &PostedSchema, schema: &StoredSchema, number: i32) -> Decided {
        let has_rules = schema.content.rules().next().is_some();
        if !self.call.accepts_new_fields && !has_rules && self.call.parameter("format").is_none() {
            return response(&json!({ "id": schema.id }));
        }
        self.show_posted(posted, schema, SchemaView { version: Some(number), ..schema.view() })
    }

    /// Checks a new version, and finds its id.
    fn admitted(
        &self,
        subject: &Arc<str>,
        content: &SchemaContent,
        normalize: bool,
    ) -> Decided<Arc<StoredSchema>> {
        // Clients fetch references through aliases, and would decode by another schema.
        let mut referred = content.references.iter().map(|it| it.plain_subject());
        if let Some(alias) = referred.find(|name| self.catalog.meant_by(name) != *name) {
            return Err(RestError::invalid_schema(format!(
                "it refers to '{alias}', which is an alias: refer to '{}' instead",
                self.catalog.meant_by(alias)
            ))
            .into());
        }
        let reasons = self.incompatibilities(subject, content, None)?;
        if !reasons.is_empty() {
            let message = format!(
                "The schema is incompatible with an earlier schema of subject '{subject}': {}",
                reasons.join("; ")
            );
            return Err(RestCode::Incompatible.because(message).into());
        }
        let printed = self.printed(content, normalize)?;
        let deleted = self
            .catalog
            .versions(subject)
            .iter()
            .filter(|it| it.is_deleted && it.schema.content.differs_only_in_text(content));
        let elsewhere = |content: &SchemaContent| {
            let digest = content.digest();
            let mut named = self.catalog.with_guid(digest);
            named.find(|it| it.content.is_same(content) && it.content.digest() == digest)
        };
        let known = self
            .matching(deleted, content, normalize)?
            .map(|it| &it.schema)
            .or_else(|| elsewhere(&printed));
        if let Some(known) = known.or_else(|| elsewhere(content).filter(|_| !normalize)) {
            return Ok(Arc::clone(known));
        }
        let id = self.catalog.highest_id().checked_add(1);
        let id = id
            .ok_or_else(|| RestCode::StoreFailed.because("The highest schema id has been given"))?;
        Ok(Arc::new(StoredSchema::new(id, None, printed)))
    }

    /// Keeps the given text, on which the GUID depends.
    fn imported(
        &self,
        posted: &PostedSchema,
        mut content: SchemaContent,
        id: i32,
        number: i32,
    ) -> Decided<Arc<StoredSchema>> {
        if id > IMPORTED_ID_MAX {
            return forbidden(format!("An imported id may be at most {IMPORTED_ID_MAX}"));
        }
        if let Some(taken) =
            self.catalog.version(&posted.subject, number).filter(|it| it.schema.id != id)
        {
            return forbidden(format!(
                "Version {number} of '{}' already has the id {}",
                posted.subject, taken.schema.id
            ));
        }
        if let Some((subject, holder)) = self.catalog.uses(id).next() {
            let alike = Some(holder).filter(|it| it.schema.content.differs_only_in_text(&content));
            return match self.matching(alike.into_iter(), &content, false)? {
                Some(same) => Ok(Arc::clone(&same.schema)),
                None => forbidden(format!(
                    "The id {id} belongs to another schema, version {} of '{subject}'",
                    holder.number
                )),
            };
        }
        if content.is_descriptor() {
            content = self.printed(&content, false)?;
        }
        if let Some(&erased) = self.catalog.erased_ids().get(&id)
            && erased != content.digest()
            && erased != self.printed(&content, false)?.digest()
        {
            return forbidden(format!(
                "The id {id} belonged to another schema, which was deleted permanently: records \
                 that still have this id would be decoded wrongly"
            ));
        }
        Ok(Arc::new(StoredSchema::new(id, posted.guid, content)))
    }
}
