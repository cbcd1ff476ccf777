//! Decides changes of ACLs, SCRAM credentials and delegation tokens. All three are stored as carried
//! records.

mod acl_filter;
mod acls;
mod credentials;
mod token;
mod token_changes;

use core::fmt;

pub use self::acl_filter::{AclFilter, AclPatternFilter, AclSelector};
pub use self::acls::check_new_acl;
pub(super) use self::acls::{remove_acl, store_acl};
pub use self::credentials::{CredentialChange, NewCredential};
pub use self::token::{DelegationToken, token_hmac};
pub use self::token_changes::{NewToken, TokenChange, TokenSweep};
use super::{Answer, Batch, Decision, TOO_LARGE};
use crate::acl::Acl;
use crate::config::TokenSettings;
use crate::metadata::{CarriedMessage, CarriedRecord, Image, METADATA_VERSION, MetadataRecord};
use crate::prng::Prng;
use crate::protocol::ErrorCode;
use crate::types::Timestamp;

/// Limit on the records of one command, as in Kafka.
const RECORDS_MAX: usize = 10_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecurityCommand {
    /// Stores the ACLs that do not exist yet. Each must have passed [`check_new_acl`].
    CreateAcls(Vec<Acl>),
    DeleteAcls(Vec<AclFilter>),
    AlterCredentials(Vec<CredentialChange>),
    ChangeToken {
        now: Timestamp,
        change: TokenChange,
    },
    /// Removes tokens that have expired before this time.
    RemoveExpiredTokens(Timestamp),
}

/// The response to a [`SecurityCommand`] that was not rejected as a whole.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecurityAnswer {
    /// For each ACL, whether it is new.
    AclsCreated(Vec<bool>),
    /// The ACLs that each filter matched.
    AclsDeleted(Vec<Vec<Acl>>),
    /// One result for each user, ordered by name.
    CredentialsAltered(Vec<(String, Result<CredentialOutcome, SecurityRefusal>)>),
    /// The token after the change.
    TokenChanged(Box<DelegationToken>),
    TokensRemoved,
}

/// An applied change of a user's credential.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CredentialOutcome {
    pub mechanism: &'static str,
    pub is_deleted: bool,
}

/// The reason why a command or one of its items is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SecurityRefusal {
    pub code: ErrorCode,
    pub message: &'static str,
}

impl SecurityRefusal {
    pub const fn new(code: ErrorCode, message: &'static str) -> Self {
        Self { code, message }
    }
}

/// A key, or a value derived from a password. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretBytes(pub Vec<u8>);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

const EXCESSIVE: SecurityRefusal = SecurityRefusal::new(ErrorCode::PolicyViolation, TOO_LARGE);

/// Adds a record to the batch of a command.
fn add<'a>(batch: &mut Batch, record: &impl CarriedMessage<'a>) -> Result<(), SecurityRefusal> {
    let record = CarriedRecord::new(0, record).map_err(|_| {
        SecurityRefusal::new(ErrorCode::InvalidRequest, "a name is longer than 32767 bytes")
    })?;
    add_record(batch, MetadataRecord::Carried(record))
}

fn add_record(batch: &mut Batch, record: MetadataRecord) -> Result<(), SecurityRefusal> {
    let fits = batch.records.len() < RECORDS_MAX && batch.add(vec![record]);
    if fits { Ok(()) } else { Err(EXCESSIVE) }
}

/// Whether the cluster's `metadata.version` is older than `level`.
fn predates(image: &Image, level: i16) -> bool {
    (1..level).contains(&image.feature_level(METADATA_VERSION))
}

pub(super) fn decide(
    image: &Image,
    tokens: &TokenSettings,
    prng: &mut Prng,
    command: &SecurityCommand,
) -> Decision {
    let mut batch = Batch::new();
    let result = match command {
        SecurityCommand::CreateAcls(acls) => acls::create(image, prng, acls, &mut batch),
        SecurityCommand::DeleteAcls(filters) => acls::delete(image, filters, &mut batch),
        SecurityCommand::AlterCredentials(changes) => {
            credentials::alter(image, changes, &mut batch)
        }
        SecurityCommand::ChangeToken { now, change } => {
            token_changes::change(image, tokens, (*now, change), &mut batch)
        }
        SecurityCommand::RemoveExpiredTokens(now) => {
            token_changes::remove_expired(image, *now, &mut batch);
            Ok(SecurityAnswer::TokensRemoved)
        }
    };
    let records = if result.is_ok() { batch.records } else { Vec::new() };
    Decision { records, answer: Answer::Security(result) }
}
