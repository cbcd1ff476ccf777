//! Resolves the variables of config providers in altered settings.
//!
//! A client writes these variables, so their values must never leave the node. A variable can stand
//! for a whole secret setting, or for a password in a JAAS entry.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;

use millstream_security::SecurityError;
use millstream_security::sasl::jaas::parse_setting;
use millstream_security::tls::store::read_file;

use crate::config::{BrokerSettings, SecurityOptions, Surroundings, Unalterable, broker_setting};

const MISPLACED: &str = "an alteration can use the variable of a config provider only as the whole \
    value, or as the password of a user_NAME option";

/// The environment, and regular files of a bounded size.
pub(super) struct BoundedProcess;

impl Surroundings for BoundedProcess {
    fn variable(&self, name: &str) -> Result<String, String> {
        std::env::var(name).map_err(|_| "the environment variable is not set".to_owned())
    }

    fn file(&self, path: &Path) -> Result<Vec<u8>, String> {
        if !path.is_file() {
            return Err("there is no such file".to_owned());
        }
        read_file(path).map_err(|error| error.0)
    }
}

/// The altered settings among `options` that have variables, with their texts.
pub(super) fn unresolved<'a>(
    settings: &'a BrokerSettings,
    options: &'a [SecurityOptions],
) -> BTreeSet<(&'a str, &'a str)> {
    let (mut all, names) = (BTreeSet::new(), options.iter().flat_map(SecurityOptions::origins));
    all.extend(names.filter_map(|name| Some((name, settings.altered_variable(name)?))));
    all
}

/// Returns `settings` with the values of the variables that `options` contain.
pub(super) fn resolve<'a>(
    settings: &'a BrokerSettings,
    options: &[SecurityOptions],
) -> Result<Cow<'a, BrokerSettings>, SecurityError> {
    let mut resolved = Cow::Borrowed(settings);
    for (name, written) in unresolved(settings, options) {
        if !broker_setting(name).is_some_and(|it| it.is_sensitive()) {
            return Err(SecurityError(Unalterable::Variable(name.to_owned()).to_string()));
        }
        let refuse = |problem: &str| SecurityError(format!("{name}: {problem}"));
        let text = resolved.to_mut().provide(name, &BoundedProcess).map_err(|it| refuse(&it))?;
        let is_whole = written.starts_with("${") && written.find('}') == Some(written.len() - 1);
        let is_jaas = name.ends_with("sasl.jaas.config");
        if !(is_whole || is_jaas && differs_in_passwords_only(settings, written, &text)) {
            return Err(refuse(MISPLACED));
        }
    }
    Ok(resolved)
}

/// Compares a JAAS entry before and after the substitution. The node sends its own password to
/// other hosts, so that option takes only a variable that the operator has put in the same place.
fn differs_in_passwords_only(settings: &BrokerSettings, written: &str, resolved: &str) -> bool {
    let (Ok(written), Ok(resolved)) = (parse_setting(written), parse_setting(resolved)) else {
        return false;
    };
    let may_differ = |name: &str, variable: &str| {
        let is_own = name.ends_with("password") || name == "clientSecret";
        name.starts_with("user_") || is_own && settings.has_jaas_variable(name, variable)
    };
    let mut pairs = written.options.iter().zip(resolved.options.values());
    written.class == resolved.class
        && written.options.keys().eq(resolved.options.keys())
        && pairs.all(|((name, before), after)| before == after || may_differ(name, before))
}
