//! Adjusts defaults so that they never contradict an explicitly configured setting.

use std::collections::BTreeMap;

use crate::config::definitions;
use crate::config::group::{RANGED, WITH_SESSIONS};
use crate::config::layers::Given;
use crate::config::value::Value;

const REQUEST: &str = "socket.request.max.bytes";
const WAL_FILE: &str = "wal.file.bytes";
const WAL: &str = "wal.bytes.max";
const MIB: i64 = 1 << 20;
/// Ratio of the session timeout to the heartbeat interval, used to derive one from the other.
const HEARTBEATS: i64 = 4;

/// Two settings of which `lower` must not exceed `upper`.
struct OrderedPair {
    lower: String,
    upper: String,
    /// If set, `lower` must be strictly less than `upper`.
    is_strict: bool,
    /// The ratio `upper / lower` to use when one value is derived from the other.
    ratio: i64,
}

fn pairs() -> Vec<OrderedPair> {
    let pair = |lower: &str, upper: &str, is_strict, ratio| {
        let (lower, upper) = (lower.to_owned(), upper.to_owned());
        OrderedPair { lower, upper, is_strict, ratio }
    };
    let bound = |lower: &str, upper: &str| pair(lower, upper, false, 1);
    let mut pairs = vec![
        pair("broker.heartbeat.interval.ms", "broker.session.timeout.ms", true, HEARTBEATS),
        pair("replica.fetch.wait.max.ms", "replica.lag.time.max.ms", false, 2),
        pair("replica.fetch.wait.max.ms", "replica.socket.timeout.ms", false, 2),
        bound("group.min.session.timeout.ms", "group.max.session.timeout.ms"),
        bound("group.streams.num.standby.replicas", "group.streams.max.standby.replicas"),
    ];
    for kind in WITH_SESSIONS {
        let [heartbeat, session] =
            ["heartbeat.interval", "session.timeout"].map(|it| format!("group.{kind}.{it}.ms"));
        pairs.push(pair(&heartbeat, &session, true, HEARTBEATS));
    }
    for (kind, setting) in RANGED.iter().filter_map(|name| name.split_once('.')) {
        let [least, value, most] =
            ["min.", "", "max."].map(|end| format!("group.{kind}.{end}{setting}"));
        pairs.extend([bound(&least, &value), bound(&value, &most)]);
    }
    pairs
}

/// The values of numeric settings: those that the operator configured (`given`), and the defaults
/// that have been adjusted so far (`moved`).
struct Numbers<'a> {
    given: &'a BTreeMap<String, Given>,
    moved: BTreeMap<&'static str, String>,
}

impl Numbers<'_> {
    fn get(&self, name: &str) -> i64 {
        let definition = definitions::broker_setting(name).expect("a setting of the tables");
        let given = self.given.get(name).map(|given| given.text.as_str());
        let text = given.or(self.moved.get(name).map(String::as_str)).or(definition.default);
        match text.map(|text| Value::parse(definition, text)) {
            Some(Ok(Value::Whole(number))) => number,
            other => panic!("{name} was checked to be a whole number: {other:?}"),
        }
    }

    /// Changes the default of the setting `name` to `number`. Returns false, and changes nothing,
    /// if the setting is explicitly configured or does not allow that value.
    fn follow(&mut self, name: &str, number: i64) -> bool {
        let definition = definitions::broker_setting(name).expect("a setting of the tables");
        let (_, most) = definition.kind.whole_range().expect("a whole number");
        let text = number.min(most).to_string();
        let may = !self.given.contains_key(name) && Value::parse(definition, &text).is_ok();
        if may {
            self.moved.insert(definition.name, text);
        }
        may
    }

    /// Returns a sort key that decides which of two conflicting settings keeps its value. A
    /// configured value outranks an adjusted default, which outranks an untouched default.
    fn rank(&self, name: &str) -> (bool, bool) {
        (self.given.contains_key(name), self.moved.contains_key(name))
    }

    /// Adjusts a default if the pair is out of order. Returns true if a default changed.
    fn put_in_order(&mut self, pair: &OrderedPair) -> bool {
        let (lower, upper) = (self.get(&pair.lower), self.get(&pair.upper));
        if lower < upper || (lower == upper && !pair.is_strict) {
            return false;
        }
        match self.rank(&pair.lower) > self.rank(&pair.upper) {
            true => self.follow(&pair.upper, lower.saturating_mul(pair.ratio)),
            false => self.follow(&pair.lower, (upper / pair.ratio).max(pair.is_strict.into())),
        }
    }

    /// Adjusts the write-ahead log's defaults so that one file can hold the largest request and the
    /// whole log can hold two files.
    fn fit_wal(&mut self) {
        let mut file = self.get(WAL_FILE).max((self.get(REQUEST) / MIB + 1) * MIB);
        if self.given.contains_key(WAL) {
            file = file.min(self.get(WAL) / 2);
        }
        self.follow(WAL_FILE, file);
        self.follow(WAL, self.get(WAL).max(self.get(WAL_FILE).saturating_mul(2)));
    }
}

/// Returns the defaults adjusted to fit `given`, whose values must be individually valid. Conflicts
/// between configured values are left for later checks to report.
pub(super) fn defaults(given: &BTreeMap<String, Given>) -> BTreeMap<&'static str, String> {
    /// Limit on passes over the pairs. One adjustment can trigger the next, in a chain of at most
    /// four (a bound, the heartbeat interval, the session timeout, its bound); the fifth pass finds
    /// no change.
    const ROUNDS_MAX: usize = 5;
    let (mut numbers, pairs) = (Numbers { given, moved: BTreeMap::new() }, pairs());
    numbers.fit_wal();
    let of_wal = numbers.moved.clone();
    for _ in 0..ROUNDS_MAX {
        if pairs.iter().filter(|pair| numbers.put_in_order(pair)).count() == 0 {
            return numbers.moved;
        }
    }
    // The adjustments did not converge. Keep only those for the write-ahead log. Otherwise
    // validation might blame an adjusted default instead of a value that the operator set.
    of_wal
}
