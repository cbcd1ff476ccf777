//! A broker's raw configuration values, in layers. In ascending precedence: the file and command
//! line, dynamic cluster-wide defaults, and dynamic values for this broker.

use core::fmt;
use std::collections::BTreeMap;

use super::definition::Definition;
use super::definitions;
use super::error::{Place, SettingError};
use super::providers::{Provided, Providers, Surroundings};
use super::reader::Found;

/// An unparsed value and its origin.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Given {
    pub(super) text: String,
    pub(super) place: Place,
}

/// All configuration layers of one broker, and the effective values.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Layers {
    /// Defaults that depend on the machine or on other settings.
    computed: BTreeMap<&'static str, String>,
    fixed: BTreeMap<String, Given>,
    for_all: BTreeMap<String, String>,
    for_this: BTreeMap<String, String>,
    effective: BTreeMap<String, Given>,
    /// Records which values in `fixed` came from config providers, so that messages can redact
    /// them.
    provided: Provided,
    /// The names of stored alterations that are invalid here, and so are in no layer.
    pub(super) skipped: Vec<String>,
    /// Replaces `share.record.lock.duration.ms` of every group.
    pub(super) record_lock: Option<core::time::Duration>,
    /// Replaces the size of the pages of manifests.
    pub(super) page_entries: Option<usize>,
}

impl Layers {
    pub(super) fn new(
        fixed: BTreeMap<String, Given>,
        computed: BTreeMap<&'static str, String>,
        provided: Provided,
    ) -> Self {
        let effective = fixed.clone();
        Self { computed, fixed, effective, provided, ..Self::default() }
    }

    /// Returns a copy with the two dynamic layers replaced.
    pub(super) fn altered(
        &self,
        for_all: &BTreeMap<String, String>,
        for_this: &BTreeMap<String, String>,
    ) -> Self {
        let mut effective = self.fixed.clone();
        for (name, text) in for_all.iter().chain(for_this) {
            // Remove the setting's synonyms: a dynamic `log.retention.ms` must override a static
            // `log.retention.hours`.
            for synonym in definitions::hidden_by(name) {
                effective.remove(*synonym);
            }
            let given = Given { text: text.clone(), place: Place::Request };
            effective.insert(name.clone(), given);
        }
        let (for_all, for_this) = (for_all.clone(), for_this.clone());
        Self { for_all, for_this, effective, skipped: Vec::new(), ..self.clone() }
    }

    /// The config providers. An alteration can neither add one nor widen its allowlist.
    pub(super) fn providers<'a>(
        &self,
        surroundings: &'a dyn Surroundings,
    ) -> Result<Providers<'a>, SettingError> {
        Providers::new(&self.fixed, surroundings)
    }

    /// Replaces the effective value of an altered setting.
    pub(super) fn substitute(&mut self, name: &str, text: String) {
        self.effective.insert(name.to_owned(), Given { text, place: Place::Request });
    }

    /// Returns a copy with a different default for `name`.
    pub(super) fn with_default(&self, name: &'static str, text: String) -> Self {
        let mut layers = self.clone();
        layers.computed.insert(name, text);
        layers
    }

    /// Whether `name` has another default than its definition's.
    pub(super) fn has_default(&self, name: &str) -> bool {
        self.computed.contains_key(name)
    }

    /// The effective value of each explicitly configured setting.
    pub(super) fn effective(&self) -> impl Iterator<Item = (&str, &Given)> {
        self.effective.iter().map(|(name, given)| (name.as_str(), given))
    }

    /// The effective value of a setting, if it was configured explicitly.
    pub(super) fn given(&self, name: &str) -> Option<&Given> {
        self.effective.get(name)
    }

    /// The default of a setting; `None` if it is null.
    pub(super) fn default_of(&self, definition: &Definition) -> Option<&str> {
        self.computed.get(definition.name).map(String::as_str).or(definition.default)
    }

    /// The configured value of a setting, or its default.
    pub(super) fn text(&self, definition: &Definition) -> Option<&str> {
        let given = self.given(definition.name).map(|given| given.text.as_str());
        given.or_else(|| self.default_of(definition))
    }

    /// Returns the value of a setting (configured or default) together with its origin, for a
    /// [`Reader`](super::reader::Reader). `None` if the setting is null.
    pub(super) fn found(&self, definition: &'static Definition) -> Option<Found> {
        let (name, text) = (definition.name, self.text(definition)?.to_owned());
        let place = self.given(name).map_or(Place::Default, |given| given.place.clone());
        Some(Found { name, text, place })
    }

    pub(super) fn fixed(&self, name: &str) -> Option<&str> {
        self.fixed.get(name).map(|given| given.text.as_str())
    }

    /// The values from config providers, which must not appear in any message.
    pub(super) fn provided(&self) -> &Provided {
        &self.provided
    }

    pub(super) fn for_all(&self) -> &BTreeMap<String, String> {
        &self.for_all
    }

    pub(super) fn for_this(&self) -> &BTreeMap<String, String> {
        &self.for_this
    }
}

/// Prints names only, because the values include passwords.
impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.effective.keys()).finish()
    }
}
