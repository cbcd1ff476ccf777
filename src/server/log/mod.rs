//! Turns the shards' events into log lines.

mod limiter;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

pub(super) use self::limiter::{LeftOut, Limiter};
use crate::protocol::ApiKey;
use crate::trace::{DisconnectedClient, Event, ShareStateEvent, TransactionEvent};
use crate::types::{ClientFault, Instant, ShardId};

/// Logs with a fixed `tracing` target. The target must not depend on the crate's name, since users
/// write it in `RUST_LOG` and see it in each line.
macro_rules! log {
    ($level:ident, $($line:tt)+) => { tracing::$level!(target: "millstream::runtime::log", $($line)+) };
}

/// An identical event is not logged again within this time, since a client can trigger some events
/// on every request.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
/// Number of recent events kept to detect repeats.
const REMEMBERED: usize = 64;
const DIRECTORY_OFFLINE: &str =
    "log directory offline: its partitions are not served until a start finds it in order";
const DIRECTORY_REPLACED: &str = "log directory replaced: its partitions begin empty";
const STRAY_SEGMENTS: &str = "segments that this broker did not write were set aside";
const DEVICE_FULL: &str = "device full: produce to its partitions is refused until it has space";
const MEMORY_WAIT: &str = "producers wait for memory: the disk does not keep up with them, or memory.bytes is too low for their number and their requests";
const CLOCK_SET_FORWARD: &str = "the clock was set forward: for an hour, nothing is old enough to be deleted by the new time alone";

/// Rate limiters shared by all shards, since a client's connections can land on any shard.
static BUCKET: Mutex<Limiter<String>> = Mutex::new(Limiter::new());
static MIRRORS: Mutex<Limiter<String>> = Mutex::new(Limiter::new());
static CLIENTS: Mutex<Limiter<(ClientFault, IpAddr)>> = Mutex::new(Limiter::new());
static CLUSTER: Mutex<Limiter<String>> = Mutex::new(Limiter::new());
static DEAD_LETTERS: Mutex<Limiter<(String, bool)>> = Mutex::new(Limiter::new());
static LETTER_SETTINGS: Mutex<Limiter<String>> = Mutex::new(Limiter::new());
static TOPICS: Mutex<Limiter<String>> = Mutex::new(Limiter::new());
static TRANSACTIONS: Mutex<Limiter<String>> = Mutex::new(Limiter::new());

/// Writes one shard's events as log lines, suppressing repeats.
#[derive(Debug)]
pub(super) struct Log {
    shard: ShardId,
    said: VecDeque<(Instant, Event)>,
}

impl Log {
    pub(super) fn new(shard: ShardId) -> Self {
        Self { shard, said: VecDeque::new() }
    }

    /// Logs an event, unless it is rate-limited.
    pub(super) fn write(&mut self, now: Instant, event: Event) {
        let left_out = match &event {
            Event::ClientDisconnected(client) => {
                let subject = (client.fault, client.peer.ip().to_canonical());
                admit(&CLIENTS, now, subject)
            }
            Event::TopicNotCreated { topic, .. } => admit(&TOPICS, now, topic.clone()),
            Event::Transactions(
                TransactionEvent::TimedOut { transactional_id, .. }
                | TransactionEvent::MarkerFenced { transactional_id, .. },
            ) => admit(&TRANSACTIONS, now, transactional_id.clone()),
            Event::NoDeadLetters { group, dropped, .. } => {
                admit(&DEAD_LETTERS, now, (group.clone(), *dropped > 0))
            }
            Event::DeadLetterSettingIgnored { group, .. } => {
                admit(&LETTER_SETTINGS, now, group.clone())
            }
            Event::Cluster(_) => Some(LeftOut::default()),
            Event::ClusterProblem(text) => admit(&CLUSTER, now, text.clone()),
            Event::MirrorProblem(text) | Event::MirrorNews(text) => {
                admit(&MIRRORS, now, text.clone())
            }
            Event::BucketProblem(text) => admit(&BUCKET, now, text.clone()),
            _ if self.is_news(now, &event) => {
                self.remember(now, event.clone());
                Some(LeftOut::default())
            }
            _ => None,
        };
        if let Some(left_out) = left_out {
            line(self.shard, &event, left_out);
        }
    }

    fn is_news(&self, now: Instant, event: &Event) -> bool {
        let recent = |said: &Instant| now.since(*said) < REPEAT_AFTER;
        !self.said.iter().any(|(at, said)| recent(at) && said == event)
    }

