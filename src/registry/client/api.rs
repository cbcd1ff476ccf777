//! The API's routes as typed calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{RestFailure, RestSchema, RestVersion, SchemaLabel, VersionChoice, references};
use crate::schemas::{ParsedSchema, ReadDirection, SchemaSource};

pub(super) const REQUESTS_IN_FLIGHT: usize = 8;
/// Registries cut long lists without a sign. A list of this length is asked for its continuation.
const PAGE_ITEMS_MIN: usize = 100;
const LIST_BYTES_MAX: usize = 64 << 20;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

pub trait RegistryTransport: Send + Sync {
    /// Returns the body of the response. `target` is an encoded path with its query.
    ///
    /// # Errors
    /// The registry is not reached, or refuses the request.
    fn send(&self, method: &str, target: &str, body: Option<&str>) -> Result<Vec<u8>, RestFailure>;

    /// The registry's URLs, without their logins.
    fn urls(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }
}

/// Reads a registry in this process.
struct LocalReader<F>(F);

impl<F: Fn(&str) -> (u16, Vec<u8>) + Send + Sync> RegistryTransport for LocalReader<F> {
    fn send(&self, method: &str, target: &str, _: Option<&str>) -> Result<Vec<u8>, RestFailure> {
        match if method == "GET" { self.0(target) } else { (405, Vec::new()) } {
            (200, body) => Ok(body),
            (status, body) => Err(RestFailure::of_response(status, &body)),
        }
    }
}

/// Each call fails if the registry is not reached, refuses it, or sends a malformed response. Each
/// change is safe to repeat. A subject of `None` means the global setting.
#[derive(Clone)]
pub struct RegistryClient {
    transport: Arc<dyn RegistryTransport>,
    deadline: Option<Instant>,
}

fn scoped(route: &str, subject: Option<&str>) -> String {
    match subject {
        Some(subject) => format!("/{route}/{}", utf8_percent_encode(subject, ESCAPED)),
        None => format!("/{route}"),
    }
}

fn path_of(subject: &str) -> String {
    scoped("subjects", Some(subject))
}

/// Without the parameter, the subject's own setting applies.
fn normalizing(normalize: bool) -> &'static str {
    if normalize { "?normalize=true" } else { "" }
}

fn parsed<T: DeserializeOwned>(target: &str, body: &[u8]) -> Result<T, RestFailure> {
    serde_json::from_slice(body).map_err(|error| {
        let cause = error.to_string();
        RestFailure::Unavailable(format!(
            "unexpected response to {target}: {cause:.200}. Is the URL that of a schema registry's API?"
        ))
    })
}

fn optional<T>(result: Result<T, RestFailure>) -> Result<Option<T>, RestFailure> {
    match result {
        Err(error) if error.is_absence() => Ok(None),
        result => result.map(Some),
    }
}

#[expect(clippy::missing_errors_doc, reason = "the type's comment covers all calls")]
impl RegistryClient {
    pub fn new(transport: impl RegistryTransport + 'static) -> Self {
        Self { transport: Arc::new(transport), deadline: None }
    }

    /// A client that only reads. `get` returns the status and the body for a target.
    pub fn local(get: impl Fn(&str) -> (u16, Vec<u8>) + Send + Sync + 'static) -> Self {
        Self::new(LocalReader(get))
    }

