//! Which certificates, versions and suites are accepted, and the messages of both sides.

use std::time::{Duration, SystemTime};

use millstream::security::rustls::{CipherSuite, HandshakeKind, ProtocolVersion};
use millstream::security::tls::authority::{Authority, Validity};
use millstream::security::tls::{TlsClient, TlsServer};

use super::{client, has, options, principal, server, shake};

const TRUST: &str = "truststore.location=ca.pem";
const GOOD: &str = "keystore.location=bag-attributes.pem truststore.location=ca.pem";

#[test]
fn client_certificates_are_required_requested_or_ignored() {
    let [required, requested, none] =
        ["required", "requested", "none"].map(|it| server(&format!("{GOOD} client.auth={it}")));
    for version in ["TLSv1.2", "TLSv1.3"] {
        let client = |words: &str| client(&format!("{words} enabled.protocols={version}"));
        assert_eq!(principal(&required, &client(GOOD)), "User:CN=broker,O=Example");
        assert_eq!(principal(&requested, &client(GOOD)), "User:CN=broker,O=Example");
        assert_eq!(principal(&requested, &client(TRUST)), "User:ANONYMOUS");
        assert_eq!(principal(&none, &client(GOOD)), "User:ANONYMOUS");
        let [of_client, of_server] = shake(&required, &client(TRUST), "localhost").unwrap_err();
        has(&of_client, "requires a client certificate");
        has(&of_server, "the client sent no certificate");
    }
}

