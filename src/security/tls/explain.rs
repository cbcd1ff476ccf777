//! Messages for failed handshakes.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

use super::certificate::from_seconds;
use super::limits::{CRITICAL_EXTENSION, FOREIGN_NAME};

/// The kinds of client certificate that log in at Kafka and not here.
pub const ONLY_JAVA_ACCEPTS: &str = "X.509 version 1, CA:TRUE, a SHA-1 signature, a DSA key or an RSA \
    key below 2048 bits, critical certificatePolicies, or an issuer whose extendedKeyUsage lacks \
    clientAuth";
pub(super) const REISSUE_AS_VERSION_3: &str = "sign it again with an extension, as in `openssl \
    x509 -req -in REQUEST -CA ca.pem -CAkey ca.key -extfile <(echo subjectAltName=DNS:HOST)`";
const OLD_ALGORITHM: &str = "is signed by an unsupported algorithm such as SHA-1 or DSA: sign it \
    again with `openssl x509 -req -sha256` and an RSA or ECDSA authority";
const NO_VERSION: &str = "have no TLS version in common: compare ssl.enabled.protocols; only TLS \
    1.2 and 1.3 are supported";
const NO_SUITE: &str = "have no cipher suite, key exchange or signature scheme in common: compare \
    ssl.cipher.suites and ssl.enabled.protocols; TLS 1.2 needs ECDHE with AES-GCM or ChaCha20";

/// Describes a failed handshake with its cause and remedy. `is_server` names the side that reports.
pub fn explain(error: &Error, is_server: bool) -> String {
    let (own, peer) = if is_server { ("server", "client") } else { ("client", "server") };
    match error {
        Error::InvalidCertificate(error) => {
            format!("the {peer}'s certificate {}", certificate_problem(error, is_server))
        }
        Error::NoCertificatesPresented if is_server => {
            "the client sent no certificate, but ssl.client.auth is required: give the client a \
             key store (ssl.keystore.location) with a certificate from an authority in this \
             listener's trust store"
                .to_owned()
        }
        Error::AlertReceived(alert) => alert_problem(*alert, own, peer),
        Error::PeerIncompatible(
            PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => format!("client and server {NO_VERSION}"),
        Error::PeerIncompatible(cause) => format!("client and server {NO_SUITE} ({cause:?})"),
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => {
            let remedy = if is_server { "SSL or SASL_SSL" } else { "PLAINTEXT or SASL_PLAINTEXT" };
            format!(
                "the {peer} does not speak TLS: check the port, or set the client's \
                 security.protocol to {remedy}"
            )
        }
        other => format!("TLS with the {peer} failed: {other}"),
    }
}

fn certificate_problem(error: &CertificateError, is_server: bool) -> String {
    let date = |time: &UnixTime| from_seconds(time.as_secs()).to_rfc3339();
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}: renew it, or the expired issuer in its chain", date(not_after))
        }
        CertificateError::Expired => "has expired: renew it".to_owned(),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}: check the clocks of both sides", date(not_before))
        }
        CertificateError::UnknownIssuer => {
            "is not trusted, because its issuer is unknown: add the authority's certificate (with \
             CA:TRUE and keyCertSign) to the trust store (ssl.truststore.location), as in `keytool \
             -importcert -file ca.pem -keystore STORE`, and check that the chain is sent in full"
                .to_owned()
        }
        CertificateError::BadSignature => {
            "is not trusted, because its signature does not match: the trust store \
             (ssl.truststore.location) has another authority of the same name; compare `openssl \
             x509 -in ca.pem -noout -fingerprint` on both sides. An RSA key below 2048 bits fails \
             in the same way"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "is not valid for the host name {}, only for {presented:?}: connect by one of these \
             names, issue a certificate with this subjectAltName, or leave \
             ssl.endpoint.identification.algorithm empty to skip the check",
            expected.to_str()
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            let usage = if is_server { "clientAuth" } else { "serverAuth" };
            format!(
                "lacks the usage {usage}, or an issuer in its chain does: issue it with \
                 extendedKeyUsage=serverAuth,clientAuth"
            )
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            OLD_ALGORITHM.to_owned()
        }
        CertificateError::Other(cause) => {
            cause.0.downcast_ref().map_or_else(|| cause.0.to_string(), chain_problem)
        }
        other => format!("is invalid ({other}): see `openssl x509 -in FILE -noout -text`"),
    }
}

fn chain_problem(error: &webpki::Error) -> String {
    use webpki::Error as Cause;
    match error {
        Cause::UnsupportedCertVersion => {
            format!("has X.509 version 1, which is not accepted: {REISSUE_AS_VERSION_3}")
        }
        Cause::CaUsedAsEndEntity => "has CA:TRUE, like an authority: issue it with \
             basicConstraints=CA:FALSE, or add this very certificate to the trust store"
            .to_owned(),
        Cause::EndEntityUsedAsCa => "is signed by a certificate without CA:TRUE: issue that one \
             with basicConstraints=CA:TRUE"
            .to_owned(),
        Cause::UnsupportedSignatureAlgorithmContext(_)
        | Cause::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => OLD_ALGORITHM.to_owned(),
        Cause::UnsupportedCriticalExtension => CRITICAL_EXTENSION.to_owned(),
        Cause::NameConstraintViolation => FOREIGN_NAME.to_owned(),
        other => format!("is invalid ({other:?}): see `openssl x509 -in FILE -noout -text`"),
    }
}

fn alert_problem(alert: AlertDescription, own: &str, peer: &str) -> String {
    let rejected = format!("the {peer} rejected this {own}'s certificate");
    let problem = match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => format!(
            "{rejected}, because it does not trust the issuer: add the authority to the {peer}'s \
             trust store (ssl.truststore.location)"
        ),
        AlertDescription::CertificateExpired => {
            format!("{rejected} as expired or not valid yet: renew it (ssl.keystore.location)")
        }
        AlertDescription::CertificateRequired => {
            "the server requires a client certificate: set ssl.keystore.location".to_owned()
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => format!(
            "{rejected}: it may be missing, expired, of X.509 version 1, for another host name or \
             usage, or from an authority that is not in the {peer}'s trust store; the {peer}'s log \
             has the cause, and `millstream secure inspect STORE` shows the certificate"
        ),
        AlertDescription::ProtocolVersion => format!("client and server {NO_VERSION}"),
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => format!(
            "the {peer} ended the handshake: it misses or rejects this {own}'s certificate, or the \
             two {NO_SUITE}"
        ),
        _ => format!("the {peer} ended the TLS connection: see its log"),
    };
    format!("{problem} (TLS alert {alert:?})")
}
