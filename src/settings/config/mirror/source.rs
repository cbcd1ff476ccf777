//! The address of a mirror's source, and the credentials for it.

use std::sync::Arc;

use super::checks::check_login;
use super::{StoredMirror, is_mirror_client_property, is_mirror_setting};
use crate::config::{
    BrokerSettings, Place, SecurityOptions, Surroundings, definitions, parse_address,
};
use crate::types::Address;

/// Replaces each of a mirror's secrets in a backup. A restored mirror thus knows which ones it lacks,
/// and does not connect without them.
pub const WITHHELD_SECRET: &str = "(not in the backup)";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorSource {
    pub mirror: Arc<str>,
    pub bootstrap: Vec<Address>,
    /// Empty if the source has none.
    pub cluster_id: String,
    /// The client properties as they are stored. Connections use [`MirrorSource::provided`].
    pub options: SecurityOptions,
}

impl MirrorSource {
    pub(super) fn read(stored: StoredMirror<'_>) -> Self {
        let mut options = SecurityOptions::default();
        for (key, value) in stored.entries().filter(|(key, _)| is_mirror_client_property(key)) {
            options.set(key, value);
        }
        let servers = stored.given(StoredMirror::BOOTSTRAP).unwrap_or_default().split(',');
        Self {
            mirror: stored.name.into(),
            bootstrap: servers.filter_map(|it| parse_address(it.trim())).collect(),
            cluster_id: stored.cluster_id().to_owned(),
            options,
        }
    }

    /// The client properties, with the values of the variables in secrets.
    ///
    /// # Errors
    /// A secret is missing, or would be read from a place that is not meant for mirrors.
    pub fn provided(
        &self,
        settings: &BrokerSettings,
        surroundings: &dyn Surroundings,
    ) -> Result<SecurityOptions, String> {
        let mut options = self.options.clone();
        for key in self.options.origins() {
            let text = self.options.given(key).unwrap_or_default();
            if text == WITHHELD_SECRET {
                return Err(lost_secret_advice(&self.mirror, key));
            }
            if text.contains("${")
                && definitions::mirror_key(key).is_some_and(|it| it.is_sensitive())
            {
                let providers =
                    settings.layers().providers(surroundings).map_err(|it| it.to_string())?;
                let value = providers.replace_for_mirror(text, &own_texts(settings));
                options.set(key, &value.map_err(|problem| format!("{key}: {problem}"))?);
            }
        }
        check_login(&options)?;
        Ok(options)
    }
}

pub(super) fn lost_secret_advice(mirror: &str, key: &str) -> String {
    format!(
        "mirror {mirror} was restored without {key}, since backups have no secrets: run `millstream \
         mirror resume {mirror} --source-config FILE`"
    )
}

/// The node's own settings as they were written and as they are resolved, and the path of their file.
fn own_texts(settings: &BrokerSettings) -> Vec<&str> {
    let layers = settings.layers();
    let mut texts = Vec::from_iter(layers.provided().written().map(|(_, text)| text.as_str()));
    for (name, given) in layers.effective() {
        if let Place::File { file, .. } = &given.place {
            texts.push(file);
        }
        if !is_mirror_setting(name) && !name.starts_with("config.providers") {
            texts.extend(layers.fixed(name).into_iter().chain([given.text.as_str()]));
        }
    }
    texts
}
