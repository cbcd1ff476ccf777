//! Parses a request, and says which permission it needs.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::settings::{RegistryMode, config_update};
use super::{RestCode, RestError};
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::catalog::{SchemaContent, SchemaFields, SchemaGuid};
use crate::schemas::{IMPORTS_MAX, TEXT_BYTES_MAX};

const SUBJECT_BYTES_MAX: usize = 1024;
/// Limit on a body apart from its schema's text. Parsed JSON takes many times its size in memory.
const OTHER_BYTES_MAX: usize = 256 << 10;

/// `None` means all subjects.
pub(super) type SubjectScope = Option<Arc<str>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WantedVersion {
    Latest,
    Number(i32),
}

/// The last segment of a path to a schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SchemaPart {
    Whole,
    Text,
}

#[derive(Debug)]
pub(super) struct PostedSchema {
    pub(super) subject: Arc<str>,
    pub(super) content: SchemaContent,
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
    pub(super) guid: Option<SchemaGuid>,
}

#[derive(Debug)]
pub(super) enum RestRoute {
    Constant(&'static str),
    Subjects,
    Schemas,
    Id(i32, SchemaPart),
    Guid(SchemaGuid),
    SubjectsOfId(i32),
    VersionsOfId(i32),
    Versions(Arc<str>),
    Version(Arc<str>, WantedVersion, SchemaPart),
    Referrers(Arc<str>, WantedVersion),
    LookUp(PostedSchema),
    Register(PostedSchema),
    Check(PostedSchema, Option<WantedVersion>),
    DeleteSubject(Arc<str>),
    DeleteVersion(Arc<str>, WantedVersion),
    Config(SubjectScope),
    SetConfig(SubjectScope, Map<String, Value>),
    DeleteConfig(SubjectScope),
    Mode(SubjectScope),
    SetMode(SubjectScope, RegistryMode),
    DeleteMode(SubjectScope),
}

/// How current the catalog must be for a successful response. An error always needs a current one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    /// The response never changes.
    Any,
    /// Current if there is a leader.
    Preferred,
    Required,
}

/// A request that may write, as permissions and the audit log see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestedChange<'a> {
    pub(crate) action: &'static str,
    pub(crate) subject: Option<&'a str>,
    pub(crate) permission: (AclOperation, AclResource, &'a str),
}

#[derive(Debug)]
pub struct RestCall {
    pub(super) route: RestRoute,
    query: Vec<(String, String)>,
}

fn decoded(text: &str) -> Result<String, RestError> {
    let text = percent_decode_str(text).decode_utf8();
    text.map(Into::into).map_err(|_| RestCode::BadRequest.because("The URL is not UTF-8"))
}

fn subject(text: &str) -> Result<Arc<str>, RestError> {
    let text = decoded(text)?;
    match text.strip_prefix(":.:").unwrap_or(&text) {
        name if name.starts_with(":.") => {
            Err(RestCode::InvalidSubject.because("Invalid subject: contexts are not supported"))
        }
        name => Ok(name.into()),
    }
}

/// Applies only to new names, so that those of another registry can still be read and deleted.
pub(super) fn check_subject(name: &str) -> Result<(), RestError> {
    if matches!(name, "" | "__GLOBAL" | "__EMPTY")
        || name.len() > SUBJECT_BYTES_MAX
        || name.contains(char::is_control)
    {
        return Err(RestCode::InvalidSubject.because(format!(
            "Invalid subject: a name has 1 to {SUBJECT_BYTES_MAX} bytes and no control characters, \
             and is not __GLOBAL or __EMPTY"
        )));
    }
    Ok(())
}

fn scope(rest: &[&str]) -> Result<SubjectScope, RestError> {
    Ok(rest.first().map(|it| subject(it)).transpose()?.filter(|it| !it.is_empty()))
}

fn version(text: &str) -> Result<WantedVersion, RestError> {
    match text.parse() {
        Ok(number @ 1..) => Ok(WantedVersion::Number(number)),
        _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(WantedVersion::Latest),
        _ => Err(RestCode::InvalidVersion.because(format!(
            "Invalid version '{text}': expected a positive number or \"latest\""
        ))),
    }
}

fn parsed<T: DeserializeOwned>(
    body: &[u8],
    text_bytes: usize,
    misfit: RestCode,
) -> Result<T, RestError> {
    if body.len() - text_bytes > OTHER_BYTES_MAX {
        return Err(RestCode::TooLarge.because(format!(
            "The request exceeds {OTHER_BYTES_MAX} bytes apart from a schema's text"
        )));
    }
    serde_json::from_slice(body).map_err(|error| invalid_body(body, &error, misfit))
}