    /// A client that starts no request after `deadline`.
    pub fn until(&self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self.clone() }
    }

    /// A URL that both clients use, which shows that they have the same registry.
    pub fn shared_url(&self, other: &Self) -> Option<String> {
        self.transport.urls().intersection(&other.transport.urls()).next().cloned()
    }

    fn send(
        &self,
        method: &str,
        target: &str,
        body: Option<Value>,
    ) -> Result<Vec<u8>, RestFailure> {
        if self.deadline.is_some_and(|it| it < Instant::now()) {
            return Err(RestFailure::Unavailable(
                "the schema registry responds too slowly".to_owned(),
            ));
        }
        self.transport.send(method, target, body.map(|it| it.to_string()).as_deref())
    }

    fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, RestFailure> {
        parsed(target, &self.send("GET", target, None)?)
    }

    fn post<T: DeserializeOwned>(&self, target: &str, body: Value) -> Result<T, RestFailure> {
        parsed(target, &self.send("POST", target, Some(body))?)
    }

    /// `path` ends in `?`, or in the `&` after its parameters.
    fn list<T: DeserializeOwned + Ord>(
        &self,
        path: &str,
        with_deleted: bool,
    ) -> Result<BTreeSet<T>, RestFailure> {
        let (mut all, mut bytes) = (BTreeSet::new(), 0);
        while bytes < LIST_BYTES_MAX {
            let known = all.len();
            let target = format!("{path}deleted={with_deleted}&offset={known}");
            let body = match self.send("GET", &target, None) {
                Err(error) if known > 0 && error.is_absence() => return Ok(all),
                body => body?,
            };
            bytes += body.len();
            all.extend(parsed::<Vec<T>>(&target, &body)?);
            if all.len() == known || all.len() < PAGE_ITEMS_MIN {
                return Ok(all);
            }
        }
        Err(RestFailure::Unavailable(format!("the list {path} exceeds {LIST_BYTES_MAX} bytes")))
    }

    pub fn subjects(&self, with_deleted: bool) -> Result<BTreeSet<String>, RestFailure> {
        self.list("/subjects?", with_deleted)
    }

    /// A list that only some registries have. The others refuse the request, or answer otherwise.
    fn extra_list<T: DeserializeOwned + Ord>(
        &self,
        path: &str,
    ) -> Result<BTreeSet<T>, RestFailure> {
        match self.list(path, false) {
            Err(error) if matches!(error.status(), Some(400 | 404 | 405 | 422 | 501)) => {
                Ok(BTreeSet::new())
            }
            list => list,
        }
    }

    /// All subjects with versions, also soft-deleted ones, and their aliases.
    pub fn subjects_and_aliases(&self) -> Result<BTreeSet<String>, RestFailure> {
        let mut all = self.subjects(true)?;
        let listed = self.extra_list::<SubjectReceipt>("/schemas?latestOnly=true&aliases=true&")?;
        all.extend(listed.into_iter().flat_map(|it| it.aliases.unwrap_or_default()));
        Ok(all)
    }

    /// The versions that a subject had before it became an alias, each with whether it is
    /// soft-deleted. Its own routes lead to another subject.
    pub(super) fn versions_behind_alias(
        &self,
        subject: &str,
    ) -> Result<Vec<(RestVersion, bool)>, RestFailure> {
        let prefix = utf8_percent_encode(subject, ESCAPED);
        let list = |with_deleted| {
            let mut listed: Vec<RestVersion> =
                self.get(&format!("/schemas?subjectPrefix={prefix}&deleted={with_deleted}"))?;
            listed.retain(|it| it.subject == subject);
            Ok::<_, RestFailure>(listed)
        };
        let (all, live) = (list(true)?, list(false)?);
        let live = BTreeSet::from_iter(live.iter().map(|it| it.version));
        Ok(all
            .into_iter()
            .map(|it| (it.version, it))
            .map(|(number, it)| (it, !live.contains(&number)))
            .collect())
    }

    /// The subjects that Confluent's registry associates with topics.
    pub(super) fn associated_subjects(&self) -> Result<Vec<String>, RestFailure> {
        let listed = self.extra_list::<SubjectReceipt>(
            "/schemas?latestOnly=true&resourceType=topic&associationType=key&associationType=value&",
        )?;
        let associated =
            listed.into_iter().filter(|it| it.associations.iter().flatten().count() > 0);
        Ok(associated.filter_map(|it| it.subject).collect())
    }

    /// The permanently deleted ids of a Millstream registry, each with the digest of its schema.
    pub(super) fn erased_ids(&self) -> Result<BTreeMap<i32, String>, RestFailure> {
        self.extra_list("/schemas/deleted-ids?").map(BTreeMap::from_iter)
    }

    /// The highest id that the registry has given or skipped, if it tells. `known` must exist.
    pub(super) fn highest_id(&self, known: i32) -> Result<Option<i32>, RestFailure> {
        let found: Option<Value> =
            optional(self.get(&format!("/schemas/ids/{known}?fetchMaxId=true")))?;
        Ok(found.and_then(|it| it["maxId"].as_i64()?.try_into().ok()))
    }

    /// Enters the global mode IMPORT. A Millstream registry then gives only ids above `reserved`.
    pub(super) fn begin_import(&self, reserved: i32) -> Result<(), RestFailure> {
        let target = format!("/mode?force=true&reserveIdsUpTo={reserved}");
        self.send("PUT", &target, Some(json!({ "mode": "IMPORT" }))).map(drop)
    }

    /// The latest version of each subject, as far as the registry lists them in one response.
    pub fn latest_versions(&self) -> Result<Vec<RestVersion>, RestFailure> {
        self.get("/schemas?latestOnly=true")
    }

    /// All versions, each with whether it is soft-deleted. Empty for an unknown subject.
    pub fn versions(&self, subject: &str) -> Result<BTreeMap<i32, bool>, RestFailure> {
        let path = format!("{}/versions?", path_of(subject));
        let list = |with_deleted| {
            optional(self.list::<i32>(&path, with_deleted)).map(Option::unwrap_or_default)
        };
        // In this order, a version that is registered meanwhile is not taken for a deleted one.
        let (all, live) = (list(true)?, list(false)?);
        Ok(all.union(&live).map(|it| (*it, !live.contains(it))).collect())
    }

    pub fn version(
        &self,
        subject: &str,
        version: VersionChoice,
        with_deleted: bool,
    ) -> Result<RestVersion, RestFailure> {
        self.get(&format!("{}/versions/{version}?deleted={with_deleted}", path_of(subject)))
    }

    pub fn schema(&self, label: SchemaLabel) -> Result<RestSchema, RestFailure> {
        let route = if matches!(label, SchemaLabel::Id(_)) { "ids" } else { "guids" };
        self.get(&format!("/schemas/{route}/{label}"))
    }

    /// Fetches all direct and indirect references of a schema.
    pub fn source(&self, schema: &RestSchema) -> Result<SchemaSource, RestFailure> {
        references::resolve(schema, &|it| {
            Ok(self.version(&it.subject, it.version.into(), it.version > 0)?.schema)
        })
    }

    pub fn look_up(
        &self,
        subject: &str,
        schema: &RestSchema,
        normalize: bool,
    ) -> Result<Option<RestVersion>, RestFailure> {
        optional(self.post(&(path_of(subject) + normalizing(normalize)), json!(schema)))
    }

    /// Returns the id, and the version if the registry tells it.
    pub fn register(
        &self,
        subject: &str,
        schema: &RestSchema,
        normalize: bool,
    ) -> Result<(i32, Option<i32>), RestFailure> {
        let target = format!("{}/versions{}", path_of(subject), normalizing(normalize));
        self.post(&target, json!(schema)).map(|it: RegistrationReceipt| (it.id, it.version))
    }

    /// Registers a version with its id and its number, which needs the mode IMPORT.
    pub(super) fn import(&self, version: &RestVersion) -> Result<(), RestFailure> {
        let mut body = json!(version.schema);
        (body["id"], body["version"]) = (version.id.into(), version.version.into());
        version.guid.iter().for_each(|guid| body["guid"] = json!(guid));
        let receipt: RegistrationReceipt =
            self.post(&format!("{}/versions", path_of(&version.subject)), body)?;
        match receipt.id {
            id if id == version.id => Ok(()),
            id => Err(RestFailure::Unusable(format!(
                "the registry gave it the id {id} instead of {}",
                version.id
            ))),
        }
    }

    /// Why the schema is incompatible with one version, or with those that the subject's level names.
    pub fn incompatibilities(
        &self,
        subject: &str,
        version: Option<VersionChoice>,
        schema: &RestSchema,
        normalize: bool,
    ) -> Result<Vec<String>, RestFailure> {
        let against = version.unwrap_or_default();
        let version = version.map(|it| format!("/{it}")).unwrap_or_default();
        let more = normalizing(normalize).replace('?', "&");
        let target =
            format!("/compatibility{}/versions{version}?verbose=true{more}", path_of(subject));
        let report: CompatibilityReceipt = self.post(&target, json!(schema))?;
        Ok(match report.messages.filter(|it| !it.is_empty()) {
            _ if report.is_compatible => Vec::new(),
            Some(messages) => messages,
            None => self
                .own_reasons(subject, against, schema)
                .unwrap_or_else(|| vec!["the registry gives no reason".to_owned()]),
        })
    }

    /// Explains the verdict of a registry that gives no reasons. It parses in this process.
    fn own_reasons(
        &self,
        subject: &str,
        against: VersionChoice,
        schema: &RestSchema,
    ) -> Option<Vec<String>> {
        let level = [Some(subject), None].into_iter().find_map(|it| self.level(it).ok()?)?;
        let parse =
            |schema: &RestSchema| ParsedSchema::parse(&self.source(schema).ok()?, false).ok();
        let (new, old) =
            (parse(schema)?, parse(&self.version(subject, against, false).ok()?.schema)?);
        let directions =
            [("FORWARD", ReadDirection::Backward), ("BACKWARD", ReadDirection::Forward)];
        let checked = directions.into_iter().filter(|(exempt, _)| !level.starts_with(exempt));
        let reasons = Vec::from_iter(checked.flat_map(|(_, it)| new.incompatibilities(&old, it)));
        (!reasons.is_empty()).then_some(reasons)
    }

    /// The subjects and versions that have an id, including soft-deleted ones.
    pub(super) fn uses(&self, id: i32) -> Result<Vec<(String, i32)>, RestFailure> {
        let uses: Option<Vec<IdUseReceipt>> =
            optional(self.get(&format!("/schemas/ids/{id}/versions?deleted=true")))?;
        Ok(uses.into_iter().flatten().map(|it| (it.subject, it.version)).collect())
    }

    /// Deletes one version or all. It succeeds if they are deleted already.
    pub fn delete(
        &self,
        subject: &str,
        version: Option<i32>,
        is_permanent: bool,
    ) -> Result<(), RestFailure> {
        let version = version.map(|it| format!("/versions/{it}")).unwrap_or_default();
        let target = format!("{}{version}?permanent={is_permanent}", path_of(subject));
        match self.send("DELETE", &target, None) {
            Err(error) if matches!(error.code(), Some(40401 | 40402 | 40404 | 40406)) => Ok(()),
            result => result.map(drop),
        }
    }

    /// The scope's own settings, named as `set_config` takes them: the level is `compatibility`.
    pub fn config(&self, subject: Option<&str>) -> Result<Map<String, Value>, RestFailure> {
        let mut config: Map<_, _> =
            optional(self.get(&scoped("config", subject)))?.unwrap_or_default();
        if let Some(level) = config.remove("compatibilityLevel") {
            // Apicurio reports NONE for a subject that follows the global level.
            let effective = format!("{}?defaultToGlobal=true", scoped("config", subject));
            if subject.is_none()
                || level != "NONE"
                || self.get::<Value>(&effective)?["compatibilityLevel"] == level
            {
                config.insert("compatibility".to_owned(), level);
            }
        }
        config.retain(|_, value| !value.is_null());
        Ok(config)
    }

    pub(super) fn set_config(
        &self,
        subject: Option<&str>,
        config: Value,
    ) -> Result<(), RestFailure> {
        self.send("PUT", &scoped("config", subject), Some(config)).map(drop)
    }

    /// The scope's own compatibility level.
    pub fn level(&self, subject: Option<&str>) -> Result<Option<String>, RestFailure> {
        Ok(self.config(subject)?.get("compatibility").and_then(Value::as_str).map(str::to_owned))
    }

    /// The subject to which the requests for this one go instead.
    pub fn alias_target(&self, subject: &str) -> Result<Option<String>, RestFailure> {
        let config = self.config(Some(subject))?;
        let target = config.get("alias").and_then(Value::as_str);
        Ok(target.filter(|it| !it.is_empty()).map(str::to_owned))
    }

    /// `None` removes the scope's own level. Its rules, its alias and the like stay.
    pub fn set_level(&self, subject: Option<&str>, level: Option<&str>) -> Result<(), RestFailure> {
        if level.is_some() || self.has_more_than_level(subject)? {
            return self.set_config(subject, json!({ "compatibility": level }));
        }
        optional(self.send("DELETE", &scoped("config", subject), None)).map(drop)
    }

    /// `normalize=false` counts only if it overrides the global setting, so that a registry which
    /// shows this default, and takes no null, still gets a DELETE.
    fn has_more_than_level(&self, subject: Option<&str>) -> Result<bool, RestFailure> {
        let mut config = self.config(subject)?;
        config.remove("compatibility");
        let normalizes =
            |config: &Map<String, Value>| config.get("normalize") == Some(&json!(true));
        if config.contains_key("normalize")
            && !normalizes(&config)
            && !normalizes(&self.config(None)?)
        {
            config.remove("normalize");
        }
        Ok(!config.is_empty())
    }

    /// The scope's own mode. Some registries have no modes.
    pub fn mode(&self, subject: Option<&str>) -> Result<Option<String>, RestFailure> {
        match self.get::<Value>(&scoped("mode", subject)) {
            Err(error) if matches!(error.status(), Some(404 | 405 | 501)) => Ok(None),
            body => Ok(body?["mode"].as_str().map(str::to_owned)),
        }
    }

    /// `None` removes the scope's own mode.
    pub fn set_mode(
        &self,
        subject: Option<&str>,
        mode: Option<&str>,
        force: bool,
    ) -> Result<(), RestFailure> {
        let path = scoped("mode", subject);
        match mode {
            Some(mode) => self
                .send("PUT", &format!("{path}?force={force}"), Some(json!({ "mode": mode })))
                .map(drop),
            None => optional(self.send("DELETE", &path, None)).map(drop),
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct SubjectReceipt {
    subject: Option<String>,
    aliases: Option<Vec<String>>,
    associations: Option<Vec<AssociationReceipt>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct AssociationReceipt {}

#[derive(Deserialize)]
struct IdUseReceipt {
    subject: String,
    version: i32,
}

#[derive(Deserialize)]
struct RegistrationReceipt {
    id: i32,
    version: Option<i32>,
}

#[derive(Deserialize)]
struct CompatibilityReceipt {
    is_compatible: bool,
    messages: Option<Vec<String>>,
}

/// Calls `ask` for each item on a few threads, to hide the round trips. The results keep the order.
///
/// # Errors
/// One of the calls fails.
pub fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    ask: impl Fn(&T) -> Result<R, RestFailure> + Sync,
) -> Result<Vec<R>, RestFailure> {
    let ask_all = |share: &[T]| share.iter().map(&ask).collect::<Result<Vec<R>, _>>();
    thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(REQUESTS_IN_FLIGHT).max(1));
        let threads = Vec::from_iter(shares.map(|share| scope.spawn(move || ask_all(share))));
        let mut results = Vec::new();
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|it| std::panic::resume_unwind(it))?);
        }
        Ok(results)
    })
}
