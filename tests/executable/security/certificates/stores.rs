//! Files from keytool and openssl.

use std::fs;

use millstream::security::tls::{TlsClient, TlsServer};

use super::{client, fixture, has, options, principal, server, shake};

const STORE: &str = "keystore.password=store-secret";
const KEY: &str = "key.password=key-secret";

#[test]
fn key_stores_of_each_format_serve_their_whole_chain() {
    let trusting = client("truststore.location=ca.pem");
    for store in [
        "pkcs1-shuffled.pem".to_owned(),
        "bag-attributes.pem".to_owned(),
        "sec1.pem".to_owned(),
        format!("encrypted-aes.pem {KEY}"),
        format!("encrypted-3des.pem {KEY}"),
        format!("encrypted-pbes2-3des.pem {KEY}"),
        format!("openssl3.p12 {STORE}"),
        format!("openssl1.p12 {STORE}"),
        "empty-password.p12".to_owned(),
        format!("keytool.p12 {STORE} keystore.type=JKS"),
        format!("keytool8.p12 {STORE}"),
        format!("key-password.p12 {STORE} {KEY}"),
        format!("key-password.jks {STORE} {KEY}"),
        format!("aliases.jks {STORE}"),
    ] {
        let server = server(&format!("keystore.location={store}"));
        assert_eq!(shake(&server, &trusting, "localhost").err(), None, "{store}");
        assert_eq!(server.warnings.len(), usize::from(store.starts_with("aliases")), "{store}");
    }
}

#[test]
fn trust_stores_of_each_format_are_read() {
    let server = server("keystore.location=bag-attributes.pem");
    for store in [
        "trust.jks",
        "trust.jks truststore.password=store-secret",
        "trust.p12 truststore.password=store-secret",
        "trust-open.p12",
        "trust-openssl.p12 truststore.password=store-secret",
        "aliases.jks",
        "key-password.jks truststore.password=store-secret",
        "key-password.p12 truststore.password=store-secret",
        "encrypted-aes.pem",
    ] {
        let client = client(&format!("truststore.location={store}"));
        assert_eq!(shake(&server, &client, "127.0.0.1").err(), None, "{store}");
    }
}

#[test]
fn a_key_store_as_trust_store_does_not_trust_the_issuers_of_its_key() {
    let server = server("keystore.location=common-name.pem");
    for store in ["key-password.jks", "keytool.p12", "openssl3.p12"] {
        let client =
            client(&format!("truststore.location={store} truststore.password=store-secret"));
        has(&shake(&server, &client, "localhost").unwrap_err()[0], "issuer is unknown");
    }
}

#[test]
fn pem_in_settings_needs_no_line_breaks() {
    let read = |name| fs::read_to_string(fixture(name)).unwrap();
    for line_break in ["\n", "\r\n", " ", "", "\\n"] {
        let inline = |name| format!("\u{feff}{}", read(name).replace('\n', line_break));
        let mut both = options(&format!("client.auth=required {KEY}"));
        both.set("ssl.keystore.key", &inline("encrypted-3des.pem"));
        both.set("ssl.keystore.certificate.chain", &inline("pkcs1-shuffled.pem"));
        both.set("ssl.truststore.certificates", &inline("ca.pem"));
        let (server, client) = (TlsServer::load(&both).unwrap(), TlsClient::load(&both).unwrap());
        assert_eq!(principal(&server, &client), "User:CN=broker,O=Example");
    }
}

#[test]
fn a_bad_store_is_refused_with_its_setting_and_cause() {
    let wrong = "keystore.password=wrong-secret";
    for (store, cause) in [
        (format!("aliases.jks {wrong}"), "x.ssl.keystore.password is the wrong password"),
        (format!("keytool.p12 {wrong}"), "x.ssl.keystore.password is the wrong password"),
        ("keytool.p12".to_owned(), "needs a password: set ssl.keystore.password"),
        (format!("key-password.jks {STORE}"), "needs a password: set ssl.key.password"),
        (format!("key-password.p12 {STORE}"), "needs a password: set ssl.key.password"),
        ("encrypted-aes.pem key.password=wrong-secret".to_owned(), "key.password is the wrong"),
        ("encrypted-3des.pem".to_owned(), "needs a password: set ssl.key.password"),
        (format!("encrypted-traditional.pem {KEY}"), "openssl pkcs8 -topk8"),
        (format!("store.jceks {STORE}"), "JCEKS stores are not supported"),
        (format!("dsa.jks {STORE}"), "keytool -genkeypair -keyalg RSA"),
        (format!("trust.jks {STORE}"), "there is no private key"),
        ("odd-subject.txt".to_owned(), "this is not PEM, PKCS12 or JKS"),
        ("missing.pem".to_owned(), "No such file"),
    ] {
        let message =
            TlsServer::load(&options(&format!("keystore.location={store}"))).unwrap_err().0;
        has(&message, "listener.name.x.ssl.keystore.location (");
        has(&message, cause);
        assert!(!message.contains("-secret"), "{message}");
    }
    let mut mixed = options("");
    mixed.set("ssl.keystore.key", &fs::read_to_string(fixture("sec1.pem")).unwrap());
    has(&TlsServer::load(&mixed).unwrap_err().0, "needs ssl.keystore.certificate.chain");
    mixed.set("ssl.keystore.certificate.chain", &fs::read_to_string(fixture("ca.pem")).unwrap());
    has(&TlsServer::load(&mixed).unwrap_err().0, "does not match any certificate");
    let locked = TlsClient::load(&options("truststore.location=trust.p12")).unwrap_err();
    has(&locked.0, "set ssl.truststore.password");
}
