//! The TLS and SASL settings of one listener or one client, by Kafka's names.

use core::fmt;
use std::collections::BTreeMap;

use super::definitions;

/// A password or key. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Settings such as `ssl.keystore.location`, without their listener and mechanism prefixes. Brokers
/// and Kafka's client properties use the same names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    /// Each value, and the name under which it was written.
    values: BTreeMap<String, (String, String)>,
    /// The listener's name on a node; `None` for a command.
    pub listener: Option<String>,
}

impl SecurityOptions {
    pub fn set(&mut self, name: &str, value: &str) {
        self.set_as(name, value, name);
    }

    /// Sets a value that messages attribute to `written`, such as a prefixed name or an option.
    pub fn set_as(&mut self, name: &str, value: &str, written: &str) {
        // Kafka trims its settings. librdkafka's `sasl.password` is taken as it is.
        let value = if name == "sasl.password" { value } else { value.trim() };
        self.values.insert(name.to_owned(), (value.to_owned(), written.to_owned()));
    }

    /// Removes the settings whose names begin with `prefix`.
    #[must_use]
    pub fn without(mut self, prefix: &str) -> Self {
        self.values.retain(|name, _| !name.starts_with(prefix));
        self
    }

    /// The configured value, which may be empty.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|(value, _)| value.as_str())
    }

    /// The configured value or Kafka's default; `None` if that is null or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.given(name).or_else(|| definitions::broker_setting(name)?.default);
        value.filter(|value| !value.is_empty())
    }

    /// The items of a comma-separated value.
    pub fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        self.get(name).unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty())
    }

    /// The names under which the values were written.
    pub fn origins(&self) -> impl Iterator<Item = &str> {
        self.values.values().map(|(_, written)| written.as_str())
    }

    /// The name to use for a setting in a message.
    pub fn written<'a>(&'a self, name: &'a str) -> &'a str {
        self.values.get(name).map_or(name, |(_, written)| written)
    }
}

/// Prints names only, because the values include passwords.
impl fmt::Debug for SecurityOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}
