//! Decides which input a message may quote. A typing mistake can put a secret into the name or the
//! value of another setting.

use super::{definitions, typing};

/// Replaces a name that may be a part of a secret.
const WITHHELD: &str = "(text withheld)";
/// The ends of the names of secret settings, including those of plug-ins and clients.
const SECRET_WORDS: [&str; 6] = ["password", "passphrase", "secret", "token", "key", "jaas.config"];

fn is_of_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

/// Whether `name` has the form of a setting's name. The lines of a broken PEM key, a password on a
/// line of its own, and a name that runs into its value do not.
pub(super) fn is_name(name: &str, value: &str) -> bool {
    let plain = typing::plain_name(name);
    if definitions::broker_setting(&plain).is_some() {
        return true;
    }
    if !plain.chars().all(is_of_name) {
        return false;
    }
    if !value.trim().trim_matches('=').is_empty() {
        return plain.contains(['.', '_'])
            || definitions::undeclared_effect(name).is_some()
            || definitions::nearest_broker_setting(name).is_some();
    }
    let runs_on = SECRET_WORDS.iter().any(|word| name.contains(word) && !name.ends_with(word));
    let is_plain = name.chars().all(|it| it.is_ascii_lowercase() || it == '.');
    is_plain && name.matches('.').count() > 1 && !runs_on
}

/// The name of a property, for a message.
pub(super) fn shown_name<'a>(name: &'a str, value: &str) -> &'a str {
    if is_name(name, value) { name } else { WITHHELD }
}

/// The part of a malformed `NAME=VALUE` argument that a message may quote.
pub fn shown_argument(text: &str) -> String {
    match text.split_once(|it| !is_of_name(it)) {
        Some((name, rest)) if name.contains('.') && is_name(name, rest) => format!("{name}..."),
        _ => shown_name(text, "").to_owned(),
    }
}

/// Finds a secret in the value of a setting that is not secret itself: PEM text, the login or the
/// query of a URL, or the text after `password=` and the like.
pub fn embedded_secret(value: &str) -> Option<&str> {
    let pem = || value.split_once("-----BEGIN").map(|(_, rest)| rest);
    let login = || Some(value.split_once("://")?.1.rsplit_once('@')?.0);
    let lower = value.to_ascii_lowercase();
    let query = || lower.trim().starts_with("http").then_some(value.split_once('?')?.1);
    let assigned = |word: &&str| {
        let mut rests = lower.match_indices(word).map(|(at, _)| &value[at + word.len()..]);
        rests.find_map(|rest| rest.trim_start().strip_prefix('='))
    };
    pem().or_else(login).or_else(query).or_else(|| SECRET_WORDS.iter().find_map(assigned))
}

/// The value that DescribeConfigs may show. A URL keeps its host and path.
pub(super) fn described_value(value: String) -> Option<String> {
    if embedded_secret(&value).is_none() {
        return Some(value);
    }
    let (address, query) = match value.split_once('?') {
        // The question mark may be part of a password.
        Some((_, query)) if query.contains('@') => return None,
        Some((address, _)) => (address, "?withheld"),
        None => (value.as_str(), ""),
    };
    let (scheme, rest) = address.split_once("://").filter(|it| matches!(it.0, "http" | "https"))?;
    let (login, place) = rest.rsplit_once('@').map_or(("", rest), |it| ("withheld@", it.1));
    embedded_secret(rest).is_none().then(|| format!("{scheme}://{login}{place}{query}"))
}

/// Whether `value` contains the line of the setting `name`, as it does after a backslash too many.
pub(super) fn contains_line(value: &str, name: &str) -> bool {
    // The path in a config provider's variable ends with a colon too.
    let separators: &[char] = if value.contains("${") { &['='] } else { &['=', ':', ' ', '\t'] };
    value.trim_end().split(name).skip(1).any(|rest| rest.starts_with(separators))
}
