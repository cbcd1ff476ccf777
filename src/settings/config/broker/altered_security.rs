//! Altered TLS and SASL settings that cannot be used as they are stored: invalid ones, and those
//! with the variables of config providers (KIP-421).

use super::BrokerSettings;
use crate::config::definition::Effect;
use crate::config::definitions;
use crate::config::error::Place;
use crate::config::providers::Surroundings;

impl BrokerSettings {
    /// The name of a stored alteration for `listener` that is invalid on this node. The listener
    /// must not use the file's value instead. `family` is `ssl.` or `sasl.`.
    pub fn skipped_security(&self, listener: &str, family: &str) -> Option<&str> {
        let prefix = format!("listener.name.{}.", listener.to_lowercase());
        self.layers.skipped.iter().map(String::as_str).find(|name| {
            definitions::broker_setting(name).is_some_and(|it| {
                (it.name.starts_with(family) || it.name == "principal.builder.class")
                    && !matches!(it.effect, Effect::NoEffect(_))
                    && (it.name == *name || name.starts_with(&prefix))
            })
        })
    }

    /// The text of a setting, if it is altered, has an effect and contains a variable.
    pub fn altered_variable(&self, name: &str) -> Option<&str> {
        let given = self.layers.given(name)?;
        let is_unresolved = given.place == Place::Request
            && given.text.contains("${")
            && definitions::broker_setting(name)?.effect == Effect::Effective;
        is_unresolved.then(|| given.text.trim())
    }

    /// Whether a JAAS entry in the node's file has `option` with the value `variable`.
    pub fn has_jaas_variable(&self, option: &str, variable: &str) -> bool {
        let (quoted, mut all) =
            (format!(" {option}=\"{variable}\""), self.layers.provided().written());
        all.any(|(name, text)| name.ends_with("sasl.jaas.config") && text.contains(&quoted))
    }

    /// Substitutes the variables of the altered setting `name`, and returns its new text. Only
    /// [`BrokerSettings::security_options`] follows the change.
    ///
    /// # Errors
    /// A variable has no value. The message is for the operator, not for a client.
    pub fn provide(
        &mut self,
        name: &str,
        surroundings: &dyn Surroundings,
    ) -> Result<String, String> {
        let text = self.layers.given(name).map_or("", |it| &it.text);
        let providers = self.layers.providers(surroundings).map_err(|it| it.to_string())?;
        let text = providers.replace(text, true)?.text;
        self.layers.substitute(name, text.clone());
        Ok(text)
    }
}
