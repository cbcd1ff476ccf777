//! Handshakes with the chains of tests/security/certificates, against Java's verdicts on them.

use std::sync::Arc;

use millstream::config::SecurityOptions;
use millstream::security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use millstream::security::tls::{TlsClient, TlsServer};

use super::{client, has, options, shake};

const CHAINS: &str = include_str!("../../../security/certificates/chains.txt");
pub(super) const KEY: &str = include_str!("../../../security/certificates/key.pem");
const VERDICTS: &str = include_str!("../../../security/certificates/java.tsv");
const VERSIONS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];

/// The chains that only Java accepts, each with the remedy in our message.
const STRICTER: [(&str, &str); 5] = [
    ("critical-policy", "without `critical`"),
    ("sha1", "-sha256"),
    ("version-1", "sign it again with an extension"),
    ("issued-authority", "CA:FALSE"),
    ("trusted-expired", "renew it"),
];
const STRICTER_FOR_CLIENTS: [(&str, &str); 1] = [("issuer-only-server", "an issuer in its chain")];
const STRICTER_FOR_SERVERS: [(&str, &str); 2] = [
    ("trusted-version-1", "sign it again with an extension"),
    ("trusted-critical-policy", "without `critical`"),
];

pub(super) fn chain(name: &str) -> &'static str {
    CHAINS.split("# ").find_map(|it| it.strip_prefix(name)?.strip_prefix('\n')).unwrap()
}

pub(super) fn trusted(chain: &str) -> &str {
    &chain[chain.rfind("-----BEGIN").unwrap()..]
}

fn settings(own_chain: &str, trusted: &str, version: &str) -> SecurityOptions {
    let mut settings = options("client.auth=required endpoint.identification.algorithm=");
    settings.set("ssl.enabled.protocols", version);
    settings.set("ssl.keystore.key", KEY);
    settings.set("ssl.keystore.certificate.chain", own_chain);
    settings.set("ssl.truststore.certificates", trusted);
    settings
}

pub(super) fn sides(of_client: &str, of_server: &str, version: &str) -> (TlsClient, TlsServer) {
    let (of_client, of_server) = (chain(of_client), chain(of_server));
    (
        TlsClient::load(&settings(of_client, trusted(of_server), version)).unwrap(),
        TlsServer::load(&settings(of_server, trusted(of_client), version)).unwrap(),
    )
}

/// `judge` returns the text of Java's `column`, or the message of a refusal.
fn compare(
    column: usize,
    stricter: &[(&str, &str)],
    judge: fn(&str, &str) -> Result<String, String>,
) {
    let mut differences = Vec::new();
    for row in VERDICTS.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>()) {
        let (name, java) = (row[0], row[column]);
        let remedy = STRICTER.iter().chain(stricter).find(|it| it.0 == name);
        for version in VERSIONS {
            let ours = judge(name, version);
            let is_right = match (&ours, remedy) {
                (Ok(verdict), _) => verdict == java && remedy.is_none(),
                (Err(message), Some((_, remedy))) => java != "refused" && message.contains(remedy),
                (Err(message), None) => java == "refused" && message.contains("'s certificate"),
            };
            differences.extend((!is_right).then(|| format!("{name}, {version}: {java}, {ours:?}")));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn a_client_gets_javas_verdict_and_principal() {
    compare(1, &STRICTER_FOR_CLIENTS, |name, version| {
        let (client, server) = sides(name, "plain", version);
        let accepted = shake(&server, &client, "app").map_err(|[_, of_server]| of_server)?;
        Ok(server.principal(accepted.peer_certificates()).unwrap().as_str().to_owned())
    });
}

#[test]
fn a_server_gets_javas_verdict() {
    compare(2, &STRICTER_FOR_SERVERS, |name, version| {
        let (client, server) = sides("plain", name, version);
        shake(&server, &client, "app").map_err(|[of_client, _]| of_client)?;
        Ok("accepted".to_owned())
    });
}

#[test]
fn a_client_certificate_in_the_trust_store_needs_only_its_key() {
    let key_of = |it: &TlsClient| it.config.client_auth_cert_resolver.resolve(&[], &[]).unwrap();
    let other = key_of(&client("keystore.location=common-name.pem truststore.location=ca.pem"));
    for name in ["version-1", "sha1", "issued-authority", "critical-policy", "issuer-only-server"] {
        for version in VERSIONS {
            let server = TlsServer::load(&settings(chain("plain"), chain(name), version)).unwrap();
            let (mut client, _) = sides(name, "plain", version);
            shake(&server, &sides(name, "plain", version).0, "app").unwrap();
            let wrong = CertifiedKey::new(key_of(&client).cert.clone(), other.key.clone());
            Arc::make_mut(&mut client.config).client_auth_cert_resolver =
                Arc::new(SingleCertAndKey::from(wrong));
            has(&shake(&server, &client, "app").unwrap_err()[1], "signature does not match");
        }
    }
}

#[test]
fn a_node_warns_of_missing_key_usages_in_its_stores() {
    let warnings = sides("root-may-not-sign", "only-encipherment", "TLSv1.3").1.warnings.concat();
    has(&warnings, "keyUsage=keyCertSign");
    has(&warnings, "keyUsage=digitalSignature");
}
