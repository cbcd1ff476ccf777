//! Endpoints for interactive queries: which process serves the state of which partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{EndpointPartitions, Ownership, Role, StreamsGroup, Subtopology};
use crate::metadata::Image;

impl StreamsGroup {
    /// Lists each endpoint with its partitions. Threads that share an endpoint are merged.
    pub(super) fn endpoints(&self, image: &Image) -> Vec<EndpointPartitions> {
        let mut endpoints = BTreeMap::<&(String, u16), Vec<Arc<Ownership>>>::new();
        for (id, member) in &self.roster.members {
            if let Some(endpoint) = &member.endpoint {
                endpoints.entry(endpoint).or_default().push(self.roster.ownership(id));
            }
        }
        let all = endpoints.into_iter().map(|(endpoint, threads)| EndpointPartitions {
            endpoint: endpoint.clone(),
            active: self.partitions(&threads, Role::Active, image),
            standby: self.partitions(&threads, Role::Standby, image),
        });
        all.collect()
    }

    fn partitions(
        &self,
        threads: &[Arc<Ownership>],
        role: Role,
        image: &Image,
    ) -> Vec<(String, Vec<i32>)> {
        let mut topics = BTreeMap::<&String, Vec<i32>>::new();
        let tasks = threads.iter().flat_map(|thread| thread.assigned.keys());
        for task in tasks.filter(|task| task.role == role) {
            let topology = self.topology.as_ref();
            let subtopology = topology.and_then(|it| it.subtopologies.get(&task.id.subtopology));
            for name in subtopology.into_iter().flat_map(Subtopology::read) {
                let count = image.topic_named(name).map_or(0, |topic| topic.partitions.len());
                if task.id.partition < count as i32 {
                    topics.entry(name).or_default().push(task.id.partition);
                }
            }
        }
        topics.into_iter().map(|(name, partitions)| (name.clone(), partitions)).collect()
    }
}
