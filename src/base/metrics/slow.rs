//! Keeps the slowest recent requests, so that an operator can see where their time went. Requests
//! delayed by the same event (a stall) share one entry; otherwise the hundreds of requests from one
//! stall would evict all other entries.

use core::net::IpAddr;
use core::time::Duration;
use std::sync::Arc;

use super::{Blame, Stall, Times};
use crate::protocol::ApiKey;
use crate::types::{Instant, Timestamp};

/// Number of entries kept per API.
const KEPT: usize = 10;
/// Length of the periods in which slow requests are collected. An entry is kept until the end of
/// the period after the one in which it was recorded.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// A request that was among the slowest of its API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlowRequest {
    /// The API key.
    pub api: i16,
    /// When the response was ready.
    pub at: Timestamp,
    /// The client id.
    pub client: Arc<str>,
    pub address: IpAddr,
    pub bytes: usize,
    /// The number of partitions in the request; 0 for APIs that do not count them.
    pub partitions: usize,
    pub times: Times,
    /// See [`Stamps::waited_for_checkpoint`](super::Stamps::waited_for_checkpoint).
    pub during_checkpoint: bool,
    /// Set if the stage `answer` was a wait for followers.
    pub awaits_followers: bool,
    /// `None` if the stages do not show the cause.
    pub blame: Option<Blame>,
    /// The number of slow requests merged into this entry because the same stall delayed them. The
    /// other fields describe the slowest of these requests.
    pub requests: u64,
}

impl SlowRequest {
    fn stall(&self) -> Stall {
        Stall::of(self.at, &self.times)
    }
}

/// Inserts `request` into `kept`, which is sorted slowest first. If an entry was delayed by the
/// same stall, the two are merged: the slower one stays and their counts are added.
pub fn add_by_stall(kept: &mut Vec<SlowRequest>, mut request: SlowRequest) {
    let stall = request.stall();
    if let Some(place) = kept.iter().position(|other| other.stall().is_same(&stall)) {
        let other = &mut kept[place];
        if other.times.own() >= request.times.own() {
            other.requests += request.requests;
            return;
        }
        request.requests += kept.remove(place).requests;
    }
    let place = kept.partition_point(|other| other.times.own() >= request.times.own());
    kept.insert(place, request);
}

/// The slowest requests of one API.
#[derive(Clone, Debug, Default)]
struct Slowest {
    /// The slowest requests of the current period, slowest first.
    now: Vec<SlowRequest>,
    /// The slowest requests of the previous period.
    before: Vec<SlowRequest>,
}

/// The slowest requests of each API.
#[derive(Clone, Debug, Default)]
pub struct SlowRequests {
    by_api: Vec<Slowest>,
    /// When the current period ends.
    next: Instant,
}

impl SlowRequests {
    /// Whether a request that took `nanos` ranks among its API's slowest in the current period.
    pub fn is_slow(&self, api: ApiKey, nanos: u64, now: Instant) -> bool {
        if now >= self.next {
            return true;
        }
        let slowest = self.by_api.get(api.ordinal()).and_then(|api| api.now.get(KEPT - 1));
        slowest.is_none_or(|last| nanos > last.times.own())
    }

    /// Adds a request for which [`SlowRequests::is_slow`] returned true.
    pub fn add(&mut self, request: SlowRequest, now: Instant) {
        if now >= self.next {
            self.next = now.after(KEPT_FOR);
            for api in &mut self.by_api {
                api.before = std::mem::take(&mut api.now);
            }
        }
        let at = ApiKey::from_key(request.api).expect("the API was served").ordinal();
        if self.by_api.len() <= at {
            self.by_api.resize(at + 1, Slowest::default());
        }
        let kept = &mut self.by_api[at].now;
        add_by_stall(kept, request);
        kept.truncate(KEPT);
    }

    /// The slowest requests of both periods, grouped by API, slowest first.
    pub fn all(&self) -> Vec<SlowRequest> {
        let of_api = |api: &Slowest| {
            let mut all = [&api.now[..], &api.before[..]].concat();
            all.sort_by_key(|request| core::cmp::Reverse(request.times.own()));
            all.truncate(KEPT);
            all
        };
        self.by_api.iter().flat_map(of_api).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(api: i16, at: i64, answer: u64) -> SlowRequest {
        SlowRequest {
            api,
            at: Timestamp::new(at),
            client: Arc::from("c"),
            address: std::net::Ipv4Addr::LOCALHOST.into(),
            bytes: 1,
            partitions: 1,
            times: Times { answer, wait: 1_000_000, ..Times::default() },
            during_checkpoint: false,
            awaits_followers: false,
            blame: None,
            requests: 1,
        }
    }

    #[test]
    fn the_slowest_of_each_api_are_kept_for_a_while() {
        let mut slow = SlowRequests::default();
        let mut at = 0;
        let mut add = |slow: &mut SlowRequests, api, nanos, second: u64| {
            at += 1;
            let now = Instant::new(second * 1_000_000_000);
            if slow.is_slow(ApiKey::from_key(api).unwrap(), nanos, now) {
                slow.add(request(api, at, nanos), now);
            }
        };
        (0..100).for_each(|nanos| add(&mut slow, 1, nanos * 37 % 100, 1));
        add(&mut slow, 3, 5, 2);
        let taken = |slow: &SlowRequests| -> Vec<(i16, u64)> {
            slow.all().iter().map(|it| (it.api, it.times.answer)).collect()
        };
        let expected: Vec<_> = (90..100).rev().map(|nanos| (1, nanos)).chain([(3, 5)]).collect();
        assert_eq!(taken(&slow), expected);
        add(&mut slow, 1, 200, 700);
        assert_eq!(taken(&slow)[..2], [(1, 200), (1, 99)]);
        add(&mut slow, 1, 7, 1_400);
        add(&mut slow, 1, 8, 2_100);
        assert_eq!(taken(&slow), [(1, 8), (1, 7)]);
    }

    #[test]
    fn a_stall_takes_one_place() {
        const MILLI: u64 = 1_000_000;
        let (mut slow, now) = (SlowRequests::default(), Instant::new(0));
        (0..5).for_each(|number| slow.add(request(1, 100 * number, 20 * MILLI), now));
        // The requests arrive one after another, and their responses are ready together.
        (1..=500).for_each(|number| slow.add(request(1, 9_000, (500 + number % 400) * MILLI), now));
        let kept = slow.all();
        let kept: Vec<_> = kept.iter().map(|it| (it.times.answer / MILLI, it.requests)).collect();
        assert_eq!(kept, [(899, 500), (20, 1), (20, 1), (20, 1), (20, 1), (20, 1)]);
    }
}
