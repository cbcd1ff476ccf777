//! Asks every broker about the mirrors, and joins the answers.

use core::time::Duration;
use std::collections::BTreeSet;

use super::{MirrorStatus, MirroredPartition, MirroredTopic};
use crate::client::{ClientError, Cluster, nodes, visibility};
use crate::config::{MirrorSettings, MirrorState, TopicMirror, mirror_setting};
use crate::insight::figures::{self, NodeAnswers};
use crate::insight::units;
use crate::protocol::ErrorCode;
use crate::runtime::{FigureQuery, MirrorFigures, MirrorTopicFigures, NodeMirrors, Status};

impl MirrorStatus {
    /// Reads all mirrors, sorted by name. The brokers build their figures during this call.
    ///
    /// # Errors
    ///
    /// Fails if no broker answers, or the client may not describe the cluster.
    pub fn read_all(cluster: &mut Cluster) -> Result<Vec<Self>, ClientError> {
        let mut all = Self::join(&ask_brokers(cluster)?);
        if !all.is_empty() && visibility::topic_gap(cluster)?.is_some() {
            let visible = cluster.topics()?.into_iter().map(|it| it.name).collect();
            all.iter_mut().for_each(|it| it.show_only(&visible));
        }
        Ok(all)
    }

    /// # Errors
    ///
    /// As for [`Self::read_all`], and if there is no such mirror.
    pub fn read(cluster: &mut Cluster, name: &str) -> Result<Self, ClientError> {
        Self::read_all(cluster)?.into_iter().find(|it| it.name() == name).ok_or_else(|| {
            let name = name.escape_debug();
            ClientError::Invalid(format!("there is no mirror {name}: see `millstream mirror list`"))
        })
    }

    pub(super) fn join(nodes: &NodeAnswers<NodeMirrors>) -> Vec<Self> {
        let newest = nodes.answers.iter().map(|it| &it.1).max_by_key(|it| it.metadata_offset);
        let mirrors = newest.into_iter().flat_map(|it| &it.mirrors);
        mirrors.filter_map(|(name, newest)| Self::of(name, newest, nodes)).collect()
    }

    fn of(name: &str, newest: &MirrorFigures, nodes: &NodeAnswers<NodeMirrors>) -> Option<Self> {
        let settings = MirrorSettings::read_all(&newest.settings).remove(name)?;
        let unaware = MirrorFigures::default();
        let answers = nodes.answers.iter();
        let answers =
            Vec::from_iter(answers.map(|it| (it.0, it.1.mirrors.get(name).unwrap_or(&unaware))));
        let all = || answers.iter().map(|it| it.1);
        let sentences = |of: fn(&MirrorFigures) -> &BTreeSet<String>| {
            BTreeSet::from_iter(all().flat_map(of)).into_iter().map(|it| plain(it)).collect()
        };
        let setting = |key| newest.settings.get(&mirror_setting(name, key)).map(|it| plain(it));
        let topics =
            newest.topics.iter().filter_map(|it| joined_topic(it, settings.state, &answers));
        let offsets_wait =
            all().filter_map(|it| it.offsets_age_millis).max().map(Duration::from_millis);
        let has_offsets = nodes.gaps.is_empty() && all().all(|it| it.has_copied_offsets);
        Some(Self {
            source: setting("bootstrap.servers").unwrap_or_default(),
            topics_pattern: setting("topics"),
            groups_pattern: setting("groups"),
            topics: topics.collect(),
            hidden_topics: Vec::new(),
            offsets_age: offsets_wait.filter(|_| has_offsets),
            offsets_wait,
            topics_age: all()
                .filter_map(|it| it.topics_age_millis)
                .min()
                .map(Duration::from_millis),
            followed_acls: all().find_map(|it| it.followed_acls),
            leaves_schemas: all().any(|it| it.leaves_schemas),
            skipped: sentences(|it| &it.skipped),
            problems: sentences(|it| &it.problems),
            gaps: nodes.gaps.iter().map(|it| plain(it)).collect(),
            is_agreed: all().all(|it| it.settings == newest.settings),
            settings,
        })
    }

