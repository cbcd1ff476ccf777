//! OAUTHBEARER (RFC 7628) with JSON Web Tokens.

mod assertion;
pub(super) mod client;
mod endpoint;
pub mod jwt;
mod keys;
pub(super) mod server;
mod source;

use core::str::FromStr;
use core::time::Duration;

use super::jaas::{JaasContext, LoginModule};
use crate::SecurityError;
use crate::config::SecurityOptions;

const MODULE: &str = "OAuthBearerLoginModule";
/// Separates the fields of a client's message. Alone, it acknowledges an error.
const SEPARATOR: char = '\x01';

fn refuse(options: &SecurityOptions, setting: &str, problem: &str) -> SecurityError {
    SecurityError(format!("{}: {problem}", options.written(setting)))
}

fn number<T: FromStr>(options: &SecurityOptions, name: &str) -> Result<Option<T>, SecurityError> {
    let number = options.get(name).map(str::parse).transpose();
    number.map_err(|_| refuse(options, name, "expected a number that is not negative"))
}

fn millis(options: &SecurityOptions, name: &str) -> Result<Option<Duration>, SecurityError> {
    Ok(number(options, name)?.map(Duration::from_millis))
}

fn is_true(options: &SecurityOptions, name: &str) -> bool {
    options.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The mechanism's login module; an empty one if there is none.
fn module(jaas: &JaasContext) -> LoginModule {
    jaas.module(MODULE).cloned().unwrap_or_default()
}
