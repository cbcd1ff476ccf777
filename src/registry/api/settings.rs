//! Compatibility levels and modes, of all subjects or of one.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::call::{SubjectScope, check_subject, unsupported};
use super::{Decided, IMPORTED_ID_MAX, RestCode, RestDecision, RestError, RestHandler, response};
use crate::catalog::config::{ALIAS, LEVEL, NEW_LEVEL, ignored_fields, is_applied, is_set};
use crate::catalog::{CatalogKey, to_json};

pub const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RegistryMode {
    ReadWrite,
    ReadOnly,
    /// As the global mode, it also ranks above the subjects' own.
    ReadOnlyOverride,
    Import,
}

impl RegistryMode {
    fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    pub(super) fn of(fields: &Map<String, Value>) -> Result<Self, RestError> {
        let name = fields.get("mode").and_then(Value::as_str).unwrap_or_default();
        let all = [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import];
        all.into_iter().find(|it| it.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            RestCode::InvalidMode.because(format!(
                "Invalid mode: expected one of {}",
                all.map(Self::name).join(", ")
            ))
        })
    }
}

fn level_named(name: &Value) -> Option<&'static str> {
    LEVELS.into_iter().find(|it| name.as_str().is_some_and(|name| it.eq_ignore_ascii_case(name)))
}

/// Checks the body of a PUT. It must ask for nothing that has no effect. Null removes a setting.
pub(super) fn config_update(
    mut fields: Map<String, Value>,
) -> Result<Map<String, Value>, RestError> {
    let invalid = || {
        RestCode::InvalidLevel.because(format!(
            "Invalid compatibility level: set \"{NEW_LEVEL}\" to one of {}",
            LEVELS.join(", ")
        ))
    };
    // A client may send back the answer to a GET, with a new level.
    let has_level = fields.get(NEW_LEVEL).is_some_and(is_set);
    fields.retain(|name, _| name != "subject" && !(has_level && name == LEVEL));
    if fields.get(LEVEL).is_some_and(is_set) {
        return Err(invalid());
    }
    fields.remove(LEVEL);
    if let Some(level) = fields.get_mut(NEW_LEVEL).filter(|it| !it.is_null()) {
        *level = level_named(level).ok_or_else(invalid)?.into();
    }
    if let Some(name) = ignored_fields(&fields).next() {
        return Err(unsupported(&format!("{name}={}", fields[name])));
    }
    // An empty value of any other field clears what another registry has stored.
    for (_, value) in fields.iter_mut().filter(|(name, it)| !is_applied(name, it)) {
        *value = Value::Null;
    }
    if fields.is_empty() { Err(invalid()) } else { Ok(fields) }
}

fn named(scope: &SubjectScope) -> String {
    scope.as_ref().map_or_else(|| "The registry".to_owned(), |it| format!("Subject '{it}'"))
}

