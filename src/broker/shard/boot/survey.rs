//! The first shard surveys every partition before the start changes a file, so that a refusal leaves all
//! log directories as they were.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::ASKED;
use crate::io::{DiskError, DiskQueue, DiskResult, FileName};
use crate::log::{Finding, LogSurvey};
use crate::metadata::Image;
use crate::shard::Shard;
use crate::shard::images::directory_name;
use crate::store::{LastUse, Owner, Sources, has_kafka_run, refuse_partitions_of_kafka};
use crate::types::{CollectTree as _, Now, TopicPartition};

const SURVEYS_AT_ONCE: usize = 64;

/// A partition whose directory is surveyed.
#[derive(Debug)]
pub(in crate::shard) struct Surveyed {
    pub(in crate::shard) id: TopicPartition,
    pub(in crate::shard) parent: FileName,
    pub(in crate::shard) name: String,
    last_use: LastUse,
}

#[derive(Debug, Default)]
pub(in crate::shard) struct Survey {
    waiting: VecDeque<(Surveyed, LogSurvey)>,
    /// By the token of their requests.
    running: BTreeMap<u32, (Surveyed, LogSurvey)>,
    started: u32,
    /// The partitions with files to set aside.
    pub(in crate::shard) findings: Vec<(Surveyed, Finding)>,
    /// What the start goes on with; `None` after a refusal.
    rest: Option<(Arc<Image>, Sources)>,
}

impl Shard {
    pub(in crate::shard) fn survey(&mut self, now: Now, image: Arc<Image>, mut sources: Sources) {
        let (root, node) = (self.root(), self.parts.identity.node);
        let boot = self.boot();
        let first = (boot.directory_id, &root, &boot.entries[..]);
        let directories: Vec<_> = std::iter::once(first).chain(boot.others.readable()).collect();
        let own = image.brokers.get(&node).map_or(&[][..], |broker| &broker.log_directories);
        let is_local = |topic: &str, index| image.has_local_replica(topic, index);
        let mut found = BTreeMap::new();
        for (id, path, entries) in directories {
            // Earlier releases note an offline directory only in the image.
            let was_offline = own.iter().any(|it| it.id == id && !it.is_online);
            let last_use = LastUse {
                is_closed: boot.is_closed && !was_offline,
                has_kafka_run: has_kafka_run(entries),
                lacks_logs: boot.wals.is_empty() && !image.is_member,
            };
            let names: BTreeSet<&str> =
                entries.iter().map(|entry| entry.name.as_str()).collect_tree();
            if last_use.has_kafka_run
                && let Some(reason) =
                    refuse_partitions_of_kafka(path, names.iter().copied(), is_local)
            {
                return self.fail(reason);
            }
            found.insert(id, (path, names, last_use));
        }
        let mut waiting = VecDeque::new();
        for topic in image.topics() {
            for (id, state) in topic.states() {
                let Some((parent, names, last_use)) = found.get(&state.log_directory) else {
                    continue;
                };
                let (parent, name, last_use) =
                    ((*parent).clone(), directory_name(topic, id), *last_use);
                let source = sources.partitions.entry(id).or_default();
                source.keep_generation(id, state.replica_generation);
                let survey = source.survey(parent.join(&name), topic.id, last_use);
                let has_directory = names.contains(&*name);
                let mut entry = (Surveyed { id, parent, name, last_use }, survey);
                if !has_directory {
                    entry.1.completed(Err(DiskError::NotFound));
                }
                waiting.push_back(entry);
            }
        }
        boot.survey = Survey { waiting, rest: Some((image, sources)), ..Survey::default() };
        self.continue_survey(now);
    }

    pub(super) fn survey_answered(&mut self, now: Now, token: u32, result: DiskResult) {
        let survey = &mut self.boot().survey;
        let (partition, mut machine) = survey.running.remove(&token).expect("it asked");
        machine.completed(result);
        survey.waiting.push_front((partition, machine));
        self.continue_survey(now);
    }

    fn continue_survey(&mut self, now: Now) {
        let survey = &mut self.director.as_mut().expect("only the first shard boots").boot.survey;
        let mut queue = DiskQueue::new(Owner::Outside(0).encode(), &mut self.disk_requests);
        while survey.running.len() < SURVEYS_AT_ONCE
            && survey.rest.is_some()
            && let Some((partition, machine)) = survey.waiting.pop_front()
        {
            if let Some(op) = machine.ask() {
                let token = ASKED.len() as u32 + survey.started;
                survey.started += 1;
                queue.push(token, op);
                survey.running.insert(token, (partition, machine));
                continue;
            }
            let (directory, finding) = (machine.directory().clone(), machine.finding());
            if let Some(reason) = partition.last_use.refusal(&directory, &finding) {
                survey.rest = None;
                return self.fail(reason);
            }
            if finding != Finding::Fits {
                survey.findings.push((partition, finding));
            }
        }
        if survey.running.is_empty()
            && let Some((image, sources)) = survey.rest.take()
        {
            self.start_quorum(now, Some(&image));
            self.settle_directories(image, sources);
        }
    }
}
