//! The routes that list and show schemas.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::json;

use super::call::{SchemaPart, WantedVersion};
use super::{
    Decided, ParserTask, RestCode, RestDecision, RestError, RestHandler, SharedSource, response,
};
use crate::catalog::{SchemaGuid, SchemaView, StoredSchema, SubjectVersion, to_json};
use crate::schemas::SchemaType;

const LIST_BYTES_MAX: usize = 64 << 20;

fn view<'a>(subject: &'a str, version: &'a SubjectVersion) -> SchemaView<'a> {
    let deleted = version.is_deleted.then_some(true);
    SchemaView {
        subject: Some(subject),
        version: Some(version.number),
        deleted,
        ..version.schema.view()
    }
}

impl<'a> RestHandler<'a> {
    /// Applies the parameters `offset` and `limit`.
    fn list(&self, items: impl Iterator<Item = impl Serialize>) -> Decided {
        let number = |name| self.call.parameter(name)?.parse().ok().filter(|it| *it > 0);
        let mut body = vec![b'['];
        for item in
            items.skip(number("offset").unwrap_or(0)).take(number("limit").unwrap_or(usize::MAX))
        {
            body.extend((body.len() > 1).then_some(b','));
            body.extend(to_json(&item));
            if body.len() > LIST_BYTES_MAX {
                return Err(RestCode::TooLarge
                    .because("The list exceeds 64 MiB: use offset and limit")
                    .into());
            }
        }
        body.push(b']');
        Ok(RestDecision { body, ..RestDecision::default() })
    }

    /// Whether the parameters ask for an item that is soft-deleted, or for one that is not.
    fn wanted(&self) -> impl Fn(bool) -> bool + Copy + use<> {
        let (only, also) = (self.call.flag("deletedOnly"), self.call.flag("deleted"));
        move |is_deleted| if only { is_deleted } else { also || !is_deleted }
    }

    fn prefix(&self) -> &'a str {
        let prefix = self.call.parameter("subjectPrefix").unwrap_or_default();
        prefix.strip_prefix(":*:").or(prefix.strip_prefix(":.:")).unwrap_or(prefix)
    }

    pub(super) fn subjects(&self) -> Decided {
        let (subjects, wanted) = (self.catalog.subjects(self.prefix()), self.wanted());
        self.list(subjects.filter(|it| wanted(it.1.iter().all(|it| it.is_deleted))).map(|it| it.0))
    }

    pub(super) fn schemas(&self) -> Decided {
        let (wanted, is_latest_only) = (self.wanted(), self.call.flag("latestOnly"));
        let all = self.catalog.subjects(self.prefix()).flat_map(|(subject, versions)| {
            let latest = versions.iter().rposition(|it| wanted(it.is_deleted));
            let versions = &versions[latest.filter(|_| is_latest_only).unwrap_or(0)..];
            versions.iter().filter(move |it| wanted(it.is_deleted)).map(move |it| (subject, it))
        });
        self.list(all.map(|(subject, it)| view(subject, it)))
    }

    pub(super) fn versions(&self, subject: &str) -> Decided {
        let (all, wanted) = (self.catalog.versions(subject), self.wanted());
        if !all.iter().any(|it| !it.is_deleted || wanted(true)) {
            return Err(RestError::no_subject(subject).into());
        }
        self.list(all.iter().filter(|it| wanted(it.is_deleted)).map(|it| it.number))
    }

    pub(super) fn find(
        &self,
        subject: &str,
        wanted: WantedVersion,
        with_deleted: bool,
    ) -> Result<&'a SubjectVersion, RestError> {
        let counts = |it: &&SubjectVersion| with_deleted || !it.is_deleted;
        let latest = self.catalog.versions(subject).iter().rfind(counts);
        let latest = latest.ok_or_else(|| RestError::no_subject(subject))?;
        let WantedVersion::Number(number) = wanted else { return Ok(latest) };
        let found = self.catalog.version(subject, number).filter(counts);
        found.ok_or_else(|| RestCode::NoVersion.because(format!("Version {number} not found.")))
    }

    pub(super) fn show(
        &self,
        schema: &StoredSchema,
        view: SchemaView<'_>,
        part: SchemaPart,
    ) -> Decided {
        let mut text = view.schema;
        let is_serialized =
            self.call.parameter("format").is_some_and(|it| it.eq_ignore_ascii_case("serialized"));
        if is_serialized && schema.content.kind == SchemaType::Protobuf {
            let source = SharedSource::of(self.catalog, &schema.content)
                .map_err(RestError::invalid_schema)?;
            text = &self.result_of(ParserTask::Serialize(source))?[0];
        }
        match part {
            SchemaPart::Whole => response(&SchemaView { schema: text, ..view }),
            SchemaPart::Text => Ok(RestDecision { body: text.into(), ..RestDecision::default() }),
        }
    }

    pub(super) fn show_version(
        &self,
        subject: &str,
        version: &SubjectVersion,
        part: SchemaPart,
    ) -> Decided {
        self.show(&version.schema, view(subject, version), part)
    }

    fn schema(&self, id: i32) -> Result<&'a StoredSchema, RestError> {
        // Another registry may have given the id to different schemas.
        let versions =
            self.call.parameter("subject").map_or(&[][..], |it| self.catalog.versions(it));
        let found = versions.iter().map(|it| &it.schema).rfind(|it| it.id == id);
        let found = found.or_else(|| self.catalog.schema(id)).map(|it| &**it);
        found.ok_or_else(|| RestCode::NoSchema.because(format!("Schema {id} not found")))
    }

    pub(super) fn by_id(&self, id: i32, part: SchemaPart) -> Decided {
        let (schema, max_id) =
            (self.schema(id)?, self.call.flag("fetchMaxId").then(|| self.catalog.highest_id()));
        self.show(schema, SchemaView { max_id, ..schema.view() }, part)
    }

    pub(super) fn by_guid(&self, guid: SchemaGuid) -> Decided {
        let found = self.catalog.with_guid(guid).next();
        let schema =
            found.ok_or_else(|| RestCode::NoSchema.because(format!("Schema {guid} not found")))?;
        self.show(schema, schema.view(), SchemaPart::Whole)
    }

    fn uses(
        &self,
        id: i32,
    ) -> Result<impl Iterator<Item = (&'a str, &'a SubjectVersion)>, RestError> {
        let wanted = self.wanted();
        Ok(self.catalog.uses(self.schema(id)?.id).filter(move |it| wanted(it.1.is_deleted)))
    }

    pub(super) fn subjects_of(&self, id: i32) -> Decided {
        self.list(BTreeSet::from_iter(self.uses(id)?.map(|it| it.0)).into_iter())
    }

    pub(super) fn versions_of(&self, id: i32) -> Decided {
        self.list(
            self.uses(id)?.map(|(subject, it)| json!({ "subject": subject, "version": it.number })),
        )
    }

    pub(super) fn referrers(&self, subject: &str, version: WantedVersion) -> Decided {
        let (number, wanted) =
            (self.find(subject, version, version != WantedVersion::Latest)?.number, self.wanted());
        let referrers =
            self.catalog.referrers(subject, number).filter(|it| wanted(it.1.is_deleted));
        self.list(BTreeSet::from_iter(referrers.map(|it| it.1.schema.id)).into_iter())
    }
}