impl RestHandler<'_> {
    pub(super) fn config_field(&self, scope: &SubjectScope, name: &str) -> Option<&Value> {
        let of = |scope| self.catalog.setting(&CatalogKey::Config(scope))?.get(name);
        of(scope.clone()).or_else(|| of(None))
    }

    pub(super) fn level(&self, scope: &SubjectScope) -> &'static str {
        self.config_field(scope, LEVEL).and_then(level_named).unwrap_or(LEVELS[0])
    }

    pub(super) fn normalizes(&self, subject: &Arc<str>) -> bool {
        self.call.flag("normalize")
            || self.config_field(&Some(Arc::clone(subject)), "normalize")
                == Some(&Value::Bool(true))
    }

    /// A mode of another registry that is unknown here allows no change.
    pub(super) fn mode(&self, scope: &SubjectScope) -> RegistryMode {
        if self.is_mirrored {
            return RegistryMode::ReadOnly;
        }
        let [own, global] = [scope.clone(), None].map(|scope| {
            let stored = self.catalog.setting(&CatalogKey::Mode(scope)).filter(|it| !it.is_empty());
            stored.map(|it| RegistryMode::of(it).unwrap_or(RegistryMode::ReadOnly))
        });
        let overriding = global.filter(|it| *it == RegistryMode::ReadOnlyOverride);
        overriding.or(own).or(global).unwrap_or(RegistryMode::ReadWrite)
    }

    fn need_own_log(&self) -> Result<(), RestError> {
        match self.is_mirrored {
            true => Err(RestCode::Forbidden.because(
                "The registry is in read-only mode while _schemas is mirrored: make the change at \
                 the source, or run `millstream mirror promote`",
            )),
            false => Ok(()),
        }
    }

    pub(super) fn need_writable(&self, scope: &SubjectScope) -> Result<(), RestError> {
        self.need_own_log()?;
        match self.mode(scope) {
            RegistryMode::ReadWrite | RegistryMode::Import => Ok(()),
            _ => Err(RestCode::Forbidden.because(format!("{} is in read-only mode", named(scope)))),
        }
    }

    fn config(&self, scope: &SubjectScope) -> Map<String, Value> {
        let stored = |scope| self.catalog.setting(&CatalogKey::Config(scope)).cloned();
        let mut fields =
            stored(None).filter(|_| self.call.flag("defaultToGlobal")).unwrap_or_default();
        fields.extend(stored(scope.clone()).unwrap_or_default());
        fields.insert(LEVEL.to_owned(), self.level(scope).into());
        fields
    }

    fn lacks_own(&self, scope: &SubjectScope, key: fn(SubjectScope) -> CatalogKey) -> bool {
        scope.is_some() && self.catalog.setting(&key(scope.clone())).is_none()
    }

    pub(super) fn show_config(&self, scope: &SubjectScope) -> Decided {
        if self.lacks_own(scope, CatalogKey::Config) && !self.call.flag("defaultToGlobal") {
            return Err(RestCode::NoLevel
                .because(format!("{} has no compatibility level of its own", named(scope)))
                .into());
        }
        response(&self.config(scope))
    }

    pub(super) fn show_mode(&self, scope: &SubjectScope) -> Decided {
        if self.lacks_own(scope, CatalogKey::Mode) && !self.call.flag("defaultToGlobal") {
            return Err(RestCode::NoMode
                .because(format!("{} has no mode of its own", named(scope)))
                .into());
        }
        response(&json!({ "mode": self.mode(scope).name() }))
    }

    pub(super) fn set_config(&self, scope: &SubjectScope, update: &Map<String, Value>) -> Decided {
        scope.as_deref().map_or(Ok(()), check_subject)?;
        self.need_writable(scope)?;
        if let Some(target) = update.get(ALIAS).and_then(Value::as_str).filter(|it| !it.is_empty())
        {
            check_subject(target)?;
            let subject =
                scope.as_ref().ok_or_else(|| unsupported("an alias in the global settings"))?;
            // Clients fetch references through aliases, and would decode by another schema.
            let mut versions = self.catalog.versions(subject).iter();
            if self.mode(scope) != RegistryMode::Import
                && self.catalog.meant_by(subject) != target
                && versions.any(|it| self.catalog.referrers(subject, it.number).next().is_some())
            {
                return Err(
                    unsupported("an alias for a subject that other schemas refer to").into()
                );
            }
        }
        let key = CatalogKey::Config(scope.clone());
        let mut fields = self.catalog.setting(&key).cloned().unwrap_or_default();
        let mut shown = update.clone();
        for (name, value) in update {
            let stored_name = if name == NEW_LEVEL { LEVEL } else { name };
            if value.is_null() {
                fields.remove(stored_name);
                shown.remove(name);
            } else {
                fields.insert(stored_name.to_owned(), value.clone());
            }
        }
        let records = if fields.is_empty() {
            self.catalog.tombstones(&key)
        } else {
            fields.extend(scope.as_deref().map(|it| ("subject".to_owned(), it.into())));
            vec![key.with(&fields)]
        };
        let summary = format!("{:.200}", Value::Object(update.clone()).to_string());
        Ok(RestDecision { body: to_json(&shown), records, summary })
    }

    pub(super) fn set_mode(&self, scope: &SubjectScope, mode: RegistryMode) -> Decided {
        scope.as_deref().map_or(Ok(()), check_subject)?;
        self.need_own_log()?;
        let has_live = || match scope {
            Some(subject) => self.catalog.versions(subject).iter().any(|it| !it.is_deleted),
            None => self.catalog.subjects("").flat_map(|it| it.1).any(|it| !it.is_deleted),
        };
        if mode == RegistryMode::Import
            && self.mode(scope) != mode
            && !self.call.flag("force")
            && has_live()
        {
            return Err(RestCode::Forbidden
                .because(format!(
                    "{} has schemas: add ?force=true to import beside them",
                    named(scope)
                ))
                .into());
        }
        let mut value = json!({ "mode": mode.name() });
        let body = to_json(&value);
        scope.iter().for_each(|it| value["subject"] = (**it).into());
        let mut records = vec![CatalogKey::Mode(scope.clone()).with(&value)];
        if let Some(id) = self.call.parameter("reserveIdsUpTo") {
            let id =
                id.parse().ok().filter(|it| *it <= IMPORTED_ID_MAX && mode == RegistryMode::Import);
            records.push(self.catalog.reserving_record(id.ok_or_else(|| {
                RestCode::BadRequest.because(format!(
                    "reserveIdsUpTo needs the mode IMPORT, and an id of at most {IMPORTED_ID_MAX}"
                ))
            })?));
        }
        Ok(RestDecision { body, records, summary: mode.name().to_owned() })
    }

    fn delete_setting(
        &self,
        scope: &SubjectScope,
        key: fn(SubjectScope) -> CatalogKey,
        before: &Value,
    ) -> Decided {
        if let Some(subject) = scope.as_ref().filter(|_| self.lacks_own(scope, key)) {
            return Err(RestError::no_subject(subject).into());
        }
        Ok(RestDecision {
            records: self.catalog.tombstones(&key(scope.clone())),
            ..response(before)?
        })
    }

    pub(super) fn delete_config(&self, scope: &SubjectScope) -> Decided {
        self.need_writable(scope)?;
        self.delete_setting(scope, CatalogKey::Config, &self.config(scope).into())
    }

    pub(super) fn delete_mode(&self, scope: &SubjectScope) -> Decided {
        self.need_own_log()?;
        self.delete_setting(scope, CatalogKey::Mode, &json!({ "mode": self.mode(scope).name() }))
    }
}
