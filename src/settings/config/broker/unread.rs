//! Finds security settings that no listener reads.

use super::{BrokerSettings, is_of_security};
use crate::config::definition::Effect;
use crate::config::definitions::{self, SASL_MECHANISMS};
use crate::config::error::SettingError;
use crate::config::listener::SecurityProtocol;
use crate::config::nearest::nearest;
use crate::config::secrecy::shown_name;

const PREFIX: &str = "listener.name.";
const CLIENT_AUTH: &str = "ssl.client.auth";
/// The admin port's name in the prefix of a setting.
const ADMIN: &str = "admin";
/// The settings that turn a protection on.
pub(super) const SWITCHES: [&str; 4] =
    [CLIENT_AUTH, "authorizer.class.name", "admin.login.enable", "admin.ssl.enable"];
/// Further settings without which a listener may admit more clients.
const RESTRICTIONS: [&str; 9] = [
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "sasl.enabled.mechanisms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "connections.max.reauth.ms",
];

/// A security setting that no listener of this node reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnreadSetting {
    pub error: SettingError,
    /// Set if the node would admit clients that the setting was meant to keep out.
    pub leaves_open: bool,
}

/// The problem of a setting, and [`UnreadSetting::leaves_open`].
type Unread = Option<(String, bool)>;

/// The listeners of a node and its admin port, with their names in lower case.
struct OwnListeners<'a> {
    settings: &'a BrokerSettings,
    all: Vec<(String, SecurityProtocol)>,
}

impl BrokerSettings {
    /// The security settings that have no effect because of their names, or for lack of a listener.
    pub fn unread_security(&self) -> Vec<UnreadSetting> {
        let listeners = OwnListeners::of(self);
        let unread = self.layers.effective().filter_map(|(name, given)| {
            let (problem, leaves_open) = listeners.judge(name, given.text.trim())?;
            let name = shown_name(name, &given.text);
            let error = SettingError::new(given.place.clone(), name, None, problem);
            Some(UnreadSetting { error, leaves_open })
        });
        unread.collect()
    }
}

/// Whether a listener with this protocol has a use for `setting`.
fn uses(protocol: SecurityProtocol, setting: &str) -> bool {
    if setting.starts_with("ssl.") { protocol.has_tls() } else { protocol.has_sasl() }
}

impl<'a> OwnListeners<'a> {
    fn of(settings: &'a BrokerSettings) -> Self {
        let of_controller = settings.cluster.iter().flat_map(|it| &it.controller_listeners);
        let all = settings.listeners.iter().chain(of_controller);
        let all = all.map(|it| (it.endpoint.name.to_lowercase(), it.protocol));
        // A port that only borrows a listener's TLS must not pass for a reader of mistaken settings.
        let is_own =
            |name: &str| name.strip_prefix(PREFIX).is_some_and(|it| it.starts_with("admin."));
        let is_configured = settings.operation.admin_ssl.is_some()
            || settings.layers.effective().any(|(name, _)| is_own(name));
        let admin = match is_configured && settings.admin_has_tls() {
            true => SecurityProtocol::Tls,
            false => SecurityProtocol::Plaintext,
        };
        Self { settings, all: all.chain([(ADMIN.to_owned(), admin)]).collect() }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.settings.layers.given(name).map(|it| it.text.trim())
    }

    fn judge(&self, name: &str, value: &str) -> Unread {
        let Some(definition) = definitions::broker_setting(name) else {
            return self.misspelt_switch(name, value).or_else(|| self.misspelt_limit(name, value));
        };
        if definition.effect != Effect::Effective || !is_of_security(definition.name) {
            return None;
        }
        match name.strip_prefix(PREFIX).and_then(|it| it.split_once('.')) {
            Some((listener, rest)) => {
                let mechanism = rest.strip_suffix(definition.name)?;
                self.prefixed((listener, mechanism), definition.name, value)
            }
            None if name == CLIENT_AUTH && value == "required" => {
                let is_read = self.all.iter().any(|(_, it)| *it == SecurityProtocol::Tls);
                let problem = "no listener reads it: it is for listeners with the protocol SSL, \
                               and SASL_SSL needs listener.name.NAME.ssl.client.auth";
                (!is_read).then(|| (problem.to_owned(), false))
            }
            None => None,
        }
    }

