//! The JWT with which a client proves its identity to the provider (RFC 7523, KIP-1139).

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::jwt::signed_part;
use super::{is_true, number, refuse};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::now;
use crate::sasl::scram::random_text;

const FILE: &str = "sasl.oauthbearer.assertion.file";
const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const PASSPHRASE: &str = "sasl.oauthbearer.assertion.private.key.passphrase";
const TEMPLATE: &str = "sasl.oauthbearer.assertion.template.file";

pub(super) fn is_configured(options: &SecurityOptions) -> bool {
    options.get(FILE).or(options.get(KEY_FILE)).is_some()
}

fn read(options: &SecurityOptions, setting: &str) -> Result<Option<String>, SecurityError> {
    let Some(path) = options.get(setting) else { return Ok(None) };
    let text = crate::files::read_text(path).map(Some);
    text.map_err(|error| refuse(options, setting, &format!("cannot read {path}: {error}")))
}

/// Reads or signs an assertion. It reads the files each time, because they may be rotated.
pub(super) fn create(options: &SecurityOptions) -> Result<String, SecurityError> {
    if let Some(assertion) = read(options, FILE)? {
        return Ok(assertion.trim().to_owned());
    }
    let claim = |name: &str| format!("sasl.oauthbearer.assertion.claim.{name}");
    let (mut header, mut claims) = (json!({}), json!({}));
    for name in ["aud", "iss", "sub"] {
        if let Some(value) = options.get(&claim(name)) {
            claims[name] = value.into();
        }
    }
    if let Some(template) = read(options, TEMPLATE)? {
        let template: Value = serde_json::from_str(&template)
            .map_err(|error| refuse(options, TEMPLATE, &format!("invalid JSON: {error}")))?;
        for (part, target) in [("header", &mut header), ("payload", &mut claims)] {
            for (name, value) in template[part].as_object().into_iter().flatten() {
                target[name] = value.clone();
            }
        }
    }
    let algorithm = options.get("sasl.oauthbearer.assertion.algorithm").unwrap_or("RS256");
    let algorithm = algorithm.to_ascii_uppercase();
    (header["alg"], header["typ"]) = (algorithm.as_str().into(), "JWT".into());
    let seconds = |name| number::<u32>(options, &claim(name)).map(|it| i64::from(it.unwrap_or(0)));
    let now = now().get() / 1000;
    claims["iat"] = now.into();
    claims["exp"] = (now + seconds("exp.seconds")?).into();
    claims["nbf"] = (now - seconds("nbf.seconds")?).into();
    if is_true(options, &claim("jti.include")) {
        claims["jti"] = random_text().into();
    }
    let signed = signed_part(&header, &claims);
    let signature =
        sign(&algorithm, &private_key(options)?, signed.as_bytes()).ok_or_else(|| {
            let problem = format!("not a key for sasl.oauthbearer.assertion.algorithm={algorithm}");
            refuse(options, KEY_FILE, &problem)
        })?;
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Returns the key in DER. As in Kafka, the file may lack the BEGIN and END lines of PEM.
fn private_key(options: &SecurityOptions) -> Result<Vec<u8>, SecurityError> {
    let missing = || refuse(options, KEY_FILE, &format!("set it, or {FILE}"));
    let text = read(options, KEY_FILE)?.ok_or_else(missing)?;
    let body = text.split_once("PRIVATE KEY-----").map_or(text.as_str(), |(_, rest)| rest);
    let body: String = body.chars().take_while(|it| *it != '-').filter(|it| *it > ' ').collect();
    let der = STANDARD.decode(body).map_err(|_| refuse(options, KEY_FILE, "not a PEM key"))?;
    let Ok(encrypted) = pkcs8::EncryptedPrivateKeyInfoRef::try_from(der.as_slice()) else {
        return Ok(der);
    };
    let key = encrypted.decrypt(options.get(PASSPHRASE).unwrap_or_default());
    let key = key.map_err(|_| refuse(options, PASSPHRASE, "it does not decrypt the key"))?;
    Ok(key.as_bytes().to_vec())
}

fn sign(algorithm: &str, der: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    let random = SystemRandom::new();
    match algorithm {
        "ES256" => {
            let key = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, der);
            Some(key.ok()?.sign(&random, message).ok()?.as_ref().to_vec())
        }
        "RS256" => {
            let key = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok()?;
            let mut signature = vec![0; key.public_modulus_len()];
            key.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature).ok()?;
            Some(signature)
        }
        _ => None,
    }
}
