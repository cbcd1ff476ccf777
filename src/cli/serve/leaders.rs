//! Queries the offsets of partitions led by other nodes, to compute the lag of groups that this
//! node coordinates.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use crate::client::{
    ClientError, Cluster, OffsetAt, Patience, TopicInfo, grouped, offsets, timestamps,
};
use crate::config::{BrokerSettings, SecurityOptions};
use crate::runtime::{RemoteLogs, RemoteQuestion};
use crate::security::connector::Connector;
use crate::types::{Address, PartitionIndex, TopicPartition};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The client properties with which this node connects to brokers.
static OPTIONS: OnceLock<SecurityOptions> = OnceLock::new();
/// Kept between queries, because it caches tokens and hashed passwords.
static CONNECTOR: Mutex<Option<Arc<Connector>>> = Mutex::new(None);

/// Makes all later queries use the node's inter-broker protocol and credentials.
pub(super) fn log_in_as(settings: &BrokerSettings) {
    if let Some(to_brokers) = &settings.security.to_brokers {
        OPTIONS.get_or_init(|| settings.client_options(to_brokers));
    }
}

fn client(own: &Address) -> Option<Cluster> {
    let Some(options) = OPTIONS.get() else { return Cluster::new(&own.to_string()).ok() };
    let mut connector = CONNECTOR.lock().unwrap_or_else(PoisonError::into_inner);
    if connector.is_none() {
        *connector = Connector::new(options).ok().map(Arc::new);
    }
    Cluster::secured(&own.to_string(), connector.clone()?).ok()
}

/// Queries the partitions' leaders, first for start and end offsets, then for the timestamp of the
/// first unread record at each committed offset. Results that do not arrive within `limit` are
/// omitted.
pub(super) fn ask(own: &Address, question: &RemoteQuestion<'_>, limit: Duration) -> RemoteLogs {
    let (mut logs, patience) = (RemoteLogs::default(), Patience::new(limit));
    let Some(mut cluster) = client(own) else { return logs };
    cluster.set_timeout(REQUEST_TIMEOUT);
    let (mut topics, mut silent) = (Vec::<TopicInfo>::new(), BTreeSet::from([-1]));
    for (name, committed) in question.iter().take_while(|_| patience.left().is_some()) {
        let mut topic = match cluster.topic(name, false) {
            Ok(topic) => topic,
            Err(ClientError::Rejected { .. }) => {
                // The certificate files may have been renewed, so the next query reads them again.
                CONNECTOR.lock().unwrap_or_else(PoisonError::into_inner).take();
                return logs;
            }
            Err(_) => continue,
        };
        let indexes: BTreeSet<_> = committed.iter().map(|(index, _)| index.get()).collect();
        let mut by_leader = grouped(indexes.into_iter().map(|index| (topic.leader(index), index)));
        by_leader.retain(|leader, _| !silent.contains(leader));
        for (leader, indexes) in by_leader {
            let mut at =
                |at| offsets(&mut cluster, &mut topic, &indexes, at, Patience::new(Duration::ZERO));
            match at(OffsetAt::Start).and_then(|starts| Ok((starts, at(OffsetAt::End)?))) {
                Ok((starts, ends)) => {
                    logs.extents.extend(starts.iter().filter_map(|(index, start)| {
                        let key = (topic.name.clone(), PartitionIndex::new(*index));
                        Some((key, (topic.id, *start, *ends.get(index)?)))
                    }))
                }
                Err(error) => silent.extend(error.code().is_none().then_some(leader)),
            }
        }
        topics.push(topic);
    }
    let committed =
        topics.iter().flat_map(|it| question[&*it.name].iter().map(move |at| (it, *at)));
    for (topic, (partition, offset)) in committed.take_while(|_| patience.left().is_some()) {
        let extent = logs.extents.get(&(topic.name.clone(), partition));
        let Some((_, start, _)) = extent.filter(|(_, _, end)| offset < *end) else { continue };
        let unread = [((0, partition.get()), offset.max(*start))];
        let Ok(found) = timestamps(&mut cluster, core::slice::from_ref(topic), unread) else {
            break;
        };
        let record = (TopicPartition { topic: topic.id, partition }, offset);
        logs.timestamps
            .extend(found.into_values().filter(|at| at.get() >= 0).map(|at| (record, at)));
    }
    logs
}