    pub(super) fn show_only(&mut self, visible: &BTreeSet<String>) {
        self.hidden_topics = self.topics.extract_if(.., |it| !visible.contains(&it.name)).collect();
        let hidden = self.hidden_topics.iter().map(|it| it.name.clone()).collect();
        withhold(&mut self.problems, |it| mentions(it, &hidden));
        // A skipped topic is not among the mirror's, so it may be hidden without being in `hidden`.
        withhold(&mut self.skipped, |it| mentions(it, &hidden) || !mentions(it, visible));
    }
}

/// Replaces the characters that a terminal would obey.
fn plain(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Whether a word of the sentence is one of the topics, or one of their partitions.
fn mentions(sentence: &str, topics: &BTreeSet<String>) -> bool {
    let mut words = sentence.split(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it));
    words.any(|word| {
        let partition = word.rsplit_once('-').filter(|it| it.1.parse::<u32>().is_ok());
        topics.contains(word) || partition.is_some_and(|it| topics.contains(it.0))
    })
}

fn withhold(sentences: &mut Vec<String>, is_hidden: impl Fn(&str) -> bool) {
    let count = sentences.extract_if(.., |it| is_hidden(it)).count() as u64;
    if count > 0 {
        let lines = units::count(count, "line");
        sentences.push(format!("{lines} that may name topics which ACLs hide from this user"));
    }
}

fn joined_topic(
    (name, newest): (&String, &MirrorTopicFigures),
    mirror_state: MirrorState,
    answers: &[(i32, &MirrorFigures)],
) -> Option<MirroredTopic> {
    let mirror = TopicMirror::read(&newest.settings)?;
    let state = match (mirror.state, mirror_state) {
        (MirrorState::Copying, MirrorState::Paused) => MirrorState::Paused,
        (own, _) => own,
    };
    let copies = answers.iter().filter_map(|(node, it)| Some((*node, it.topics.get(name)?)));
    let copies = Vec::from_iter(copies.filter(|(_, it)| it.id == newest.id));
    let is_mirrored = state != MirrorState::Switched;
    let partitions = (0..).zip(&newest.leaders).map(|(index, leader)| {
        // A deposed leader may still report the partition.
        let led = copies.iter().find(|(node, _)| node == leader && is_mirrored);
        MirroredPartition {
            index,
            leader: (*leader >= 0).then_some(*leader),
            stop: mirror.stopped.get(&index).filter(|_| is_mirrored).copied(),
            figures: led.and_then(|(_, it)| it.partitions.get(&index)).copied(),
        }
    });
    Some(MirroredTopic {
        name: name.clone(),
        id: newest.id.clone(),
        state,
        is_agreed: copies.iter().filter(|it| it.1.settings == newest.settings).count()
            == answers.len(),
        retention: newest.retention,
        copied_bytes: copies.iter().map(|it| it.1.copied_bytes).fold(0, u64::saturating_add),
        partitions: partitions.collect(),
        mirror,
    })
}

fn ask_brokers(cluster: &mut Cluster) -> Result<NodeAnswers<NodeMirrors>, ClientError> {
    let brokers = cluster.brokers()?.clone();
    let mut all = NodeAnswers { answers: Vec::new(), gaps: Vec::new() };
    let mut failure =
        ClientError::refused("no broker is ready", ErrorCode::LeaderNotAvailable.code(), None);
    nodes::briefly(cluster, |cluster| {
        for (node, address) in brokers {
            match ask_broker(cluster, (node, &address)) {
                Ok(answer) => all.answers.push((node, answer)),
                Err(error) if error.is_denial() => return Err(error),
                Err(error) => {
                    all.gaps.push(format!("node {node} has not answered: {}", error.cause()));
                    failure = error;
                }
            }
        }
        if all.answers.is_empty() { Err(failure) } else { Ok(all) }
    })
}

/// Kafka and earlier releases have no mirrors.
fn ask_broker(cluster: &mut Cluster, node: (i32, &str)) -> Result<NodeMirrors, ClientError> {
    match figures::ask(cluster, node, &FigureQuery::Mirrors) {
        // An earlier release and a busy broker refuse the query with the same code.
        Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => {
            let status = figures::ask::<Status>(cluster, node, &FigureQuery::Status)?;
            if status.is_some_and(|it| it.has_mirrors) {
                Err(error)
            } else {
                Ok(NodeMirrors::default())
            }
        }
        answer => Ok(answer?.unwrap_or_default()),
    }
}
