//! Tries a client's change of TLS or SASL before it is stored.

use std::collections::BTreeMap;

use super::{Security, TARGET};
use crate::config::check_alterable;
use crate::shard::SecurityTrial;

/// The response repeats the reason for each item of the request.
const REASON_CHARACTERS_MAX: usize = 500;

type Settings = BTreeMap<String, String>;

impl Security {
    /// Returns the reason to refuse the change. It may block on files and on an identity provider.
    pub(crate) fn try_change(&self, trial: &SecurityTrial) -> Option<Box<str>> {
        let verdict = match trial {
            SecurityTrial::Settings { for_all, before, after } => {
                self.try_settings(for_all, before, after)
            }
            SecurityTrial::Deletions(credentials) => self.try_deletions(credentials),
        };
        Some(verdict.err()?.chars().take(REASON_CHARACTERS_MAX).collect())
    }

    fn try_settings(
        &self,
        for_all: &Settings,
        before: &Settings,
        after: &Settings,
    ) -> Result<(), String> {
        let mut changed = after.clone();
        changed.retain(|name, value| before.get(name) != Some(value));
        check_alterable(&changed, false).map_err(|it| it.to_string())?;
        let new = match self.of_file.altered(for_all, after) {
            Ok(new) => new,
            // An invalid setting that is already stored must not block a new certificate.
            Err(_) if self.of_file.altered(for_all, before).is_err() => {
                self.of_file.altered_fitting(for_all, after)
            }
            Err(errors) => return Err(errors.to_string()),
        };
        for unread in new.unread_security().iter().filter(|it| changed.contains_key(&it.error.name))
        {
            if unread.leaves_open {
                return Err(unread.error.to_string());
            }
            tracing::warn!(target: TARGET, "{}", unread.error);
        }
        let old = self.of_file.altered_fitting(for_all, before);
        self.configurations.all().try_for_each(|it| it.try_change(&old, &new))
    }

    fn try_deletions(&self, credentials: &[(i8, String)]) -> Result<(), String> {
        for (listener, server) in &self.configurations.sasl {
            let server = server.get();
            if let Some((_, user)) =
                credentials.iter().find(|it| server.own_accounts().any(|own| own == (it.0, &it.1)))
            {
                return Err(format!(
                    "node {} logs in as {user} at the listener {listener}, and could not do so without \
                     this credential: first give the JAAS entry another user on all nodes",
                    self.of_file.node_id
                ));
            }
        }
        Ok(())
    }
}