    fn remember(&mut self, now: Instant, event: Event) {
        if self.said.len() == REMEMBERED {
            self.said.pop_front();
        }
        self.said.push_back((now, event));
    }
}

fn admit<K: Ord>(limiter: &Mutex<Limiter<K>>, now: Instant, subject: K) -> Option<LeftOut> {
    limiter.lock().unwrap_or_else(PoisonError::into_inner).admit(now, subject)
}

/// Logs a disconnect with the address, client id and request, so that an operator can find the
/// client.
fn disconnected(shard: u16, client: &DisconnectedClient, left_out: LeftOut) {
    let (reason, problem, address) = (client.fault.name(), &client.problem, client.peer);
    let client_id = (!client.client.is_empty()).then_some(&*client.client);
    let (api, version) = client.request.unzip();
    let api =
        api.map(|key| ApiKey::from_key(key).map_or_else(|| key.to_string(), |it| it.to_string()));
    let left_out_of_others = (left_out.others > 0).then_some(left_out.others);
    let left_out = (left_out.same > 0).then_some(left_out.same);
    log!(
        warn,
        shard,
        %address,
        client_id,
        api,
        version,
        reason,
        left_out,
        left_out_of_others,
        "client disconnected: {problem}"
    );
}

fn transactions(shard: u16, event: &TransactionEvent, left_out: Option<u64>) {
    match event {
        TransactionEvent::NoTopic { problem } => {
            log!(error, shard, problem, "no transactions: __transaction_state cannot be created");
        }
        TransactionEvent::NotLoaded { partition, problem } => {
            log!(error, shard, partition = partition.get(), problem, "transactions not loaded");
        }
        TransactionEvent::RecordsIgnored { partition, problem } => {
            let partition = partition.get();
            log!(error, shard, partition, problem, "records of transactions ignored");
        }
        TransactionEvent::TimedOut { transactional_id, timeout_ms } => {
            let text = "transaction aborted: it exceeded the producer's transaction.timeout.ms";
            log!(warn, shard, transactional_id, timeout_ms, left_out, "{text}");
        }
        TransactionEvent::MarkerFenced { transactional_id, partition } => {
            let text = "transaction marker refused: the partition has seen a newer epoch";
            log!(warn, shard, transactional_id, partition, left_out, "{text}");
        }
        TransactionEvent::MemoryFull => {
            let remedy = "raise memory.bytes or lower transactional.id.expiration.min.ms";
            log!(warn, shard, "transactional producers refused for lack of memory: {remedy}");
        }
    }
}

fn share_states(shard: u16, event: &ShareStateEvent) {
    match event {
        ShareStateEvent::NoTopic { problem } => {
            log!(error, shard, problem, "no share groups: __share_group_state cannot be created");
        }
        ShareStateEvent::NotLoaded { partition, problem } => {
            log!(error, shard, partition = partition.get(), problem, "share state not loaded");
        }
        ShareStateEvent::RecordsIgnored { partition, problem } => {
            let partition = partition.get();
            log!(error, shard, partition, problem, "records of share state ignored");
        }
    }
}

