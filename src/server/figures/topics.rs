//! The figures of topics: sizes, rates and clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::PATIENCE;
use super::documents::{ConnectedClient, PartitionExtent, TopicFigures, TopicLoad};
use crate::config::TopicMirror;
use crate::observer::Observer;
use crate::request::TopicUse;
use crate::shard::{ReportScope, TopicClient};
use crate::types::{Map, TopicPartition};

/// A reading that is older than this gives no current rate, and is dropped.
const READING_AGE_MAX: Duration = Duration::from_secs(180);
/// Limit on the clients of one topic that a node lists.
const CLIENTS_MAX: usize = 500;

/// The high watermark and the appended bytes of each led partition.
type PartitionEnds = Map<TopicPartition, (i64, u64)>;

/// Holds the reading of the last query.
#[derive(Debug, Default)]
pub(super) struct TopicMeter(Option<(Instant, PartitionEnds)>);

impl TopicMeter {
    pub(super) fn expire(&mut self) {
        self.0.take_if(|(at, _)| at.elapsed() > READING_AGE_MAX);
    }

    pub(super) fn loads(&mut self, observer: &Observer) -> Option<BTreeMap<Arc<str>, TopicLoad>> {
        let (reports, before) = (observer.report(PATIENCE)?, self.0.take());
        let (mut loads, mut reading) = (BTreeMap::<Arc<str>, TopicLoad>::new(), Map::default());
        let seconds = before.as_ref().map(|(at, _)| at.elapsed().as_secs_f64());
        for it in reports.iter().flat_map(|report| &report.shard.partitions) {
            let load = loads.entry(Arc::clone(&it.topic.name)).or_default();
            load.size_bytes += it.size_bytes;
            load.is_mirrored = TopicMirror::is_mirrored(&it.topic.settings);
            if !it.is_leader {
                continue;
            }
            let (id, end) = (
                TopicPartition { topic: it.topic.id, partition: it.partition },
                it.high_watermark.get(),
            );
            load.records = load.records.saturating_add(end.abs_diff(it.log_start_offset.get()));
            reading.insert(id, (end, it.appended_bytes));
            let last = before.as_ref().and_then(|(_, all)| all.get(&id));
            if let Some(((last_end, last_bytes), seconds)) = last.zip(seconds) {
                *load.records_per_second.get_or_insert(0.0) +=
                    end.saturating_sub(*last_end).max(0) as f64 / seconds;
                *load.bytes_per_second.get_or_insert(0.0) +=
                    it.appended_bytes.saturating_sub(*last_bytes) as f64 / seconds;
            }
        }
        self.0 = Some((Instant::now(), reading));
        Some(loads)
    }
}

pub(super) fn figures(observer: &Observer, name: &str) -> Option<TopicFigures> {
    let scope = ReportScope::Topics(Arc::new(BTreeSet::from([name.to_owned()])));
    let reports = observer.report_on(&scope, PATIENCE)?;
    let led = reports.iter().flat_map(|report| &report.shard.partitions).filter(|it| it.is_leader);
    let settings = led.clone().next().map(|it| &*it.topic.settings);
    let settings = settings.filter(|it| TopicMirror::is_mirrored(it));
    let partitions = led.map(|it| PartitionExtent {
        partition: it.partition.get(),
        start: it.log_start_offset.get(),
        end: it.high_watermark.get(),
        size_bytes: it.size_bytes,
        tier: it.tier.map(|tier| (tier.uploaded_bytes, tier.upload_lag.as_secs())),
    });
    let name: Arc<str> = name.into();
    let connected = observer.read(PATIENCE, move |core| core.shard.clients_of(&name))?;
    let mut counts = BTreeMap::new();
    connected.iter().flatten().for_each(|it| *counts.entry(described(it)).or_default() += 1);
    let clients =
        counts.into_iter().map(|(client, connections)| ConnectedClient { connections, ..client });
    Some(TopicFigures {
        partitions: partitions.collect(),
        clients: clients.take(CLIENTS_MAX).collect(),
        latency: None,
        mirror: settings.and_then(|it| it.get(TopicMirror::NAME).cloned()),
    })
}

fn described(it: &TopicClient) -> ConnectedClient {
    ConnectedClient {
        role: if it.role == TopicUse::Produce { "producer" } else { "consumer" }.to_owned(),
        user: it.principal.name().to_owned(),
        address: it.address.to_string(),
        client: it.client.to_string(),
        software: it
            .software
            .as_ref()
            .map(|it| crate::audit::bounded(&format!("{} {}", it.name, it.version)).to_owned()),
        connections: 0,
    }
}
