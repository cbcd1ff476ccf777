//! A delegation token (KIP-48) as the metadata holds it.

use aws_lc_rs::{constant_time, hmac};

use super::SecretBytes;
use crate::config::Secret;
use crate::metadata::Image;
use crate::protocol::messages::metadata_records::DelegationTokenRecord;
use crate::types::Timestamp;

/// Principals have the form `type:name`. The token's password is not stored: see [`token_hmac`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DelegationToken {
    pub id: String,
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    pub issued: Timestamp,
    pub expires: Timestamp,
    /// No renewal extends the token beyond this time.
    pub expires_max: Timestamp,
}

fn signing_key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA512, secret.0.as_bytes())
}

/// The password of a token, from `delegation.token.secret.key`.
pub fn token_hmac(secret: &Secret, token_id: &str) -> SecretBytes {
    SecretBytes(hmac::sign(&signing_key(secret), token_id.as_bytes()).as_ref().to_vec())
}

impl DelegationToken {
    /// All tokens of an image, including expired ones that are not removed yet.
    pub fn all(image: &Image) -> impl Iterator<Item = Self> {
        image.carried.all().map(|record| Self::of(&record))
    }

    pub(super) fn with_hmac(image: &Image, secret: &Secret, wanted: &SecretBytes) -> Option<Self> {
        let key = signing_key(secret);
        let has_it = |record: &DelegationTokenRecord<'_>| {
            let own = hmac::sign(&key, record.token_id.as_bytes());
            constant_time::verify_slices_are_equal(own.as_ref(), &wanted.0).is_ok()
        };
        image.carried.all().find(has_it).map(|record| Self::of(&record))
    }

    fn of(record: &DelegationTokenRecord<'_>) -> Self {
        Self {
            id: record.token_id.to_owned(),
            owner: record.owner.to_owned(),
            requester: record.requester.to_owned(),
            renewers: record.renewers.iter().map(str::to_owned).collect(),
            issued: Timestamp::new(record.issue_timestamp),
            expires: Timestamp::new(record.expiration_timestamp),
            expires_max: Timestamp::new(record.max_timestamp),
        }
    }

    pub(super) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.min(self.expires_max) < now
    }

    /// Whether the principal may renew and expire the token. Its requester may not.
    pub(super) fn is_managed_by(&self, principal: &str) -> bool {
        self.owner == principal || self.renewers.iter().any(|it| it == principal)
    }

    /// The owner, the requester and the renewers, which may all describe the token.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        [&self.owner, &self.requester].into_iter().chain(&self.renewers).map(String::as_str)
    }
}
