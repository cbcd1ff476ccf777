//! Creates, renews, expires and removes delegation tokens.

use core::time::Duration;

use super::{
    DelegationToken, RECORDS_MAX, SecretBytes, SecurityAnswer, SecurityCommand, SecurityRefusal,
    add, predates,
};
use crate::config::TokenSettings;
use crate::controller::{Batch, Command};
use crate::metadata::{Image, metadata_level};
use crate::protocol::messages::metadata_records::{
    DelegationTokenRecord, RemoveDelegationTokenRecord,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::{Instant, Now, Timestamp, Uuid};

const TOKENS_PER_REQUESTER_MAX: usize = 10_000;
const RENEWER_BYTES_MAX: usize = 4096;
const TOO_MUCH: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::PolicyViolation,
    "a user may request 10,000 tokens, each with 4 KiB of renewers",
);
const DISABLED: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::DelegationTokenAuthDisabled,
    "delegation.token.secret.key is not set",
);
const TOO_EARLY: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::UnsupportedVersion,
    "delegation tokens need metadata.version 3.6-IV2 or later",
);
const NOT_FOUND: SecurityRefusal =
    SecurityRefusal::new(ErrorCode::DelegationTokenNotFound, "no token has this HMAC");
const EXPIRED: SecurityRefusal =
    SecurityRefusal::new(ErrorCode::DelegationTokenExpired, "the token has expired");
const NOT_MANAGER: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::DelegationTokenOwnerMismatch,
    "only the token's owner and renewers may change it",
);

/// Principals have the form `type:name`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TokenChange {
    Create(NewToken),
    /// A period that is not positive means `delegation.token.expiry.time.ms`.
    Renew {
        principal: String,
        hmac: SecretBytes,
        period_ms: i64,
    },
    /// A negative period removes the token.
    Expire {
        principal: String,
        hmac: SecretBytes,
        period_ms: i64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewToken {
    /// Must come from the system's randomness.
    pub id: Uuid,
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    /// A value that is not positive means `delegation.token.max.lifetime.ms`.
    pub lifetime_ms: i64,
}

fn later(now: Timestamp, period_ms: i64) -> Timestamp {
    Timestamp::new(now.get().saturating_add(period_ms))
}

/// The requested period, limited by a setting that is also its default.
fn limited(requested_ms: i64, setting: Duration) -> i64 {
    let limit_ms = i64::try_from(setting.as_millis()).unwrap_or(i64::MAX);
    if requested_ms > 0 { requested_ms.min(limit_ms) } else { limit_ms }
}

pub(super) fn change(
    image: &Image,
    settings: &TokenSettings,
    (now, change): (Timestamp, &TokenChange),
    batch: &mut Batch,
) -> Result<SecurityAnswer, SecurityRefusal> {
    let secret = settings.secret.as_ref().ok_or(DISABLED)?;
    if predates(image, metadata_level::DELEGATION_TOKENS) {
        return Err(TOO_EARLY);
    }
    let find = |hmac| DelegationToken::with_hmac(image, secret, hmac).ok_or(NOT_FOUND);
    let (mut token, period_ms) = match change {
        TokenChange::Create(new) if is_too_much(image, new) => return Err(TOO_MUCH),
        TokenChange::Create(new) => (issue(new, now, settings), limited(0, settings.expiry)),
        TokenChange::Renew { principal, hmac, period_ms } => match find(hmac)? {
            token if token.has_expired(now) => return Err(EXPIRED),
            token if !token.is_managed_by(principal) => return Err(NOT_MANAGER),
            token => (token, limited(*period_ms, settings.expiry)),
        },
        TokenChange::Expire { principal, hmac, period_ms } => match find(hmac)? {
            token if !token.is_managed_by(principal) => return Err(NOT_MANAGER),
            token if *period_ms >= 0 && token.has_expired(now) => return Err(EXPIRED),
            token => (token, *period_ms),
        },
    };
    if period_ms < 0 {
        token.expires = now;
        add(batch, &RemoveDelegationTokenRecord { token_id: &token.id })?;
    } else {
        token.expires = later(now, period_ms).min(token.expires_max);
        store(&token, batch)?;
    }
    Ok(SecurityAnswer::TokenChanged(Box::new(token)))
}

/// Creating a token needs no permission, so a user's tokens must not fill the metadata.
fn is_too_much(image: &Image, new: &NewToken) -> bool {
    let own =
        image.carried.all::<DelegationTokenRecord<'_>>().filter(|it| it.requester == new.requester);
    new.renewers.iter().map(|it| it.len() + 1).sum::<usize>() > RENEWER_BYTES_MAX
        || own.count() >= TOKENS_PER_REQUESTER_MAX
}

fn issue(new: &NewToken, now: Timestamp, settings: &TokenSettings) -> DelegationToken {
    DelegationToken {
        id: new.id.to_string(),
        owner: new.owner.clone(),
        requester: new.requester.clone(),
        renewers: new.renewers.clone(),
        issued: now,
        expires: now,
        expires_max: later(now, limited(new.lifetime_ms, settings.lifetime_max)),
    }
}

fn store(token: &DelegationToken, batch: &mut Batch) -> Result<(), SecurityRefusal> {
    let renewers = Vec::from_iter(token.renewers.iter().map(String::as_str));
    let record = DelegationTokenRecord {
        owner: &token.owner,
        requester: &token.requester,
        renewers: Array::new(&renewers),
        issue_timestamp: token.issued.get(),
        max_timestamp: token.expires_max.get(),
        expiration_timestamp: token.expires.get(),
        token_id: &token.id,
    };
    add(batch, &record)
}

/// Removes as many expired tokens as fit in the batch.
pub(super) fn remove_expired(image: &Image, now: Timestamp, batch: &mut Batch) {
    for token in DelegationToken::all(image).filter(|token| token.has_expired(now)) {
        if add(batch, &RemoveDelegationTokenRecord { token_id: &token.id }).is_err() {
            return;
        }
    }
}

/// Schedules the removal of expired tokens. It has no timer while there is no token.
#[derive(Debug, Default)]
pub struct TokenSweep {
    swept_at: Option<Instant>,
    /// The pause after `swept_at`.
    pause: Duration,
}

impl TokenSweep {
    /// The first sweep is due at once, so that frequent restarts cannot put it off forever.
    #[inline]
    pub fn deadline(&self, image: &Image) -> Option<Instant> {
        let has_tokens = image.carried.count::<DelegationTokenRecord<'_>>() > 0;
        has_tokens.then(|| self.swept_at.map_or(Instant::new(0), |at| at.after(self.pause)))
    }

    /// Returns the command of a sweep, if one is due. A node without a secret key has tokens turned
    /// off, and leaves the stored ones alone.
    #[inline]
    pub fn take_due(
        &mut self,
        now: Now,
        image: &Image,
        settings: &TokenSettings,
    ) -> Option<Command> {
        self.deadline(image).filter(|due| *due <= now.instant)?;
        let command = self.begin(now, image, settings);
        settings.secret.is_some().then_some(command)
    }

    fn begin(&mut self, now: Now, image: &Image, settings: &TokenSettings) -> Command {
        const BACKLOG_PAUSE: Duration = Duration::from_secs(1);
        let expired = DelegationToken::all(image).filter(|token| token.has_expired(now.trusted));
        let has_backlog = expired.count() > RECORDS_MAX;
        self.pause = if has_backlog { BACKLOG_PAUSE } else { settings.check_interval };
        self.swept_at = Some(now.instant);
        Command::Security(SecurityCommand::RemoveExpiredTokens(now.trusted))
    }
}