fn invalid_body(body: &[u8], error: &serde_json::Error, misfit: RestCode) -> RestError {
    let code = if error.is_data() || body.is_empty() { misfit } else { RestCode::BadRequest };
    code.because(format!("Invalid request body: {error}"))
}

fn posted(name: &str, body: &[u8]) -> Result<PostedSchema, RestError> {
    #[derive(serde::Deserialize)]
    struct TextOnly<'a> {
        #[serde(borrow)]
        schema: &'a serde_json::value::RawValue,
    }
    let mut text_bytes = 0;
    if body.len() > OTHER_BYTES_MAX {
        let text = serde_json::from_slice::<TextOnly<'_>>(body);
        text_bytes =
            text.map_err(|it| invalid_body(body, &it, RestCode::InvalidSchema))?.schema.get().len();
    }
    let mut fields: SchemaFields = parsed(body, text_bytes, RestCode::InvalidSchema)?;
    let content = fields.take_content().map_err(RestError::invalid_schema)?;
    check_size(&content.text)?;
    if content.references.len() > IMPORTS_MAX {
        return Err(RestError::invalid_schema(format!(
            "it has more than {IMPORTS_MAX} references"
        )));
    }
    if !content.annotations.iter().all(|it| it.are_objects()) {
        return Err(RestError::invalid_schema("metadata and ruleSet must be objects"));
    }
    // Clients send 0 or -1 for no version, and -1 for no id.
    let (id, version) = (fields.id.filter(|it| *it >= 0), fields.version.filter(|it| *it > 0));
    Ok(PostedSchema {
        subject: subject(name)?,
        content,
        id,
        version,
        guid: fields.guid.as_deref().and_then(SchemaGuid::parse),
    })
}

pub(super) fn check_size(text: &str) -> Result<(), RestError> {
    match text.len() {
        ..=TEXT_BYTES_MAX => Ok(()),
        bytes => Err(RestCode::TooLarge.because(format!(
            "The schema is too large: it has {bytes} bytes, and the limit is {TEXT_BYTES_MAX}"
        ))),
    }
}

