//! The routes that take a schema: lookups, checks of compatibility, and registrations.

use std::sync::Arc;

use serde_json::json;

use super::call::{PostedSchema, SchemaPart, WantedVersion, check_size, check_subject};
use super::settings::RegistryMode;
use super::tasks::REASONS_MAX;
use super::{
    Decided, ParserTask, RestCode, RestDecision, RestError, RestHandler, SharedSource, response,
};
use crate::catalog::{SchemaContent, SchemaView, StoredSchema, SubjectVersion};
use crate::schemas::SchemaType;

/// Limits on the newest versions of a subject that are reprinted to find an equal schema.
const REPRINTED_MAX: usize = 100;
const REPRINTED_BYTES_MAX: usize = 2 << 20;

/// Limit on the versions that one schema is compared with, including their references.
const COMPARED_BYTES_MAX: usize = 256 << 20;
/// Leaves ids for new schemas, since the highest id never falls.
const IMPORTED_ID_MAX: i32 = 2_100_000_000;

fn forbidden<T>(message: String) -> Decided<T> {
    Err(RestCode::Forbidden.because(message).into())
}

impl<'a> RestHandler<'a> {
    /// Replaces the version -1 in references by the latest one.
    fn pinned(&self, posted: &PostedSchema) -> SchemaContent {
        let mut content = posted.content.clone();
        for reference in content.references.iter_mut().filter(|it| it.version == -1) {
            reference.version = self
                .find(reference.plain_subject(), WantedVersion::Latest, false)
                .map_or(-1, |it| it.number);
        }
        content
    }

    fn source(&self, content: &SchemaContent) -> Result<SharedSource, RestError> {
        SharedSource::of(self.catalog, content).map_err(RestError::invalid_schema)
    }

    fn printed(&self, content: &SchemaContent, normalize: bool) -> Decided<SchemaContent> {
        let texts = self.result_of(ParserTask::Print(self.source(content)?))?;
        let mut printed = content.with_text(&texts[usize::from(normalize)]);
        if normalize {
            printed.references.sort_by(|one, other| {
                (&one.subject, one.version, &one.name).cmp(&(
                    &other.subject,
                    other.version,
                    &other.name,
                ))
            });
            printed.references.dedup();
        }
        Ok(printed)
    }

