//! Looks up SCRAM credentials and delegation tokens in the metadata.

use millstream_security::sasl::{Credentials, ScramCredential};

use super::Security;
use crate::metadata::CarriedRecords;
use crate::protocol::messages::metadata_records::{
    DelegationTokenRecord, RemoveDelegationTokenRecord, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};
use crate::shard::LoginCheck;
use crate::types::{Principal, Timestamp};

pub(crate) struct StoredCredentials<'a>(pub(crate) &'a CarriedRecords);

impl StoredCredentials<'_> {
    /// The user's credentials for SCRAM-SHA-256 and SCRAM-SHA-512.
    pub(crate) fn of_user(&self, user: &str) -> [Option<ScramCredential>; 2] {
        [1, 2].map(|mechanism| self.scram(mechanism, user))
    }
}

impl Credentials for StoredCredentials<'_> {
    fn scram(&self, mechanism: i8, name: &str) -> Option<ScramCredential> {
        let stored = self.0.get(&RemoveUserScramCredentialRecord { name, mechanism })?;
        let record: UserScramCredentialRecord<'_> = stored.decode()?;
        Some(ScramCredential {
            salt: record.salt.to_vec(),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
            iterations: record.iterations.try_into().ok()?,
        })
    }

    fn token(&self, token_id: &str) -> Option<(Principal, Timestamp)> {
        let stored = self.0.get(&RemoveDelegationTokenRecord { token_id })?;
        let record: DelegationTokenRecord<'_> = stored.decode()?;
        let expires = record.expiration_timestamp.min(record.max_timestamp);
        Some((Principal::parse(record.owner)?, Timestamp::new(expires)))
    }
}

/// The credentials of a SASL login, which also has a key for the salts of unknown users.
pub(crate) struct LoginCredentials<'a>(pub(crate) &'a LoginCheck, pub(crate) &'a Security);

impl Credentials for LoginCredentials<'_> {
    fn scram(&self, mechanism: i8, name: &str) -> Option<ScramCredential> {
        StoredCredentials(&self.0.credentials).scram(mechanism, name)
    }

    fn had_scram(&self, mechanism: i8, user: &str) -> bool {
        self.1.replaced.contains(mechanism, user)
    }

    fn token(&self, id: &str) -> Option<(Principal, Timestamp)> {
        StoredCredentials(&self.0.credentials).token(id)
    }

    fn cluster_id(&self) -> Option<String> {
        Some(self.0.cluster_id.to_string())
    }
}
