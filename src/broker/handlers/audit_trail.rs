//! Records the changes of a request once their results are known, so that the audit log has no
//! change that was refused.

use crate::audit::bounded;
use crate::config;
use crate::metadata::shown_setting;
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::{Context, Frame};
use crate::types::Requester;

/// Limit on the descriptions of one request, which can name a partition in four bytes.
const DESCRIPTIONS_MAX: usize = 20_000;
/// Names are cut to this length, so that they cannot push the rest out of a description.
const NAME_BYTES_MAX: usize = 255;
const HIDDEN: &str = "[hidden]";

/// The client and the API of a waiting request. Empty if its changes are not recorded.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangeAuthor(Option<(Requester, ApiKey)>);

impl ChangeAuthor {
    pub(super) fn of(ctx: &Context<'_>, frame: &Frame<'_>) -> Self {
        Self(ctx.has_audit_file().then(|| (frame.requester.clone(), frame.api)))
    }

    /// Records a change, unless its `error_code` is a refusal. After a timeout the change may still
    /// take effect, so it is recorded as unconfirmed.
    pub(super) fn record(
        &self,
        ctx: &mut Context<'_>,
        error_code: i16,
        description: impl FnOnce() -> String,
    ) {
        let Some((who, api)) = &self.0 else { return };
        match ErrorCode::from_code(error_code) {
            Some(ErrorCode::None) => ctx.audit_change_by(who, api.name(), description),
            Some(
                code @ (ErrorCode::RequestTimedOut
                | ErrorCode::ConcurrentTransactions
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotEnoughReplicasAfterAppend),
            ) => ctx.audit_change_by(who, api.name(), || {
                format!("unconfirmed ({}): {}", code.name(), description())
            }),
            _ => {}
        }
    }
}

/// The descriptions of the items of a command to the controller. Empty without an audit file.
#[derive(Debug, Default)]
pub(super) struct AuditTrail {
    author: ChangeAuthor,
    /// Each description with the index of its item.
    descriptions: Vec<(usize, String)>,
    /// The first item that has descriptions beyond [`DESCRIPTIONS_MAX`].
    cut_from: Option<usize>,
}

impl AuditTrail {
    /// Takes one description for each item. They must not contain a secret.
    pub(super) fn new(
        ctx: &Context<'_>,
        frame: &Frame<'_>,
        validate_only: bool,
        descriptions: impl Iterator<Item = String>,
    ) -> Self {
        Self::of_parts(ctx, frame, validate_only, descriptions.map(|text| [text]))
    }

    /// Like [`AuditTrail::new`], with several descriptions for each item.
    pub(super) fn of_parts(
        ctx: &Context<'_>,
        frame: &Frame<'_>,
        validate_only: bool,
        items: impl Iterator<Item = impl IntoIterator<Item = String>>,
    ) -> Self {
        if validate_only || !ctx.has_audit_file() {
            return Self::default();
        }
        let mut all = items.enumerate().flat_map(|(item, parts)| {
            parts.into_iter().map(move |text| (item, bounded(&text).to_owned()))
        });
        let descriptions = all.by_ref().take(DESCRIPTIONS_MAX).collect();
        let cut_from = all.next().map(|(item, _)| item);
        Self { author: ChangeAuthor::of(ctx, frame), descriptions, cut_from }
    }

    /// Records the items that the controller has accepted.
    pub(super) fn record<T, E>(&mut self, ctx: &mut Context<'_>, results: &[Result<T, E>]) {
        let accepted = ErrorCode::None.code();
        for (item, description) in self.descriptions.drain(..) {
            if results.get(item).is_some_and(Result::is_ok) {
                self.author.record(ctx, accepted, || description);
            }
        }
        let undescribed = results.iter().skip(self.cut_from.unwrap_or(results.len()));
        if let count @ 1.. = undescribed.flatten().count() {
            self.author.record(ctx, accepted, || {
                format!("changed {count} further items of a request that is too large to list")
            });
        }
    }
}

/// A name that a client has chosen, for a description.
pub(super) fn short_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// The name of a setting, for a description. An unknown name that does not look like one may be a
/// secret in the wrong place.
pub(super) fn setting_name(name: &str) -> &str {
    let is_plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || b"._-".contains(&it);
    let is_name = (name.contains('.') && name.bytes().all(is_plain))
        || config::broker_setting(name).is_some()
        || shown_setting(name, "").is_empty();
    if is_name { short_name(name) } else { HIDDEN }
}

/// The value of a setting, for a description. A setting that is not a password can still hold a
/// secret: the login or query of a URL, or a key in the place of a path.
pub(super) fn setting_value<'a>(name: &str, value: &'a str) -> &'a str {
    // Leading spaces or zeros must not push a number out of its description.
    let value = match value.trim() {
        long if long.len() > NAME_BYTES_MAX => long.trim_start_matches(['+', '0']),
        short => short,
    };
    let is_private_url = value.contains("://") && value.contains(['@', '?']);
    if is_private_url || value.contains("-----BEGIN") { HIDDEN } else { shown_setting(name, value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_are_known_to_be_harmless_are_shown() {
        let shown = |name, value| (setting_name(name), setting_value(name, value));
        let url = "sasl.oauthbearer.jwks.endpoint.url";
        for (name, value) in [("retention.ms", "1"), ("preallocate", "true"), (url, "https://a/b")]
        {
            assert_eq!(shown(name, value), (name, value));
        }
        for (name, value) in [
            ("listener.name.a.ssl.key.password", "secret"),
            ("listener.name.a.plain.sasl.jaas.config", "secret"),
            ("plugin.key", "secret"),
            ("ssl.keystore.location", "-----BEGIN PRIVATE KEY-----"),
            (url, "https://user:secret@a/b"),
            (url, "https://a/b?key=secret"),
        ] {
            assert_eq!(shown(name, value), (name, HIDDEN));
        }
        for padding in [" ", "0"] {
            assert_eq!(setting_value("retention.ms", &format!("{}1", padding.repeat(2000))), "1");
        }
        assert_eq!(shown("MIIEvQIBADANBg", ""), (HIDDEN, HIDDEN));
    }
}
