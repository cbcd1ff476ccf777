//! Targets for the parsers of TLS and SASL. Each returns whether the input was accepted.

use millstream::security::sasl::jaas;
use millstream::security::sasl::scram::messages::{
    ClientFinal, ClientFirst, ServerFinal, ServerFirst,
};
use millstream::security::tls::MappingRules;
use millstream::security::tls::store::{self, Passwords, StorePassword};

/// Without a store password no checksum is verified, so that damage reaches the keys.
pub fn key_stores(data: &[u8]) -> bool {
    let key = StorePassword { text: Some("store-secret"), setting: "ssl.key.password" };
    store::parse(data, &Passwords { key, ..Passwords::default() }, true).is_ok()
}

/// The first line is a subject, and the rest are the rules.
pub fn mapping_rules(data: &[u8]) -> bool {
    let text = String::from_utf8_lossy(data);
    let (subject, rules) = text.split_once('\n').unwrap_or(("", &text));
    MappingRules::parse(rules).is_ok_and(|rules| rules.apply(subject).is_some())
}

pub fn jaas(data: &[u8]) -> bool {
    let text = String::from_utf8_lossy(data);
    jaas::parse_setting(&text).is_ok() | jaas::parse_file(&text).is_ok()
}

pub fn scram(data: &[u8]) -> bool {
    ClientFirst::parse(data).is_some()
        | ServerFirst::parse(data).is_some()
        | ClientFinal::parse(data).is_some()
        | ServerFinal::parse(data).is_some()
}
