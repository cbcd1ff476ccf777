//! Queries the offsets of partitions led by other nodes, to compute the lag of groups that this
//! node coordinates.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use crate::client::{Cluster, OffsetAt, Patience, TopicInfo, offsets, timestamps};
use crate::runtime::{RemoteLogs, RemoteQuestion};
use crate::types::{Address, PartitionIndex, TopicPartition};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Queries the partitions' leaders, first for start and end offsets, then for the timestamp of the
/// first unread record at each committed offset. Results that do not arrive within `limit` are
/// omitted.
pub(super) fn ask(own: &Address, question: &RemoteQuestion<'_>, limit: Duration) -> RemoteLogs {
    let (mut logs, patience) = (RemoteLogs::default(), Patience::new(limit));
    let Ok(mut cluster) = Cluster::new(&own.to_string()) else { return logs };
    cluster.set_timeout(REQUEST_TIMEOUT);
    let (mut topics, mut silent) = (Vec::<TopicInfo>::new(), BTreeSet::from([-1]));
    for (name, committed) in question.iter().take_while(|_| patience.left().is_some()) {
        let Ok(mut topic) = cluster.topic(name, false) else { continue };
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for index in committed.iter().map(|(index, _)| index.get()).collect::<BTreeSet<_>>() {
            by_leader.entry(topic.leader(index)).or_default().push(index);
        }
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
        let Ok(found) = timestamps(&mut cluster, topic, [(partition.get(), offset.max(*start))])
        else {
            break;
        };
        let record = (TopicPartition { topic: topic.id, partition }, offset);
        logs.timestamps
            .extend(found.into_values().filter(|at| at.get() >= 0).map(|at| (record, at)));
    }
    logs
}