    /// Judges `listener.name.LISTENER.[MECHANISM.]SETTING`. `mechanism` includes its dot.
    fn prefixed(&self, (listener, mechanism): (&str, &str), setting: &str, value: &str) -> Unread {
        let requires = setting == CLIENT_AUTH && value == "required";
        let restricts = requires || RESTRICTIONS.contains(&setting);
        let lower = listener.to_lowercase();
        let Some(own) = self.all.iter().find(|(name, _)| *name == lower) else {
            if self.is_of_other_nodes(&lower) {
                return None;
            }
            let names = || self.all.iter().map(|(name, _)| name.as_str());
            let near = nearest(&lower, names());
            let is_meant = |name: &str| near.map_or(requires && name != ADMIN, |it| it == name);
            let is_open =
                self.all.iter().any(|it| is_meant(&it.0) && self.lacks(it, setting, value));
            let names = names().collect::<Vec<_>>().join(", ");
            let problem = format!(
                "this node has no such listener: name one of {names}, or remove the setting"
            );
            return Some((problem, restricts && is_open));
        };
        let is_mechanism = |it: &&str| mechanism == format!("{}.", it.to_lowercase());
        let fits_mechanism = mechanism.is_empty()
            || !setting.starts_with("ssl.")
                && setting != "sasl.enabled.mechanisms"
                && SASL_MECHANISMS.iter().any(is_mechanism);
        let problem = if !uses(own.1, setting) {
            let protocol = own.1.name();
            let problem = format!(
                "the listener does not read it, since its protocol is {protocol}: change the \
                 protocol, or remove the setting"
            );
            return Some((problem, requires));
        } else if lower != listener {
            format!("no listener reads it: write {PREFIX}{lower}, in lower case")
        } else if !fits_mechanism {
            "no listener reads it: a mechanism is written as plain or scram-sha-256, and only \
             before the settings of that mechanism"
                .to_owned()
        } else {
            return None;
        };
        Some((problem, restricts && self.lacks(own, setting, value)))
    }

    /// Whether a listener has a use for the setting, but neither its own value nor this one.
    fn lacks(
        &self,
        (name, protocol): &(String, SecurityProtocol),
        setting: &str,
        value: &str,
    ) -> bool {
        let inherits = setting != CLIENT_AUTH || !protocol.has_sasl() && name != ADMIN;
        uses(*protocol, setting)
            && self.text(&format!("{PREFIX}{name}.{setting}")).is_none()
            && !(inherits && self.text(setting) == Some(value))
    }

    /// Whether other nodes have this listener. Nodes with different roles often share their settings.
    fn is_of_other_nodes(&self, name: &str) -> bool {
        let mentions = |setting: &str| {
            let mut words = self.text(setting).unwrap_or_default().split([',', ':']);
            words.any(|it| it.trim().eq_ignore_ascii_case(name))
        };
        // Most maps list the four protocols, whether or not a node has such listeners.
        match SecurityProtocol::from_name(&name.to_uppercase()) {
            _ if mentions("controller.listener.names") => true,
            Some(_) => self.settings.listeners.is_empty(),
            None => mentions("listener.security.protocol.map"),
        }
    }

    /// Judges an unknown name that is close to one of [`RESTRICTIONS`]. Without its trust store, for
    /// example, a listener accepts the certificates of every public authority.
    fn misspelt_limit(&self, name: &str, value: &str) -> Unread {
        let lower = name.to_lowercase();
        let listener = lower.strip_prefix(PREFIX).and_then(|it| it.split('.').next());
        let starts = lower.match_indices('.').map(|(at, _)| at + 1).filter(|_| listener.is_some());
        let (start, meant) = core::iter::once(0).chain(starts).rev().find_map(|at| {
            let meant = nearest(&lower[at..], definitions::broker_settings().map(|it| it.name))?;
            RESTRICTIONS.contains(&meant).then_some((at, meant))
        })?;
        let mut readers = self.all.iter().filter(|it| listener.is_none_or(|name| it.0 == name));
        let is_open = !value.is_empty()
            && self.text(&format!("{}{meant}", &lower[..start])).is_none()
            && readers.any(|it| self.lacks(it, meant, value));
        is_open
            .then(|| (format!("unknown setting that looks like {meant}: correct its name"), true))
    }

    /// Judges an unknown name, which is otherwise only a warning.
    fn misspelt_switch(&self, name: &str, value: &str) -> Unread {
        let lower = name.to_lowercase();
        let suffixes = lower.match_indices('.').map(|(at, _)| &lower[at + 1..]);
        let suffixes = suffixes.filter(|_| lower.starts_with("listener"));
        let meant = core::iter::once(lower.as_str()).chain(suffixes).find_map(|it| {
            let overlaps =
                |name: &&str| it.starts_with(name) || it.contains('.') && name.starts_with(it);
            SWITCHES.into_iter().find(overlaps).or_else(|| nearest(it, SWITCHES.into_iter()))
        })?;
        let is_open = match meant {
            CLIENT_AUTH => {
                value.eq_ignore_ascii_case("required")
                    && self.all.iter().any(|it| self.lacks(it, meant, "required"))
            }
            _ => !["", "false"].contains(&value) && self.text(meant).is_none(),
        };
        is_open
            .then(|| (format!("unknown setting that looks like {meant}: correct its name"), true))
    }
}