#[test]
fn a_resumed_session_keeps_its_principal_until_the_stores_are_loaded_again() {
    let settings = format!("{GOOD} client.auth=required");
    for version in ["TLSv1.2", "TLSv1.3"] {
        let (first, client) =
            (server(&settings), client(&format!("{GOOD} enabled.protocols={version}")));
        shake(&first, &client, "localhost").unwrap();
        let resumed = shake(&first, &client, "localhost").unwrap();
        assert_eq!(resumed.handshake_kind(), Some(HandshakeKind::Resumed));
        let principal = first.principal(resumed.peer_certificates()).unwrap();
        assert_eq!(principal.name(), "CN=broker,O=Example");
        let renewed = shake(&server(&settings), &client, "localhost").unwrap();
        assert_eq!(renewed.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[test]
fn a_self_signed_certificate_in_the_trust_store_is_accepted_on_both_sides() {
    for store in ["self-signed.pem", "self-signed.jks"] {
        let words = format!(
            "keystore.location={store} truststore.location={store} keystore.password=store-secret \
             client.auth=required"
        );
        assert_eq!(principal(&server(&words), &client(&words)), "User:CN=localhost");
        has(&shake(&server(&words), &client(&words), "other").unwrap_err()[0], "host name other");
    }
}

#[test]
fn the_owner_of_a_trusted_leaf_cannot_issue_certificates() {
    let server =
        server(&format!("{GOOD} truststore.location=common-name.pem client.auth=required"));
    let [owner, issued] = ["common-name.pem", "signed-by-leaf.pem"]
        .map(|store| client(&format!("{TRUST} keystore.location={store}")));
    assert_eq!(principal(&server, &owner), "User:CN=localhost");
    has(&shake(&server, &issued, "localhost").unwrap_err()[1], "issuer is unknown");
}

#[test]
fn host_names_are_checked_unless_the_algorithm_is_empty() {
    let by_common_name = server("keystore.location=common-name.pem");
    let (strict, lax) =
        (client(TRUST), client(&format!("{TRUST} endpoint.identification.algorithm=")));
    assert!(shake(&by_common_name, &strict, "LocalHost").is_ok());
    has(&shake(&by_common_name, &strict, "127.0.0.1").unwrap_err()[0], "CN=localhost");
    // The common name does not count beside DNS names.
    has(&shake(&server(GOOD), &strict, "broker").unwrap_err()[0], "only for [\"localhost\"");
    assert!(shake(&server(GOOD), &lax, "[::1]").is_ok());
    let unknown = server("keystore.location=self-signed.pem");
    has(&shake(&unknown, &lax, "localhost").unwrap_err()[0], "issuer is unknown");
    has(&shake(&server(GOOD), &client(""), "localhost").unwrap_err()[0], "issuer is unknown");
}

#[test]
fn both_sides_explain_a_refused_client_certificate() {
    let required = server(&format!("{GOOD} client.auth=required"));
    for (store, for_client, for_server) in [
        ("version1.pem", "version 1", "openssl x509 -req"),
        ("self-signed.pem", "does not trust the issuer", "keytool -importcert"),
        ("signed-authority.pem", "rejected this client's certificate", "CA:FALSE"),
        ("server-only.pem", "usage", "extendedKeyUsage=serverAuth,clientAuth"),
    ] {
        let client = client(&format!("{TRUST} keystore.location={store}"));
        let [of_client, of_server] = shake(&required, &client, "localhost").unwrap_err();
        has(&of_client, for_client);
        has(&of_server, for_server);
    }
    let old = server("keystore.location=version1.pem");
    has(&old.warnings[0], "X.509 version 1");
    has(&shake(&old, &client(TRUST), "localhost").unwrap_err()[0], "X.509 version 1");
}

#[test]
fn an_expired_certificate_is_refused_even_if_it_is_in_the_trust_store() {
    let authority = Authority::create("Test", Validity::days(1)).unwrap();
    let until = SystemTime::UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    let validity = Validity { from: until - Duration::from_secs(60), until };
    let issued = authority.issue("old", &["localhost"], validity).unwrap();
    let mut settings = options("");
    settings.set("ssl.keystore.key", &issued.key);
    settings.set("ssl.keystore.certificate.chain", &issued.certificate);
    let server = TlsServer::load(&settings).unwrap();
    has(&server.warnings[0], "\"CN=old\" expired on 2020-09-13");
    assert_eq!(server.expires.get(), 1_600_000_000_000);
    for trusted in [authority.certificate(), &issued.certificate] {
        settings.set("ssl.truststore.certificates", trusted);
        let client = TlsClient::load(&settings).unwrap();
        let [of_client, of_server] = shake(&server, &client, "localhost").unwrap_err();
        has(&of_client, "expired on 2020-09-13");
        has(&of_server, "as expired");
    }
}

#[test]
fn versions_and_suites_have_javas_names() {
    let suites = "TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    let old = server(&format!("{GOOD} cipher.suites={suites}"));
    has(&old.warnings[0], "ignored: TLS_RSA_WITH_AES_128_CBC_SHA");
    let suite =
        |server| shake(server, &client(TRUST), "localhost").unwrap().negotiated_cipher_suite();
    assert_eq!(suite(&old).unwrap().suite(), CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384);
    let new = server(&format!("{GOOD} cipher.suites=TLS_CHACHA20_POLY1305_SHA256"));
    assert_eq!(suite(&new).unwrap().suite(), CipherSuite::TLS13_CHACHA20_POLY1305_SHA256);

    let listed = server(&format!("{GOOD} enabled.protocols=TLSv1.2,TLSv1.1,TLSv1"));
    let accepted = shake(&listed, &client(TRUST), "localhost").unwrap();
    assert_eq!(accepted.protocol_version(), Some(ProtocolVersion::TLSv1_2));
    let newer = client(&format!("{TRUST} enabled.protocols=TLSv1.3"));
    for message in shake(&listed, &newer, "localhost").unwrap_err() {
        has(&message, "ssl.enabled.protocols");
    }
    for bad in ["enabled.protocols=TLSv1.1", "enabled.protocols=TLS9", "cipher.suites=NONE"] {
        let message = TlsServer::load(&options(&format!("{GOOD} {bad}"))).unwrap_err().0;
        has(&message, &format!("listener.name.x.ssl.{}: ", bad.split_once('=').unwrap().0));
    }
}
