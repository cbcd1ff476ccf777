//! JSON Web Tokens (RFC 7519) and the public keys that verify them (RFC 7517).

use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use crate::types::Timestamp;

fn decoded(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

/// The part of a token that its signature covers.
pub(super) fn signed_part(header: &Value, claims: &Value) -> String {
    [header, claims].map(|json| URL_SAFE_NO_PAD.encode(json.to_string())).join(".")
}

/// A token whose signature has not been checked.
pub struct Jwt<'a> {
    pub header: Value,
    pub claims: Value,
    signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    /// Accepts an unsigned token without its last dot, as Kafka does.
    pub fn parse(token: &'a str) -> Option<Self> {
        let object = |text| serde_json::from_slice(&decoded(text)?).ok().filter(Value::is_object);
        let mut parts = token.splitn(3, '.');
        let (header, claims) = (parts.next()?, parts.next()?);
        Some(Self {
            header: object(header)?,
            claims: object(claims)?,
            signed: &token[..header.len() + 1 + claims.len()],
            signature: decoded(parts.next().unwrap_or_default())?,
        })
    }

    pub(super) fn algorithm(&self) -> &str {
        self.header["alg"].as_str().unwrap_or("none")
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.header["kid"].as_str()
    }

    /// Reads a claim in seconds since the epoch, which may have a fraction.
    pub(super) fn time(&self, claim: &str) -> Result<Option<Timestamp>, String> {
        match &self.claims[claim] {
            Value::Null => Ok(None),
            value => match value.as_f64() {
                Some(seconds) => Ok(Some(Timestamp::new((seconds * 1000.0) as i64))),
                None => Err(format!("the claim {claim} is not a number")),
            },
        }
    }

    /// Reads a claim that is a string or a list of strings.
    pub(super) fn texts(&self, claim: &str) -> Vec<&str> {
        match &self.claims[claim] {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            value => value.as_str().into_iter().collect(),
        }
    }
}

enum KeyMaterial {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve { name: String, point: Vec<u8> },
}

/// A provider's public key.
pub struct ProviderKey {
    pub(super) id: Option<String>,
    /// If set, the key verifies no other algorithm.
    algorithm: Option<String>,
    material: KeyMaterial,
}

/// Parses a JSON Web Key Set. It skips keys for encryption, symmetric keys and unknown types.
///
/// # Errors
/// The set has no usable key.
pub fn parse_key_set(bytes: &[u8]) -> Result<Vec<ProviderKey>, String> {
    let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
    let keys = json["keys"].as_array().ok_or("it is not a JSON Web Key Set")?;
    let keys: Vec<_> = keys.iter().filter_map(ProviderKey::parse).collect();
    if keys.is_empty() {
        Err("it has no RSA, EC or OKP key for signatures".into())
    } else {
        Ok(keys)
    }
}

impl ProviderKey {
    fn parse(json: &Value) -> Option<Self> {
        let text = |field: &str| json[field].as_str().map(str::to_owned);
        // Some providers write Java's sign byte, and some drop the leading zeros of a coordinate.
        let number = |field: &str| -> Option<Vec<u8>> {
            let bytes = decoded(&text(field)?.replace('+', "-").replace('/', "_"))?;
            Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
        };
        let padded = |field: &str, length: usize| {
            let number = number(field)?;
            Some([vec![0; length.checked_sub(number.len())?], number].concat())
        };
        let verifies = json["key_ops"].as_array().is_none_or(|all| all.contains(&"verify".into()));
        if !verifies || text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let material = match (json["kty"].as_str()?, text("crv")) {
            ("RSA", _) => {
                KeyMaterial::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? })
            }
            ("OKP", Some(name)) => KeyMaterial::Curve { name, point: padded("x", 32)? },
            ("EC", Some(name)) => {
                let lengths = [("P-256", 32), ("P-384", 48), ("P-521", 66)];
                let (_, length) = lengths.into_iter().find(|(curve, _)| *curve == name)?;
                let point = [vec![4], padded("x", length)?, padded("y", length)?].concat();
                KeyMaterial::Curve { name, point }
            }
            _ => return None,
        };
        Some(Self { id: text("kid"), algorithm: text("alg"), material })
    }

    /// The token names the algorithm, but only one that fits the key is accepted.
    pub(super) fn verifies(&self, token: &Jwt<'_>) -> bool {
        let (algorithm, signed) = (token.algorithm(), token.signed.as_bytes());
        if self.algorithm.as_ref().is_some_and(|own| own != algorithm) {
            return false;
        }
        match &self.material {
            KeyMaterial::Rsa(key) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                key.verify(parameters, signed, &token.signature).is_ok()
            }
            KeyMaterial::Curve { name, point } => {
                let verifier: &dyn signature::VerificationAlgorithm = match (algorithm, &**name) {
                    ("ES256", "P-256") => &signature::ECDSA_P256_SHA256_FIXED,
                    ("ES384", "P-384") => &signature::ECDSA_P384_SHA384_FIXED,
                    ("ES512", "P-521") => &signature::ECDSA_P521_SHA512_FIXED,
                    ("EdDSA" | "Ed25519", "Ed25519") => &signature::ED25519,
                    _ => return false,
                };
                UnparsedPublicKey::new(verifier, point).verify(signed, &token.signature).is_ok()
            }
        }
    }
}
