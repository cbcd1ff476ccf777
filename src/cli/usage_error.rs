//! Keeps secrets out of clap's errors, which quote the argument at fault.

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::config::{Definition, broker_setting, embedded_secret, shown_argument};

/// Whether the arguments after this one may be a secret that a blank has split off.
fn names_secret(argument: &str) -> bool {
    let name = argument.split(['=', ':']).next().unwrap_or_default();
    ["password", "secret", "token", "user.info"].iter().any(|word| name.ends_with(word))
        || broker_setting(name).is_some_and(Definition::is_sensitive)
}

pub(super) fn redacted(mut error: Error) -> Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        _ => ContextKind::InvalidValue,
    };
    let (quoted, option) = (text(kind), text(ContextKind::InvalidArg));
    let arguments = Vec::from_iter(std::env::args_os().map(|it| it.to_string_lossy().into_owned()));
    let follows_secret = !quoted.starts_with("--")
        && arguments.windows(2).any(|it| names_secret(&it[0]) && it[1].starts_with(&quoted));
    let is_malformed =
        option.contains("NAME=VALUE") && quoted.find('=').is_none_or(|position| position == 0);
    let is_secret = follows_secret || is_malformed || embedded_secret(&quoted).is_some();
    if is_secret && !quoted.is_empty() {
        let shown = shown_argument(if follows_secret { "" } else { &quoted });
        error.insert(kind, ContextValue::String(shown));
        // The tips repeat the argument.
        error.insert(ContextKind::Suggested, ContextValue::None);
    }
    error
}
