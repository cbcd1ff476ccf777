//! PEM text. Line breaks have no meaning here, because a properties file removes them or turns them
//! into spaces. Text between the blocks is ignored.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Passwords, StoreContents, StoredCertificate, StoredKey, pkcs12};
use crate::SecurityError;

const TO_PKCS8: &str = "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in KEY -out NEW`";

/// Each block's label and body. The body is `None` if the block has no end.
fn blocks(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    text.split("-----BEGIN ").skip(1).map(|block| {
        let (label, rest) = block.split_once("-----").unwrap_or_default();
        (label.trim(), rest.split_once("-----END").map(|(body, _)| body))
    })
}

fn decode(body: Option<&str>) -> Option<Vec<u8>> {
    // An environment variable often has the two characters `\n` for a line break.
    let mut text = body?.replace("\\n", "").replace("\\r", "");
    text.retain(|character| !character.is_whitespace() && character != '\\');
    STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

pub(super) fn parse(
    text: &str,
    passwords: &Passwords<'_>,
    wants_keys: bool,
) -> Result<StoreContents, SecurityError> {
    if blocks(text).next().is_none() {
        return Err(SecurityError(
            "this is not PEM, PKCS12 or JKS: PEM has a line that starts with -----BEGIN".to_owned(),
        ));
    }
    let mut contents = StoreContents::default();
    for (index, (label, body)) in blocks(text).enumerate() {
        let cut_off = || {
            SecurityError(format!(
                "PEM block {} is cut off or damaged; in a properties file, each line of a \
                     value but the last must end with \\",
                index + 1
            ))
        };
        let der = || decode(body).ok_or_else(cut_off);
        let key = match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                contents.certificates.push(StoredCertificate::parse(&der()?)?);
                continue;
            }
            // The text ends within the BEGIN line.
            "" => return Err(cut_off()),
            _ if !wants_keys || !label.ends_with("PRIVATE KEY") => continue,
            _ if body.is_some_and(|body| body.contains("Proc-Type:")) => {
                let problem = "the private key has OpenSSL's traditional encryption";
                return Err(SecurityError(format!(
                    "{problem}, which is not supported: {TO_PKCS8}"
                )));
            }
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(der()?.into()),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der()?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der()?.into()),
            "ENCRYPTED PRIVATE KEY" => decrypt(&der()?, passwords)?,
            _ => {
                let problem = "the private key is not an RSA, ECDSA or Ed25519 key in PKCS#8, \
                               PKCS#1 or SEC1: create one with `openssl genpkey -algorithm RSA`";
                return Err(SecurityError(problem.to_owned()));
            }
        };
        contents.keys.push(StoredKey { key, chain: Vec::new() });
    }
    contents.trusted.clone_from(&contents.certificates);
    Ok(contents)
}

fn decrypt(der: &[u8], passwords: &Passwords<'_>) -> Result<PrivateKeyDer<'static>, SecurityError> {
    pkcs12::decrypt_key(der, passwords.of_keys()).map_err(|error| {
        if pkcs12::is_unsupported(&error) {
            SecurityError(format!("the private key's cipher is not supported: {TO_PKCS8}"))
        } else {
            passwords.key_refused()
        }
    })
}

/// The certificates of a bundle. One damaged entry does not make the others unusable.
pub(super) fn readable_certificates(text: &str) -> Vec<CertificateDer<'static>> {
    let certificates = blocks(text).filter(|(label, _)| *label == "CERTIFICATE");
    certificates.filter_map(|(_, body)| decode(body)).map(CertificateDer::from).collect()
}
