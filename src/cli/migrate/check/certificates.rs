//! Warns of client certificates that only Kafka accepts. No check can see the clients' key stores.

use crate::migration::{Obstacle, ObstacleKind};
use crate::security::tls::ONLY_JAVA_ACCEPTS;

/// Adds the warning once, if this setting asks clients for certificates.
pub(super) fn warn(warnings: &mut Vec<Obstacle>, name: &str, value: &str) {
    if !name.ends_with("ssl.client.auth") || value.trim().eq_ignore_ascii_case("none") {
        return;
    }
    let warning = Obstacle::new(
        ObstacleKind::Setting,
        format!("unlike Kafka, Millstream refuses client certificates with {ONLY_JAVA_ACCEPTS}"),
        "look at each with `openssl x509 -in FILE -noout -text`, and issue such certificates again \
         (docs/authentication.md)",
    );
    if !warnings.contains(&warning) {
        warnings.push(warning);
    }
}