fn read_route(path: &[&str]) -> Result<Option<RestRoute>, RestError> {
    use SchemaPart::{Text, Whole};
    let unknown = |text: &str| RestCode::NoSchema.because(format!("Schema {text} not found"));
    let id = |text: &str| text.parse().map_err(|_| unknown(text));
    Ok(Some(match path {
        [""] => RestRoute::Constant("{}"),
        ["contexts"] => RestRoute::Constant(r#"["."]"#),
        ["schemas"] => RestRoute::Schemas,
        ["schemas", "types"] => RestRoute::Constant(r#"["JSON","PROTOBUF","AVRO"]"#),
        ["schemas", "guids", it] => {
            RestRoute::Guid(SchemaGuid::parse(it).ok_or_else(|| unknown(it))?)
        }
        ["schemas", "ids", it] => RestRoute::Id(id(it)?, Whole),
        ["schemas", "ids", it, "schema"] => RestRoute::Id(id(it)?, Text),
        ["schemas", "ids", it, "subjects"] => RestRoute::SubjectsOfId(id(it)?),
        ["schemas", "ids", it, "versions"] => RestRoute::VersionsOfId(id(it)?),
        ["subjects"] => RestRoute::Subjects,
        ["subjects", name, "versions"] => RestRoute::Versions(subject(name)?),
        ["subjects", name, "versions", it] => {
            RestRoute::Version(subject(name)?, version(it)?, Whole)
        }
        ["subjects", name, "versions", it, "schema"] => {
            RestRoute::Version(subject(name)?, version(it)?, Text)
        }
        ["subjects", name, "versions", it, "referencedby"] => {
            RestRoute::Referrers(subject(name)?, version(it)?)
        }
        ["config"] | ["config", _] => RestRoute::Config(scope(&path[1..])?),
        ["mode"] | ["mode", _] => RestRoute::Mode(scope(&path[1..])?),
        _ => return Ok(None),
    }))
}

fn route(method: &str, path: &[&str], body: &[u8]) -> Result<Option<RestRoute>, RestError> {
    Ok(Some(match (method, path) {
        ("GET" | "HEAD", _) => return read_route(path),
        ("POST", ["subjects", name]) => RestRoute::LookUp(posted(name, body)?),
        ("POST", ["subjects", name, "versions"]) => RestRoute::Register(posted(name, body)?),
        ("POST", ["compatibility", "subjects", name, "versions"]) => {
            RestRoute::Check(posted(name, body)?, None)
        }
        ("POST", ["compatibility", "subjects", name, "versions", it]) => {
            RestRoute::Check(posted(name, body)?, Some(version(it)?))
        }
        ("DELETE", ["subjects", name]) => RestRoute::DeleteSubject(subject(name)?),
        ("DELETE", ["subjects", name, "versions", it]) => {
            RestRoute::DeleteVersion(subject(name)?, version(it)?)
        }
        ("DELETE", ["config"] | ["config", _]) => RestRoute::DeleteConfig(scope(&path[1..])?),
        ("DELETE", ["mode"] | ["mode", _]) => RestRoute::DeleteMode(scope(&path[1..])?),
        ("PUT", ["config"] | ["config", _]) => {
            let update = config_update(parsed(body, 0, RestCode::InvalidLevel)?)?;
            RestRoute::SetConfig(scope(&path[1..])?, update)
        }
        ("PUT", ["mode"] | ["mode", _]) => {
            let mode = RegistryMode::of(&parsed(body, 0, RestCode::InvalidMode)?)?;
            RestRoute::SetMode(scope(&path[1..])?, mode)
        }
        _ => return Ok(None),
    }))
}

impl RestCall {
    /// `target` is the path and the query, still encoded.
    ///
    /// # Errors
    ///
    /// Fails if the request is invalid in every state of the registry.
    pub fn parse(method: &str, target: &str, body: &[u8]) -> Result<Self, RestError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = Vec::from_iter(path.trim_matches('/').splitn(7, '/'));
        let Some(route) = route(method, &path, body)? else {
            return Err(
                match ["GET", "POST"].iter().all(|it| matches!(route(it, &path, b""), Ok(None))) {
                    true => RestCode::NoRoute.because("HTTP 404 Not Found"),
                    false => RestCode::WrongMethod.because("HTTP 405 Method Not Allowed"),
                },
            );
        };
        let pairs = query.split('&').filter_map(|it| it.split_once('='));
        let pairs =
            pairs.map(|(name, value)| Ok((name.to_owned(), decoded(&value.replace('+', " "))?)));
        Ok(Self { route, query: pairs.collect::<Result<_, RestError>>()? })
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|it| it.0 == name).map(|it| &*it.1)
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn freshness(&self) -> Freshness {
        match self.route {
            RestRoute::Constant(_) | RestRoute::Id(..) | RestRoute::Guid(_)
                if !self.flag("fetchMaxId") =>
            {
                Freshness::Any
            }
            RestRoute::Register(_) => Freshness::Preferred,
            RestRoute::Check(..) => Freshness::Required,
            _ if self.change().is_some() => Freshness::Required,
            _ => Freshness::Preferred,
        }
    }

    /// Whether the response may cover the whole catalog.
    pub(crate) fn is_listing(&self) -> bool {
        matches!(self.route, RestRoute::Subjects | RestRoute::Schemas)
    }

    /// Whether a second attempt gets the response of a first one that took effect.
    pub(crate) fn is_idempotent(&self) -> bool {
        matches!(
            self.route,
            RestRoute::Register(_) | RestRoute::SetConfig(..) | RestRoute::SetMode(..)
        )
    }

    pub(crate) fn change(&self) -> Option<RequestedChange<'_>> {
        use AclOperation::{AlterConfigs, Delete, Write};
        let (action, operation, subject) = match &self.route {
            RestRoute::Register(it) => ("RegisterSchema", Write, Some(&*it.subject)),
            RestRoute::DeleteSubject(it) => ("DeleteSubject", Delete, Some(&**it)),
            RestRoute::DeleteVersion(it, _) => ("DeleteSchemaVersion", Delete, Some(&**it)),
            RestRoute::SetConfig(it, _) => ("AlterSchemaConfig", AlterConfigs, it.as_deref()),
            RestRoute::DeleteConfig(it) => ("DeleteSchemaConfig", AlterConfigs, it.as_deref()),
            RestRoute::SetMode(it, _) => ("AlterSchemaMode", AlterConfigs, it.as_deref()),
            RestRoute::DeleteMode(it) => ("DeleteSchemaMode", AlterConfigs, it.as_deref()),
            _ => return None,
        };
        // An import chooses ids, which all subjects share.
        let is_import = matches!(self.route, RestRoute::SetMode(_, RegistryMode::Import));
        let permission = match subject.filter(|_| !is_import) {
            Some(name) => {
                let topic = name.strip_suffix("-key").or(name.strip_suffix("-value"));
                (operation, AclResource::Topic, topic.unwrap_or(name))
            }
            None => (operation, AclResource::Cluster, CLUSTER_NAME),
        };
        Some(RequestedChange { action, subject, permission })
    }
}
