//! The clients of secured runs. Each talks to one node at a time, so that its responses can be
//! compared with that node's ACLs.

mod administrator;
mod logins;
mod probes;

use core::net::IpAddr;

use self::administrator::AclAdministrator;
use self::logins::LoginProber;
use self::probes::AccessProber;
use super::scripted::Round;
use super::{Client, View};
use crate::model::Model;
use crate::prng::Prng;
use crate::security::{AccessHistory, Entrance, USERS};

/// The client number in the records of the first probe, above those of all other clients.
pub(crate) const FIRST_PROBE: u32 = 1000;

/// The two ends of a client's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visit {
    pub(crate) node: usize,
    pub(crate) host: IpAddr,
}

impl Default for Visit {
    fn default() -> Self {
        Self { node: 0, host: [0; 4].into() }
    }
}

/// Unless `writes` is set, the probes produce only to a topic that does not exist.
pub(crate) fn secured_clients(is_cluster: bool, writes: bool) -> Vec<Client> {
    let prober = |number: u32, entrance| {
        AccessProber::new(FIRST_PROBE + number, entrance, USERS[number as usize % 2], writes)
    };
    let mut all = vec![
        Client::scripted(AclAdministrator::default()),
        Client::scripted(prober(0, Entrance::Certificate)),
        Client::scripted(prober(1, Entrance::Certificate)),
        Client::scripted(LoginProber::new(prober(2, Entrance::Login))),
    ];
    all.extend(is_cluster.then(|| Client::scripted(prober(3, Entrance::Controller))));
    all
}

fn history(model: &mut Model) -> &mut AccessHistory {
    model.access.as_mut().expect("the run is secured")
}

fn pick<T: Copy>(prng: &mut Prng, choices: &[T]) -> T {
    choices[prng.below(choices.len() as u64) as usize]
}

/// Sets the pause after a round, and returns whether the round should have requests. Now and then
/// the client moves to another connection instead.
fn begin_round(view: &mut View<'_>, round: &mut Round, rest_nanos_max: u64) -> bool {
    round.rest_nanos = 1 + view.prng.below(rest_nanos_max);
    if view.winding_down {
        round.rest_nanos = 100_000_000;
    } else if view.prng.percent(4) {
        round.hang_up();
    } else {
        return true;
    }
    false
}
