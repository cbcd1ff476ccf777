//! Validates the new settings of a mirror. No message quotes a value, which may be a secret.

use super::pattern::MirrorPattern;
use super::source::lost_secret_advice;
use super::{MirrorSource, MirrorState, StoredMirror};
use crate::config::secrecy::{embedded_secret, shown_name};
use crate::config::{SecurityOptions, SecurityProtocol, Value, definitions, parse_address};

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const TRUSTED: &str = "ssl.truststore.certificates";
/// The settings that choose the credentials' destination, and their protection in transit.
const ROUTE_KEYS: [&str; 9] = [
    StoredMirror::BOOTSTRAP,
    TOKEN_URL,
    TRUSTED,
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "ssl.endpoint.identification.algorithm",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
];
/// The longest string in Kafka's requests and metadata records.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;
const SERVERS_MAX: usize = 100;
const HOST_BYTES_MAX: usize = 253;

/// Checks the value of `mirror.NAME.KEY` by itself.
///
/// # Errors
/// The key is unknown, or the value is invalid. The message begins with the key.
pub fn check_mirror_value(key: &str, value: &str) -> Result<(), String> {
    let Some(definition) = definitions::mirror_key(key) else {
        return Err(format!(
            "{:.100}: a mirror has no such setting, and reads no file of a node: see \"Mirror \
             settings\" in docs/configuration.md",
            shown_name(key, value)
        ));
    };
    let refuse = |problem: &str| format!("{key}: {problem}");
    if value.len() > VALUE_BYTES_MAX {
        let advice = if key == TRUSTED {
            ": give only the source's authority, not a whole bundle"
        } else {
            ""
        };
        return Err(format!(
            "{key}: the value has {} bytes, and a setting holds at most {VALUE_BYTES_MAX}{advice}",
            value.len()
        ));
    }
    if !definition.is_sensitive() && embedded_secret(value).is_some() {
        return Err(refuse(
            "this setting is not secret, so it must not contain a password, a key, or the login or \
             query of a URL",
        ));
    }
    Value::parse(definition, value).map_err(|it| refuse(&it))?;
    match key {
        StoredMirror::BOOTSTRAP if !is_server_list(value) => Err(refuse(&format!(
            "expected up to {SERVERS_MAX} of HOST:PORT, with commas between them"
        ))),
        "topics" | "groups" => MirrorPattern::check(value.trim()).map_err(refuse),
        _ => Ok(()),
    }
}

fn is_server_list(text: &str) -> bool {
    let is_server = |it: &str| {
        parse_address(it.trim()).is_some_and(|it| it.port != 0 && it.host.len() <= HOST_BYTES_MAX)
    };
    text.split(',').count() <= SERVERS_MAX && text.split(',').all(is_server)
}

/// Checks that the values of a mirror fit together.
///
/// # Errors
/// The mirror could not log in, or would use the node's own files for that.
pub fn check_mirror(mirror: StoredMirror<'_>) -> Result<(), String> {
    match mirror.lost_secret() {
        Some(key) if mirror.state() == MirrorState::Copying => {
            Err(lost_secret_advice(mirror.name, key))
        }
        _ => check_login(&MirrorSource::read(mirror).options),
    }
}

/// Refuses a login that would read the node's own credentials. The connector checks the parsed
/// JAAS entry again.
pub(super) fn check_login(options: &SecurityOptions) -> Result<(), String> {
    let protocol = options.get("security.protocol").and_then(SecurityProtocol::from_name);
    // Kafka's default mechanism is GSSAPI, which would use the node's tickets.
    let is_kerberos = match options.get("sasl.mechanism").or(options.get("sasl.mechanisms")) {
        Some(name) => name.eq_ignore_ascii_case("GSSAPI"),
        None => options.get("sasl.oauthbearer.token").is_none(),
    };
    if is_kerberos && protocol.is_some_and(SecurityProtocol::has_sasl) {
        return Err(
            "sasl.mechanism: a mirror needs PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
                .to_owned(),
        );
    }
    let Some(url) = options.get(TOKEN_URL).map(str::to_ascii_lowercase) else { return Ok(()) };
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(format!("{TOKEN_URL}: expected an https: or http: URL"));
    }
    if options.get(JAAS).is_some_and(|it| it.contains("store.location")) {
        return Err(format!(
            "{JAAS}: a mirror reads no file of a node: give the stores for the token endpoint as PEM \
             text, such as {TRUSTED}"
        ));
    }
    Ok(())
}

/// A client that does not know the credentials must not be able to send them elsewhere. If the
/// request changes their route, returns the changed key and a credential that it has not set again.
pub fn unrepeated_secret<'a>(
    [before, after]: [StoredMirror<'a>; 2],
    is_set: impl Fn(&str) -> bool,
) -> Option<(&'static str, &'a str)> {
    let differs = |key: &&str| before.given(key) != after.given(key);
    // The JAAS entry has the trust store for the token endpoint. Setting it counts as a change, so
    // that the verdict cannot confirm a guess.
    let by_jaas = after.given(TOKEN_URL).is_some() && (is_set(JAAS) || differs(&JAAS));
    let changed = ROUTE_KEYS.into_iter().find(differs).or(by_jaas.then_some(JAAS))?;
    let is_credential = |key: &str| {
        key != TRUSTED && definitions::mirror_key(key).is_some_and(|it| it.is_sensitive())
    };
    let (kept, _) = after.entries().find(|(key, _)| is_credential(key) && !is_set(key))?;
    Some((changed, kept))
}
