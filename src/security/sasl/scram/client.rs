//! The client's side of SCRAM.

use core::fmt;
use std::sync::{Arc, Mutex};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::messages::{ServerFinal, ServerFirst, escape};
use super::{ITERATIONS_MIN, ScramHash, random_text, xor};
use crate::SecurityError;
use crate::sasl::client::{ClientExchange, ClientMechanism};
use crate::sasl::{lock, shown};

/// Bounds the hashing that a server can demand. Kafka stores at most 16,384.
const ITERATIONS_MAX: u32 = 100_000;

struct SaltedPassword {
    salt: Vec<u8>,
    iterations: u32,
    bytes: Vec<u8>,
}

pub(in crate::sasl) struct ScramClient {
    hash: ScramHash,
    user: String,
    password: String,
    is_token: bool,
    /// Saves the hashing for all connections but the first.
    salted: Mutex<Option<SaltedPassword>>,
}

impl fmt::Debug for ScramClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.hash.mechanism())
    }
}

impl ScramClient {
    pub(in crate::sasl) fn new(
        hash: ScramHash,
        user: &str,
        password: &str,
        is_token: bool,
    ) -> Arc<Self> {
        let (user, password) = (user.to_owned(), password.to_owned());
        Arc::new(Self { hash, user, password, is_token, salted: Mutex::default() })
    }

    fn salted(&self, ServerFirst { salt, iterations, .. }: &ServerFirst<'_>) -> Vec<u8> {
        let mut cached = lock(&self.salted);
        cached.take_if(|it| it.salt != *salt || it.iterations != *iterations);
        let derive = || SaltedPassword {
            bytes: self.hash.salted(&self.password, salt, *iterations),
            salt: salt.clone(),
            iterations: *iterations,
        };
        cached.get_or_insert_with(derive).bytes.clone()
    }
}

impl ClientMechanism for Arc<ScramClient> {
    fn begin(&self, _: &str) -> Result<Box<dyn ClientExchange>, SecurityError> {
        let (client, nonce) = (Arc::clone(self), random_text());
        Ok(Box::new(ScramLogin { client, nonce, phase: ScramPhase::Start }))
    }

    fn password(&self) -> Option<(&str, &str)> {
        (!self.is_token).then_some((&self.user, &self.password))
    }
}

enum ScramPhase {
    Start,
    /// The first message is sent; this is its text after the header.
    Introduced(String),
    /// The proof is sent; the server must answer with this signature.
    Proven(Vec<u8>),
}

struct ScramLogin {
    client: Arc<ScramClient>,
    nonce: String,
    phase: ScramPhase,
}

impl ScramLogin {
    /// Returns the final message and the signature that is expected for it.
    fn prove(&self, bare: &str, reply: &[u8]) -> Result<(String, Vec<u8>), String> {
        let first = ServerFirst::parse(reply).ok_or("the broker's challenge is malformed")?;
        if first.nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err("the broker's nonce does not extend the client's".to_owned());
        }
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&first.iterations) {
            return Err(format!(
                "the broker asks for {} iterations; expected {ITERATIONS_MIN} to {ITERATIONS_MAX}",
                first.iterations
            ));
        }
        let (hash, salted) = (self.client.hash, self.client.salted(&first));
        let without_proof = format!("c=biws,r={}", first.nonce);
        let transcript = format!("{bare},{},{without_proof}", first.text);
        let client_key = hash.hmac(&salted, b"Client Key");
        let proof = xor(&client_key, &hash.hmac(&hash.digest(&client_key), transcript.as_bytes()));
        let signature = hash.hmac(&hash.hmac(&salted, b"Server Key"), transcript.as_bytes());
        Ok((format!("{without_proof},p={}", STANDARD.encode(proof)), signature))
    }
}

impl ClientExchange for ScramLogin {
    fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, SecurityError> {
        let mechanism = self.client.hash.mechanism();
        let refuse =
            |problem: String| SecurityError(format!("{mechanism} login failed: {problem}"));
        let (message, phase) = match &self.phase {
            ScramPhase::Start => {
                let extension = if self.client.is_token { ",tokenauth=true" } else { "" };
                let bare = format!("n={},r={}{extension}", escape(&self.client.user), self.nonce);
                (format!("n,,{bare}"), ScramPhase::Introduced(bare))
            }
            ScramPhase::Introduced(bare) => {
                let (message, signature) = self.prove(bare, reply).map_err(refuse)?;
                (message, ScramPhase::Proven(signature))
            }
            ScramPhase::Proven(expected) => {
                return match ServerFinal::parse(reply) {
                    Some(ServerFinal::Signature(signature))
                        if verify_slices_are_equal(&signature, expected).is_ok() =>
                    {
                        Ok(None)
                    }
                    Some(ServerFinal::Error(error)) => Err(refuse(shown(error))),
                    _ => Err(refuse("the broker did not prove that it has the credential".into())),
                };
            }
        };
        self.phase = phase;
        Ok(Some(message.into_bytes()))
    }
}
