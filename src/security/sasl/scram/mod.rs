//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677). As in Kafka, there is no channel binding,
//! and passwords are hashed as UTF-8 without SASLprep.

pub(super) mod client;
pub mod messages;
pub(super) mod server;

use core::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};

use super::{ScramCredential, random};

pub(super) const MODULE: &str = "ScramLoginModule";
/// Kafka's minimum and default.
const ITERATIONS_MIN: u32 = 4096;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ScramHash {
    Sha256 = 1,
    Sha512 = 2,
}

impl ScramHash {
    pub(super) const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub(super) fn code(self) -> i8 {
        self as i8
    }

    pub(super) fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub(super) fn of_mechanism(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.mechanism() == name)
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), message).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), bytes).as_ref().to_vec()
    }

    pub(super) fn salted(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let (hmac, pbkdf2) = self.algorithms();
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; hmac.digest_algorithm().output_len()];
        pbkdf2::derive(pbkdf2, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    fn credential(self, password: &str, salt: Vec<u8>, iterations: u32) -> ScramCredential {
        let salted = self.salted(password, &salt, iterations);
        let stored_key = self.digest(&self.hmac(&salted, b"Client Key"));
        let server_key = self.hmac(&salted, b"Server Key");
        ScramCredential { salt, stored_key, server_key, iterations }
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// A new nonce or salt.
pub(crate) fn random_text() -> String {
    base36(&random::<17>())
}

/// Writes 130 of the bits in base 36. Kafka's tools make salts of this form, so a decoy salt looks
/// like a real one.
fn base36(bytes: &[u8]) -> String {
    let mut number: Vec<u32> = bytes[..17].iter().copied().map(u32::from).collect();
    number[0] &= 3;
    let mut digits = Vec::new();
    while digits.is_empty() || number.iter().any(|byte| *byte != 0) {
        let mut rest = 0;
        for byte in &mut number {
            let value = rest * 256 + *byte;
            (*byte, rest) = (value / 36, value % 36);
        }
        digits.extend(char::from_digit(rest, 36));
    }
    digits.into_iter().rev().collect()
}
