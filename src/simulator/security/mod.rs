//! Secured runs: their settings, their principals, and the model of their ACLs and credentials.
//!
//! The simulator has no TLS and no cryptography. It gives each connection its principal, and checks
//! logins with the mechanism in [`mechanism`].

mod history;
pub(crate) mod mechanism;
mod rules;

pub(crate) use self::history::AccessHistory;
pub use self::history::SecurityCounts;
pub(crate) use self::rules::{AccessEntry, AclRule, Question};

use crate::broker::LISTENER;
use crate::client::Client;
use crate::prng::Prng;

pub(crate) const SASL_LISTENER: &str = "SASL";
pub(crate) const SASL_PORT: u16 = 9095;
/// The super user that nodes run as.
pub(crate) const NODE: &str = "node";
/// The super user that clients run as, unless they have another principal.
pub(crate) const ADMINISTRATOR: &str = "admin";
/// The users that ACLs name.
pub(crate) const USERS: [&str; 2] = ["alice", "bob"];
/// The topic that the probes use. No other topic that ACLs name exists.
pub(crate) const VAULT: &str = "vault";
/// `connections.max.reauth.ms`, on the clients' clock.
const SESSION_MILLIS: u64 = 15;

/// The value of `allow.everyone.if.no.acl.found` in a secured run.
pub(crate) fn allows_everyone(seed: u64) -> bool {
    Prng::new(seed ^ 0xac15).percent(45)
}

/// The settings of a secured run, except `listeners`. The client listener keeps its name, but has
/// the protocol SSL.
pub(crate) fn settings(seed: u64, pace: u64) -> Vec<String> {
    let protocols = format!("{LISTENER}:SSL,CONTROLLER:SSL,BROKERS:SSL,{SASL_LISTENER}:SASL_SSL");
    vec![
        format!("listener.security.protocol.map={protocols}"),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        format!("super.users=User:{NODE};User:{ADMINISTRATOR}"),
        format!("allow.everyone.if.no.acl.found={}", allows_everyone(seed)),
        format!("sasl.enabled.mechanisms={}", mechanism::NAME),
        format!("connections.max.reauth.ms={}", SESSION_MILLIS * pace),
        format!("connection.failed.authentication.delay.ms={pace}"),
    ]
}

/// The kinds of listeners that clients connect to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Entrance {
    Certificate,
    Login,
    Controller,
}

/// The user name in a client's certificate. If resources without ACLs are open, producers and
/// consumers rely on that instead of being super users.
pub(crate) fn user_of(client: &Client, history: &AccessHistory) -> &'static str {
    match client {
        Client::Producer(_) | Client::Consumer(_) | Client::Member(_)
            if history.allows_everyone =>
        {
            "application"
        }
        _ => client.credentials().map_or(ADMINISTRATOR, |(_, user)| user),
    }
}
