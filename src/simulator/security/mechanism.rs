//! A SASL mechanism in two steps and without cryptography. The first token is empty, and the second
//! is `user:password`. A stored user's password is the salt of its SCRAM credential.

use super::USERS;
use crate::protocol::messages::metadata_records::UserScramCredentialRecord;
use crate::shard::{Input, LoginCheck};
use crate::types::{LoginStep, Principal, SaslToken};

pub(crate) const NAME: &str = "SCRAM-SHA-256";
/// Kafka's code of [`NAME`].
pub(crate) const CODE: i8 = 1;

/// The password of a user. [`USERS`] can log in without a stored credential.
pub(crate) fn password_of(user: &str) -> String {
    format!("{user}-secret")
}

/// The input with the result of a check.
pub(crate) fn answer(check: &LoginCheck) -> Input {
    Input::LoginChecked { connection: check.connection, step: Box::new(step(check)) }
}

fn step(check: &LoginCheck) -> LoginStep {
    if check.is_first {
        return LoginStep::Challenge(SaslToken(b"go on".to_vec()));
    }
    let token = String::from_utf8_lossy(&check.token.0);
    let (user, password) = token.split_once(':').unwrap_or_default();
    let mut stored = check.credentials.all::<UserScramCredentialRecord<'_>>();
    if USERS.contains(&user) && password == password_of(user)
        || stored.any(|it| it.name == user && it.salt == password.as_bytes())
    {
        let (principal, reply) = (Principal::user(user), SaslToken::default());
        return LoginStep::Accepted { principal, reply, expires: None };
    }
    let cause = "wrong user name or password".to_owned();
    LoginStep::Rejected { message: cause.clone(), cause, user: Some(user.to_owned()) }
}