fn line(shard: ShardId, event: &Event, omitted: LeftOut) {
    let (shard, left_out) = (shard.get(), omitted.total());
    match event {
        Event::ClientDisconnected(client) => disconnected(shard, client, omitted),
        Event::TopicNotCreated { topic, problem } => {
            log!(warn, shard, topic, left_out, "topic not created on demand: {problem}");
        }
        Event::NoDeadLetters { group, topic, problem, dropped: 0 } => {
            log!(warn, shard, group, topic, problem, left_out, "dead letters delayed");
        }
        Event::NoDeadLetters { group, topic, problem, dropped: records } => {
            log!(error, shard, group, topic, records, problem, left_out, "dead letters dropped");
        }
        Event::DeadLetterSettingIgnored { group, problem } => {
            log!(warn, shard, group, problem, "dead letter setting ignored");
        }
        Event::TooManyConnections { address } => {
            log!(warn, shard, %address, "connections refused: see max.connections.per.ip");
        }
        Event::ConnectionsWait => {
            let settings = "max.connections and max.connection.creation.rate";
            log!(warn, shard, "connections wait to be served: see {settings}");
        }
        Event::ProducersWaitForMemory => log!(warn, shard, "{MEMORY_WAIT}"),
        Event::ClockSetForward { by } => log!(warn, shard, ?by, "{CLOCK_SET_FORWARD}"),
        Event::GroupsLost { partition, problem } => {
            log!(error, shard, partition = partition.get(), problem, "groups not loaded");
        }
        Event::GroupRecordsIgnored { partition, problem } => {
            let partition = partition.get();
            log!(error, shard, partition, problem, "records of groups ignored");
        }
        Event::NoOffsetsTopic { problem } => {
            log!(error, shard, problem, "no groups: __consumer_offsets cannot be created");
        }
        Event::Transactions(event) => transactions(shard, event, left_out),
        Event::ShareStates(event) => share_states(shard, event),
        Event::AlterationsUnused { problem } => {
            log!(warn, shard, problem, "not all settings altered by clients are used");
        }
        Event::SettingWithoutEffect { name, reason } => {
            log!(warn, shard, "{name}: accepted, no effect: {reason}");
        }
        Event::Recovered { partitions } => log!(debug, shard, partitions, "recovered"),
        Event::Cluster(text) => log!(info, shard, "{text}"),
        Event::ClusterProblem(text) => log!(warn, shard, "{text}"),
        Event::MirrorProblem(text) => log!(warn, shard, "{}", text.replace(char::is_control, " ")),
        Event::MirrorNews(text) => log!(info, shard, "{}", text.replace(char::is_control, " ")),
        Event::BucketProblem(text) => log!(warn, shard, "tiered storage: {text}"),
        Event::Serving => log!(debug, shard, "serving"),
        Event::Stopping => log!(debug, shard, "stopping"),
        Event::LogDamaged { .. }
        | Event::NotCompacted { .. }
        | Event::Moved { .. }
        | Event::NotMoved { .. }
        | Event::StrayDirectory { .. }
        | Event::StraySegments { .. }
        | Event::DirectoryReplaced { .. }
        | Event::DirectoryOffline { .. }
        | Event::DeviceFull { .. }
        | Event::DeviceHasSpace { .. } => storage(shard, event),
    }
}

fn storage(shard: u16, event: &Event) {
    match event {
        Event::LogDamaged { directory, problem } => {
            log!(error, shard, directory, problem, "log damaged");
        }
        Event::NotCompacted { directory, problem, again: true } => {
            log!(warn, shard, directory, problem, "not compacted now");
        }
        Event::NotCompacted { directory, problem, again: false } => {
            log!(error, shard, directory, problem, "not compacted until the next start");
        }
        Event::Moved { from, to } => log!(info, shard, from, to, "partition moved"),
        Event::NotMoved { directory, to, problem } => {
            log!(warn, shard, directory, to, problem, "partition not moved, to be tried again");
        }
        Event::StrayDirectory { from, to } => {
            log!(warn, shard, from, to, "directory of no topic kept under another name");
        }
        Event::StraySegments { from, to } => log!(warn, shard, from, to, "{STRAY_SEGMENTS}"),
        Event::DirectoryReplaced { directory, partitions } => {
            log!(warn, shard, directory, partitions, "{DIRECTORY_REPLACED}");
        }
        Event::DirectoryOffline { directory, partitions, problem } => {
            log!(error, shard, directory, partitions, problem, "{DIRECTORY_OFFLINE}");
        }
        Event::DeviceFull { directory, free_bytes } => {
            log!(warn, shard, directory, free_bytes, "{DEVICE_FULL}");
        }
        Event::DeviceHasSpace { directory, free_bytes } => {
            log!(info, shard, directory, free_bytes, "device has space again");
        }
        other => unreachable!("{other:?} is not about storage"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_client_repeats_is_said_once_a_minute() {
        let mut log = Log::new(ShardId::FIRST);
        let event = |problem: &str| Event::NoOffsetsTopic { problem: problem.to_owned() };
        let mut lines = 0;
        for second in 0..180 {
            let now = Instant::new(second * 1_000_000_000);
            for _ in 0..100 {
                lines += u32::from(log.is_news(now, &event("why")));
                log.write(now, event("why"));
            }
        }
        assert_eq!(lines, 3);
        for other in 0..1_000 {
            let event = event(&other.to_string());
            assert!(log.is_news(Instant::new(0), &event), "something else");
            log.write(Instant::new(0), event);
        }
        assert_eq!(log.said.len(), REMEMBERED);
    }
}
