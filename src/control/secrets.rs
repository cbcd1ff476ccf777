//! Unpredictable bytes for a deterministic state machine, derived from a seed that the driver takes
//! from the system.

use core::fmt;

use aws_lc_rs::hmac;

#[derive(Clone, Default)]
pub struct SecretSource {
    seed: [u8; 32],
    count: u64,
}

impl SecretSource {
    pub fn new(seed: [u8; 32]) -> Self {
        Self { seed, count: 0 }
    }

    pub fn next_bytes(&mut self) -> [u8; 32] {
        self.count += 1;
        let tag =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.seed), &self.count.to_be_bytes());
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl fmt::Debug for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretSource")
    }
}
