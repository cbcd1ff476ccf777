//! GSSAPI (RFC 4752) with Kerberos 5. As in Kafka, it only authenticates, with no security layer.

pub(super) mod client;
mod gss;
pub mod rules;
pub(super) mod server;

use std::ffi::CString;

use super::jaas::{LoginModule, java_property};
use crate::SecurityError;

const MODULE: &str = "Krb5LoginModule";
/// The bit for "no security layer", and a maximum message size of 0.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Reads an option by the name of OpenJDK's module, or of IBM's.
fn keytab(module: &LoginModule) -> Option<&str> {
    module.get("keyTab").or(module.get("useKeytab").filter(|it| it.contains('/')))
}

/// The library's name for a file.
fn store_file(path: &str) -> Result<CString, SecurityError> {
    let path = ["file:", "FILE:"].iter().find_map(|it| path.strip_prefix(it)).unwrap_or(path);
    crate::files::check(path.as_ref())
        .map_err(|error| SecurityError(format!("Kerberos cannot use {path}: {error}")))?;
    c_text(format!("FILE:{path}"))
}

fn c_text(text: String) -> Result<CString, SecurityError> {
    CString::new(text).map_err(|_| SecurityError("a Kerberos path has a NUL character".into()))
}

/// The krb5.conf that `KAFKA_OPTS` names. The library reads only `KRB5_CONFIG` or its default.
fn java_configuration() -> Option<String> {
    java_property("java.security.krb5.conf").filter(|_| std::env::var_os("KRB5_CONFIG").is_none())
}
