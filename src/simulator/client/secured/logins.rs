//! A client of the SASL listener. It logs in, probes as its user, and authenticates again before
//! its session expires (KIP-368). At each step it sometimes breaks a rule, and must then be refused.

use super::probes::AccessProber;
use super::{Visit, begin_round, history, pick};
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::protocol::ErrorCode;
use crate::protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use crate::protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::security::{AccessEntry, Entrance, USERS, mechanism};

/// The index of the last token among the requests of a login.
const LAST_TOKEN: usize = 2;

#[derive(Clone, Copy, Debug)]
enum LoginClaim {
    /// The right password of one of [`USERS`].
    Valid,
    /// The password of this entry, which may have been deleted.
    Stored(usize),
    WrongPassword,
    /// A re-authentication with the right password of another user.
    OtherUser,
}

#[derive(Clone, Copy, Debug)]
enum LoginRound {
    Login(LoginClaim),
    Probe,
    /// A request that must not be answered, with the reason.
    Forbidden(&'static str),
}

#[derive(Clone, Copy, Debug)]
struct LoginSession {
    claim: LoginClaim,
    /// `None` if the client lets the session expire.
    renew_at: Option<u64>,
    /// On the broker, the session has expired by this time.
    ends_at: u64,
}

#[derive(Debug)]
pub(super) struct LoginProber {
    prober: AccessProber,
    session: Option<LoginSession>,
    pending: LoginRound,
}

impl LoginProber {
    pub(super) fn new(prober: AccessProber) -> Self {
        Self { prober, session: None, pending: LoginRound::Probe }
    }

    fn choose_user(&mut self, view: &mut View<'_>) -> LoginClaim {
        let entries = history(view.model).entries.iter().enumerate().rev();
        let mut stored = entries.filter_map(|(number, it)| match &it.entry {
            AccessEntry::Credential(user) => Some((number, user)),
            AccessEntry::Acl(_) => None,
        });
        if let Some((number, user)) = stored.nth(view.prng.below(6) as usize) {
            self.prober.user.clone_from(user);
            return LoginClaim::Stored(number);
        }
        self.prober.user = pick(view.prng, &USERS).to_owned();
        if view.prng.percent(15) { LoginClaim::WrongPassword } else { LoginClaim::Valid }
    }

    /// Sends all requests of a login at once. The broker must take them one at a time.
    fn log_in(&self, round: &mut Round, claim: LoginClaim) {
        let user = match claim {
            LoginClaim::OtherUser => USERS[usize::from(self.prober.user == USERS[0])],
            _ => &self.prober.user,
        };
        let token = match claim {
            LoginClaim::WrongPassword => format!("{user}:guess"),
            _ => format!("{user}:{}", mechanism::password_of(user)),
        };
        round.send(1, &SaslHandshakeRequest { mechanism: mechanism::NAME });
        for auth_bytes in [&[], token.as_bytes()] {
            round.send(2, &SaslAuthenticateRequest { auth_bytes });
        }
    }

    fn login_answered(
        &mut self,
        view: &mut View<'_>,
        frame: &ResponseFrame<'_>,
        claim: LoginClaim,
    ) -> Result<(), String> {
        let (error, lifetime_millis) = match frame.place {
            0 => (frame.decode::<SaslHandshakeResponse<'_>>()?.error_code, 0),
            _ => {
                let response: SaslAuthenticateResponse<'_> = frame.decode()?;
                (response.error_code, response.session_lifetime_ms)
            }
        };
        let is_accepted = match (frame.place, ErrorCode::from_code(error)) {
            (..LAST_TOKEN, Some(ErrorCode::None)) => return Ok(()),
            (LAST_TOKEN, Some(ErrorCode::None)) if lifetime_millis > 0 => true,
            (LAST_TOKEN, Some(ErrorCode::SaslAuthenticationFailed)) => false,
            (place, code) => return Err(format!("request {place} of {claim:?} got {code:?}")),
        };
        let (pace, history) = (view.model.pace(), history(view.model));
        let is_right = match claim {
            LoginClaim::Valid => is_accepted,
            LoginClaim::WrongPassword | LoginClaim::OtherUser => !is_accepted,
            LoginClaim::Stored(number) => {
                history.of_broker(self.prober.visit.node, frame.sent).is_some_and(|states| {
                    let witnesses = if is_accepted { states.possible } else { !states.certain };
                    witnesses >> number & 1 == 1
                })
            }
        };
        if !is_right {
            let verb = if is_accepted { "accepted" } else { "refused" };
            return Err(format!("the login of {} with {claim:?} is {verb}", self.prober.user));
        }
        history.counts.logins += u64::from(is_accepted);
        history.counts.refused_logins += u64::from(!is_accepted);
        history.counts.renewed_sessions += u64::from(is_accepted && self.session.is_some());
        let lifetime = lifetime_millis as u64 * 1_000_000 / pace;
        let renew_at = view.prng.percent(80).then_some(view.now + lifetime / 2);
        self.session = Some(LoginSession { claim, renew_at, ends_at: view.now + lifetime });
        if !is_accepted {
            (self.session, self.pending) = (None, LoginRound::Forbidden("after a failed login"));
        }
        Ok(())
    }
}

impl Script for LoginProber {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        if !begin_round(view, round, 4_000_000) {
            return;
        }
        self.pending = match (self.session, self.pending) {
            (None, forbidden @ LoginRound::Forbidden(_)) => forbidden,
            (None, _) if view.prng.percent(10) => LoginRound::Forbidden("before a login"),
            (None, _) => LoginRound::Login(self.choose_user(view)),
            (Some(it), _) if it.renew_at.is_some_and(|at| at <= view.now) => {
                LoginRound::Login(if view.prng.percent(15) {
                    LoginClaim::OtherUser
                } else {
                    it.claim
                })
            }
            (Some(it), _) if it.ends_at < view.now => {
                LoginRound::Forbidden("in an expired session")
            }
            (Some(_), _) => LoginRound::Probe,
        };
        match self.pending {
            LoginRound::Login(claim) => self.log_in(round, claim),
            LoginRound::Probe | LoginRound::Forbidden(_) => self.prober.probe(view, round),
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let result = match self.pending {
            LoginRound::Probe => return self.prober.answered(view, frame),
            LoginRound::Login(claim) => self.login_answered(view, frame, claim),
            LoginRound::Forbidden(when) => Err(format!("a request is answered {when}")),
        };
        view.model.judge("logins", result);
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }

    /// The certificate of a SASL_SSL connection must not count, so it names a super user.
    fn credentials(&self) -> Option<(Entrance, &'static str)> {
        Some((Entrance::Login, crate::security::ADMINISTRATOR))
    }

    fn arrived(&mut self, visit: Visit) {
        self.prober.arrived(visit);
        (self.session, self.pending) = (None, LoginRound::Probe);
    }
}