    /// The newest of `versions` that has this schema. Another registry may have stored it in
    /// another layout, so the last resort is to reprint both sides.
    fn matching(
        &self,
        versions: impl DoubleEndedIterator<Item = &'a SubjectVersion> + Clone,
        content: &SchemaContent,
        normalize: bool,
    ) -> Decided<Option<&'a SubjectVersion>> {
        let exactly = |content: &SchemaContent| {
            versions.clone().rfind(|it| it.schema.content.is_same(content))
        };
        if let Some(found) = exactly(content) {
            return Ok(Some(found));
        }
        let (plain, printed) = (self.printed(content, false)?, self.printed(content, normalize)?);
        if let Some(found) = exactly(&plain).or_else(|| exactly(&printed)) {
            return Ok(Some(found));
        }
        let (mut candidates, mut tasks, mut bytes) = (Vec::new(), Vec::new(), 0);
        for version in versions.rev().take(REPRINTED_MAX) {
            let stored = &version.schema.content;
            if bytes < REPRINTED_BYTES_MAX
                && stored.differs_only_in_text(content)
                && let Ok(source) = self.source(stored)
            {
                bytes += source.bytes();
                candidates.push(version);
                tasks.push(ParserTask::Print(source));
            }
        }
        let is_equal = |texts: &Vec<String>| *texts[usize::from(normalize)] == *printed.text;
        let at = self.results_of(tasks)?.iter().position(|it| it.as_ref().is_ok_and(is_equal));
        Ok(at.map(|at| candidates[at]))
    }

    pub(super) fn look_up(&self, posted: &PostedSchema) -> Decided {
        let (subject, with_deleted) = (&posted.subject, self.call.flag("deleted"));
        self.find(subject, WantedVersion::Latest, with_deleted)?;
        let versions =
            self.catalog.versions(subject).iter().filter(|it| with_deleted || !it.is_deleted);
        let found = self.matching(versions, &self.pinned(posted), true)?;
        self.show_version(
            subject,
            found.ok_or_else(|| RestCode::NoSchema.because("Schema not found"))?,
            SchemaPart::Whole,
        )
    }

    /// Validates a new schema, and compares it with `only`, or with the versions that the level names.
    fn incompatibilities(
        &self,
        subject: &Arc<str>,
        content: &SchemaContent,
        only: Option<&SubjectVersion>,
    ) -> Decided<Vec<String>> {
        let (new, level) = (self.source(content)?, self.level(&Some(Arc::clone(subject))));
        for it in &content.references {
            if self.catalog.version(it.plain_subject(), it.version).is_some_and(|it| it.is_deleted)
            {
                let problem =
                    format!("it refers to the deleted version {} of '{}'", it.version, it.subject);
                return Err(RestError::invalid_schema(problem).into());
            }
        }
        self.result_of(ParserTask::Validate(new.clone()))?;
        let (kind, count) =
            level.strip_suffix("_TRANSITIVE").map_or((level, 1), |it| (it, usize::MAX));
        let directions: &[bool] = match kind {
            "BACKWARD" => &[true],
            "FORWARD" => &[false],
            "FULL" => &[true, false],
            _ => return Ok(Vec::new()),
        };
        let live = self.catalog.versions(subject).iter().rev().filter(|it| !it.is_deleted);
        let unjudged =
            |number, problem: &str| format!("version {number} cannot be compared: {problem}");
        let (mut numbers, mut tasks, mut bytes) = (Vec::new(), Vec::new(), 0);
        for version in only.map_or_else(|| live.take(count).collect(), |it| vec![it]) {
            let old = match SharedSource::of(self.catalog, &version.schema.content) {
                Ok(old) => old,
                Err(problem) => return Ok(vec![unjudged(version.number, &problem)]),
            };
            bytes += old.bytes();
            if bytes > COMPARED_BYTES_MAX {
                return Ok(vec![unjudged(version.number, "the later versions exceed 256 MiB")]);
            }
            for &is_backward in directions {
                numbers.push(version.number);
                tasks.push(ParserTask::Compare { new: new.clone(), old: old.clone(), is_backward });
            }
        }
        let reasons =
            numbers.into_iter().zip(self.results_of(tasks)?).flat_map(|(number, result)| {
                match result {
                    Ok(reasons) => reasons
                        .iter()
                        .map(|it| format!("{it} ({level}, against version {number})"))
                        .collect(),
                    Err(problem) => vec![unjudged(number, problem)],
                }
            });
        let mut reasons = Vec::from_iter(reasons.take(REASONS_MAX));
        reasons.dedup();
        Ok(reasons)
    }

    pub(super) fn check(&self, posted: &PostedSchema, against: Option<WantedVersion>) -> Decided {
        let only = match against {
            None => None,
            Some(WantedVersion::Latest) => {
                self.find(&posted.subject, WantedVersion::Latest, false).ok()
            }
            Some(number) => Some(self.find(&posted.subject, number, false)?),
        };
        let reasons = self.incompatibilities(&posted.subject, &self.pinned(posted), only)?;
        let mut body = json!({ "is_compatible": reasons.is_empty() });
        if self.call.flag("verbose") {
            body["messages"] = reasons.into();
        }
        response(&body)
    }

    pub(super) fn register(&self, posted: &PostedSchema) -> Decided {
        let (subject, mut content) = (&posted.subject, self.pinned(posted));
        let (scope, normalize) = (Some(Arc::clone(subject)), self.normalizes(subject));
        let is_import = self.mode(&scope) == RegistryMode::Import;
        // Only early registries have given the id 0. Some clients send it for no id.
        let id = posted.id.filter(|it| is_import || *it > 0);
        let versions = self.catalog.versions(subject);
        let asked = versions.iter().filter(|it| {
            !it.is_deleted
                && id.is_none_or(|id| id == it.schema.id)
                && posted.version.is_none_or(|number| number == it.number)
        });
        let mut known = self.matching(asked.clone(), &content, normalize)?;
        let latest =
            versions.iter().rfind(|it| !it.is_deleted).filter(|_| known.is_none() && !is_import);
        let earlier = latest.and_then(|it| it.schema.content.annotations.as_ref());
        if let Some(inherited) =
            earlier.and_then(|it| it.inherited_by(content.annotations.as_deref()))
        {
            content.annotations = Some(inherited);
            known = self.matching(asked, &content, normalize)?;
        }
        if let Some(known) = known {
            return self.registered(&known.schema, known.number);
        }
        check_subject(subject)?;
        self.need_permission()?;
        self.need_writable(&scope)?;
        let next = versions.last().map_or(Some(1), |it| it.number.max(0).checked_add(1));
        let number = posted.version.or(next).ok_or_else(|| {
            RestCode::InvalidVersion.because("The subject has no version number left")
        })?;
        let schema = match (is_import, id) {
            (true, Some(id)) => self.imported(posted, content, id, number)?,
            (false, None) if Some(number) == next => self.admitted(subject, &content, normalize)?,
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
        Ok(RestDecision { records, summary, ..self.registered(&schema, number)? })
    }

    fn check_storable(&self, schema: &StoredSchema) -> Decided<()> {
        check_size(&schema.content.text)?;
        if let Some(other) =
            self.catalog.with_guid(schema.guid).find(|it| !it.content.is_same(&schema.content))
        {
            return Err(RestError::invalid_schema(format!(
                "it has the GUID of the different schema {}",
                other.id
            ))
            .into());
        }
        Ok(())
    }

    fn registered(&self, schema: &StoredSchema, number: i32) -> Decided {
        self.show(schema, SchemaView { version: Some(number), ..schema.view() }, SchemaPart::Whole)
    }

    /// Checks a new version, and finds its id.
    fn admitted(
        &self,
        subject: &Arc<str>,
        content: &SchemaContent,
        normalize: bool,
    ) -> Decided<Arc<StoredSchema>> {
        if self.config_field(&Some(Arc::clone(subject)), "alias").is_some_and(|it| it != "") {
            return forbidden(format!(
                "Subject '{subject}' is an alias, and aliases are not supported"
            ));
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
        let deleted = self.catalog.versions(subject).iter().filter(|it| it.is_deleted);
        let elsewhere = |content: &SchemaContent| {
            self.catalog.with_guid(content.digest()).find(|it| it.content.is_same(content))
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
        Ok(Arc::new(StoredSchema { id, guid: printed.digest(), content: printed }))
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
            return match self.matching([holder].into_iter(), &content, false)? {
                Some(same) => Ok(Arc::clone(&same.schema)),
                None => forbidden(format!(
                    "The id {id} belongs to another schema, version {} of '{subject}'",
                    holder.number
                )),
            };
        }
        let is_descriptor =
            content.kind == SchemaType::Protobuf && !content.text.contains([';', '{']);
        if is_descriptor {
            content = self.printed(&content, false)?;
        }
        Ok(Arc::new(StoredSchema {
            id,
            guid: posted.guid.unwrap_or_else(|| content.digest()),
            content,
        }))
    }
}
