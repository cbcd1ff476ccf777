//! Typed access to the values of known settings.

use core::time::Duration;

use super::definition::Definition;
use super::error::{Place, SettingError};
use super::value::Value;

/// A non-null value and its origin.
pub(super) struct Found {
    /// The name of the setting that supplied the value. For an inherited topic setting, this is the
    /// name of the broker setting.
    pub(super) name: &'static str,
    pub(super) text: String,
    pub(super) place: Place,
}

/// Reads typed values, given lookup functions for definitions and for raw values.
pub(super) struct Reader<'a> {
    find: fn(&str) -> Option<&'static Definition>,
    value: &'a dyn Fn(&'static Definition) -> Option<Found>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        find: fn(&str) -> Option<&'static Definition>,
        value: &'a dyn Fn(&'static Definition) -> Option<Found>,
    ) -> Self {
        Self { find, value }
    }

    fn found(&self, name: &str) -> (&'static Definition, Option<Found>) {
        let definition = (self.find)(name).expect("the name of a setting in the tables");
        (definition, (self.value)(definition))
    }

    /// The parsed value, or `None` if the setting is null.
    fn optional(&self, name: &str) -> Result<Option<Value>, SettingError> {
        let (definition, found) = self.found(name);
        let Some(Found { name, text, place }) = found else { return Ok(None) };
        parse(definition, name, &text, &place).map(Some)
    }

    fn value(&self, name: &str) -> Result<Value, SettingError> {
        let value = self.optional(name)?;
        Ok(value.expect("a setting whose default is not null"))
    }

    /// Builds an error that rejects the value of `name`.
    pub(super) fn refuse(&self, name: &str, problem: String) -> SettingError {
        let (definition, found) = self.found(name);
        match found {
            Some(Found { name, text, place }) => {
                let shown = (!definition.is_sensitive()).then_some(text.as_str());
                SettingError::new(place, name, shown, problem)
            }
            None => SettingError::new(Place::Default, name, None, problem),
        }
    }

    /// Builds an error for two conflicting settings. The error is attributed to `name`, unless
    /// `other` comes from a source that the user more likely just changed (see
    /// [`Place::distance`]).
    pub(super) fn refuse_pair(&self, name: &str, other: &str, problem: String) -> SettingError {
        self.refuse_against(name, (self, other), problem)
    }

    /// Like [`Reader::refuse_pair`], but the setting `other` is looked up through a second
    /// `Reader`, `others`.
    pub(super) fn refuse_against(
        &self,
        name: &str,
        (others, other): (&Reader<'_>, &str),
        problem: String,
    ) -> SettingError {
        let refused = self.refuse(name, problem);
        if others.place(other).distance() >= refused.place.distance() {
            return refused;
        }
        others.refuse(other, format!("does not go with {refused}"))
    }

    pub(super) fn boolean(&self, name: &str) -> Result<bool, SettingError> {
        match self.value(name)? {
            Value::Boolean(value) => Ok(value),
            other => panic!("{name} is not a boolean: {other:?}"),
        }
    }

    /// Reads an integer into a type that may be narrower than the setting's kind.
    pub(super) fn whole<T: TryFrom<i64>>(&self, name: &str) -> Result<T, SettingError> {
        match self.value(name)? {
            Value::Whole(value) => T::try_from(value).map_err(|_| {
                let words = if value < 0 { "a whole number from 0" } else { "a smaller number" };
                self.refuse(name, format!("expected {words}"))
            }),
            other => panic!("{name} is not a whole number: {other:?}"),
        }
    }

    /// Reads an integer; a negative value becomes `None`.
    pub(super) fn whole_or_none<T: TryFrom<i64>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, SettingError> {
        if self.whole::<i64>(name)? < 0 {
            return Ok(None);
        }
        self.whole(name).map(Some)
    }

    /// Reads an integer; `None` if the setting was not configured explicitly.
    pub(super) fn whole_if_given<T: TryFrom<i64>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, SettingError> {
        (!self.is_default(name)).then(|| self.whole(name)).transpose()
    }

    pub(super) fn number(&self, name: &str) -> Result<f64, SettingError> {
        match self.value(name)? {
            Value::Number(value) => Ok(value),
            other => panic!("{name} is not a number: {other:?}"),
        }
    }

    pub(super) fn millis(&self, name: &str) -> Result<Duration, SettingError> {
        self.whole(name).map(Duration::from_millis)
    }

    /// Reads a duration in milliseconds; a negative value becomes `None`.
    pub(super) fn millis_or_none(&self, name: &str) -> Result<Option<Duration>, SettingError> {
        Ok(self.whole_or_none(name)?.map(Duration::from_millis))
    }

    /// Reads a string; null becomes the empty string.
    pub(super) fn text(&self, name: &str) -> Result<String, SettingError> {
        match self.optional(name)? {
            None => Ok(String::new()),
            Some(Value::Text(value)) => Ok(value),
            Some(other) => panic!("{name} is not text: {other:?}"),
        }
    }

    /// Reads a list; null becomes the empty list.
    pub(super) fn list(&self, name: &str) -> Result<Vec<String>, SettingError> {
        match self.optional(name)? {
            None => Ok(Vec::new()),
            Some(Value::List(items)) => Ok(items),
            Some(other) => panic!("{name} is not a list: {other:?}"),
        }
    }

    /// Whether a setting has neither a value nor a default.
    pub(super) fn is_null(&self, name: &str) -> bool {
        self.found(name).1.is_none()
    }

    /// Whether the setting was not configured explicitly.
    pub(super) fn is_default(&self, name: &str) -> bool {
        self.place(name) == Place::Default
    }

    /// Where the setting was configured.
    pub(super) fn place(&self, name: &str) -> Place {
        self.found(name).1.map_or(Place::Default, |found| found.place)
    }
}

/// Parses the value of a setting. Values that request an unsupported feature
/// ([`Effect::Refused`](super::Effect::Refused)) are rejected, from every source of settings.
pub(super) fn parse(
    definition: &Definition,
    name: &str,
    text: &str,
    place: &Place,
) -> Result<Value, SettingError> {
    let refusal = |value: &Value| definition.effect.refusal(&value.to_string());
    let value = Value::parse(definition, text);
    let value = value.and_then(|value| match refusal(&value) {
        Some(way_out) => Err(way_out.to_owned()),
        None => Ok(value),
    });
    value.map_err(|problem| {
        let shown = (!definition.is_sensitive()).then_some(text);
        SettingError::new(place.clone(), name, shown, problem)
    })
}
