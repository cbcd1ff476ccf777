//! Inspects every partition directory before startup changes any file, so that a refused startup
//! leaves all log directories untouched.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::{BOOT_DISK, BOOT_REQUESTS, Boot};
use crate::io::{DiskError, DiskResult, FileName};
use crate::log::{Finding, LogSurvey};
use crate::metadata::Image;
use crate::node::directory_name;
use crate::store::{LastUse, Sources, has_kafka_run, refuse_partitions_of_kafka};
use crate::types::{CollectTree as _, TopicPartition};

const SURVEYS_AT_ONCE: usize = 64;

#[derive(Debug)]
pub(super) struct Surveyed {
    pub(super) id: TopicPartition,
    pub(super) parent: FileName,
    pub(super) name: String,
    last_use: LastUse,
    /// Set if the logged entries need a lost checkpoint. An empty directory then does not fit either.
    lacks_beginning: bool,
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    waiting: VecDeque<(Surveyed, LogSurvey)>,
    /// Partition inspections with a disk request in flight, by request token.
    running: BTreeMap<u32, (Surveyed, LogSurvey)>,
    started: u32,
    /// The partitions with files to set aside.
    pub(super) findings: Vec<(Surveyed, Finding)>,
    /// State with which startup resumes; `None` if startup was refused.
    rest: Option<(Arc<Image>, Sources)>,
}

impl Boot {
    pub(super) fn survey(&mut self, image: Arc<Image>, mut sources: Sources) {
        let (root, node) = (self.root.clone(), self.node);
        let first = (self.directory_id, &root, &self.entries[..]);
        let directories: Vec<_> = std::iter::once(first).chain(self.others.readable()).collect();
        let own = image.brokers.get(&node).map_or(&[][..], |broker| &broker.log_directories);
        let is_local = |topic: &str, index| image.has_local_replica(topic, index);
        let mut found = BTreeMap::new();
        for (id, path, entries) in directories {
            // Also check the metadata: earlier releases did not note in the clean-shutdown marker
            // that a log directory was offline.
            let was_offline = own.iter().any(|it| it.id == id && !it.is_online);
            let last_use = LastUse {
                is_closed: self.is_closed && !was_offline,
                has_kafka_run: has_kafka_run(entries),
                lacks_logs: (self.wals.is_empty() && !image.is_member)
                    || sources.lost_lanes.contains(&id),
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
                let (parent, name, mut last_use) =
                    ((*parent).clone(), directory_name(topic, id), *last_use);
                let source = sources.partitions.entry(id).or_default();
                source.keep_generation(id, state.replica_generation);
                last_use.lacks_logs |= sources.has_lost_checkpoint && source.record_bytes.is_none();
                let lacks_beginning = sources.has_lost_checkpoint && source.lacks_beginning();
                let survey = source.survey(parent.join(&name), topic.id, last_use);
                let has_directory = names.contains(&*name);
                let mut entry = (Surveyed { id, parent, name, last_use, lacks_beginning }, survey);
                if !has_directory {
                    entry.1.completed(Err(DiskError::NotFound));
                }
                waiting.push_back(entry);
            }
        }
        self.survey = Survey { waiting, rest: Some((image, sources)), ..Survey::default() };
        self.continue_survey();
    }

    pub(super) fn survey_answered(&mut self, token: u32, result: DiskResult) {
        let survey = &mut self.survey;
        let (partition, mut machine) = survey.running.remove(&token).expect("it asked");
        machine.completed(result);
        survey.waiting.push_front((partition, machine));
        self.continue_survey();
    }

    fn continue_survey(&mut self) {
        while self.survey.running.len() < SURVEYS_AT_ONCE
            && self.survey.rest.is_some()
            && let Some((partition, machine)) = self.survey.waiting.pop_front()
        {
            if let Some(op) = machine.ask() {
                let token = BOOT_REQUESTS.len() as u32 + self.survey.started;
                self.survey.started += 1;
                self.ask_disk(BOOT_DISK, token, op);
                self.survey.running.insert(token, (partition, machine));
                continue;
            }
            let (directory, mut finding) = (machine.directory().clone(), machine.finding());
            if partition.lacks_beginning && finding == Finding::Fits {
                finding = Finding::StrayDirectory;
            }
            if let Some(reason) = partition.last_use.refusal(&directory, &finding) {
                self.survey.rest = None;
                return self.fail(reason);
            }
            if finding != Finding::Fits {
                self.survey.findings.push((partition, finding));
            }
        }
        if self.survey.running.is_empty()
            && let Some((image, sources)) = self.survey.rest.take()
        {
            self.trim_logs(image, sources);
        }
    }
}
