//! The subjects of the schema registry, and their versions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::registry::client::RegistryClient;
use crate::web::document::Document;
use crate::web::failure::ApiError;
use crate::web::query::UrlQuery;

/// Above this number the list has only names, since the details come with every schema's text.
const DETAILED_SUBJECTS_MAX: usize = 1000;
const VERSIONS_MAX: usize = 2000;

pub(super) fn list(client: &RegistryClient) -> Result<Document, ApiError> {
    let (all, live) = (client.subjects(true)?, client.subjects(false)?);
    let latest =
        (live.len() <= DETAILED_SUBJECTS_MAX).then(|| client.latest_versions().ok()).flatten();
    let notes = Vec::from_iter(
        latest.is_none().then_some("open a subject to see its type and its versions"),
    );
    let latest = BTreeMap::from_iter(latest.iter().flatten().map(|it| (&it.subject, it)));
    let row = |name: &String| {
        let (found, state) =
            (latest.get(name), if live.contains(name) { "live" } else { "deleted" });
        let kind = found.map(|it| it.schema.kind.name());
        [
            json!(name),
            json!(state),
            json!(kind),
            json!(found.map(|it| it.version)),
            json!(found.map(|it| it.id)),
        ]
    };
    let (level, mode) = (client.level(None).ok(), client.mode(None).ok());
    let facts = json!({ "count": live.len(), "level": level, "mode": mode, "notes": notes });
    Ok(Document::new(facts).with(
        "subjects",
        &["subject", "state", "type", "version", "id"],
        all.union(&live).map(row),
    ))
}

pub(super) fn one(client: &RegistryClient, subject: &str) -> Result<Document, ApiError> {
    let versions = client.versions(subject)?;
    if versions.is_empty() {
        return Err(ApiError::not_found("there is no such subject"));
    }
    let setting = |read: &dyn Fn(Option<&str>) -> Option<String>| match read(Some(subject)) {
        Some(own) => json!({ "value": own, "is_own": true }),
        None => json!({ "value": read(None), "is_own": false }),
    };
    let notes = (versions.len() > VERSIONS_MAX)
        .then(|| format!("only the last {VERSIONS_MAX} versions are listed"));
    Ok(Document::new(json!({
        "versions": Vec::from_iter(versions.into_iter().rev().take(VERSIONS_MAX)),
        "level": setting(&|scope| client.level(scope).ok()?),
        "mode": setting(&|scope| client.mode(scope).ok()?),
        "notes": Vec::from_iter(notes),
    })))
}

/// A version with its text. Pages do not poll it, and it is too large to cache.
pub(super) fn version(client: &RegistryClient, query: &UrlQuery) -> Result<Value, ApiError> {
    let version = query.required("version")?.parse().map_err(ApiError::invalid)?;
    Ok(json!(client.version(query.required("name")?, version, true)?))
}
