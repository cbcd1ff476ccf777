//! `millstream mirror verify`.

mod comparison;
mod followed;
mod records;

use core::time::Duration;
use std::hash::RandomState;
use std::time::Instant;

use clap::Args;

use self::comparison::{SOURCE, TARGET};
use self::followed::{AwaitedOffsets, topic_differences};
use self::records::{PARTITIONS_MAX, TopicTraits, TopicsReader};
use super::logs::topics_by_name;
use super::{MirrorScope, mirrored};
use crate::cli::failure::conclude;
use crate::cli::json::Json;
use crate::cli::output::{Progress, print, print_json};
use crate::cli::{CliError, ReportArgs, units};
use crate::client::{ClientError, Cluster, TopicInfo, configs};
use crate::config::MirrorState;
use crate::insight::mirrors::MirrorStatus;
use crate::protocol::ErrorCode;
use crate::types::Uuid;
use crate::verdict::Verdict;

/// The time for a round of the brokers, after its interval.
const ROUND_TIME: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(60);
const RECHECK_PAUSE: Duration = Duration::from_millis(500);

/// Compare the copy with its source
///
/// Reads the records that both sides should have, and compares them; for a compacted topic,
/// the last value of each key. Also compares topics, settings, group offsets and copied ACLs. The
/// target's brokers read the source for the command. Exits with code 3 on a difference.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror verify old
  millstream mirror verify old --topics 'orders|payments'")]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    scope: MirrorScope,
    #[command(flatten)]
    report: ReportArgs,
}

#[derive(Debug, Default)]
struct VerifyFindings {
    partitions: u64,
    /// The records that are equal on both sides.
    records: u64,
    /// Those of `records` whose timestamps the source's compaction has changed.
    shifted: u64,
    /// The source's offsets after the common range.
    uncopied: u64,
    groups: u64,
    skipped_groups: Vec<String>,
    differences: Vec<String>,
    doubts: Vec<String>,
}

pub(super) fn run(args: &VerifyArgs) -> Result<(), CliError> {
    let mut target = args.report.bootstrap.cluster()?;
    let status = mirrored::read(&mut target, &args.scope)?;
    let mut clusters = [target.mirror_source(&status.settings)?, target];
    let mut findings = VerifyFindings::default();
    for topic in &status.topics {
        let stops = topic.partitions.iter().filter_map(|it| {
            Some(format!("{}-{} has stopped: {}", topic.name, it.index, it.stop?))
        });
        findings.differences.extend(stops);
    }
    match compare_records(&mut clusters, &status, &mut findings) {
        Err(error) if error.code() == Some(ErrorCode::InconsistentClusterId) => {
            findings.differences.push(error.to_string())
        }
        Err(error) => findings.doubts.push(error.to_string()),
        Ok(()) => {
            let failure =
                compare_followed(&mut clusters, &args.scope, &status, &mut findings).err();
            findings.doubts.extend(failure.map(|it| it.to_string()));
        }
    }
    findings.doubts.extend(status.topics.is_empty().then(|| "the mirror has no topics".to_owned()));
    for text in findings.differences.iter_mut().chain(&mut findings.doubts) {
        *text = text.replace(char::is_control, " ");
    }
    conclude(!findings.differences.is_empty(), &findings.doubts, findings.print(args.report.json))
}

fn compare_records(
    clusters: &mut [Cluster; 2],
    status: &MirrorStatus,
    findings: &mut VerifyFindings,
) -> Result<(), ClientError> {
    let (mut originals, mut progress) = (topics_by_name(&mut clusters[SOURCE])?, Progress::new());
    let has_any = status.topics.iter().any(|it| originals.contains_key(&it.name));
    let (mut due, mut partitions) = (Vec::new(), 0);
    for (done, topic) in status.topics.iter().enumerate() {
        progress.show("topics", done, status.topics.len());
        let (name, id) = (&topic.name, topic.mirror.source_topic);
        let Some(original) = originals.remove(name) else {
            // A switched topic may stem from a deleted mirror of this name, with another source.
            if !topic.is_switched() || !has_any {
                findings.differences.push(format!("{name}: the source does not list the topic"));
            }
            continue;
        };
        let is_recreated = original.id != id && ![original.id, id].contains(&Uuid::ZERO);
        // After a switch, `reverse --recopy` recreates the source's topic with the same records.
        if is_recreated && !topic.is_switched() {
            findings.differences.push(format!("{name}: the source's topic was created again"));
        }
        if partitions + original.partitions.len() > PARTITIONS_MAX {
            compare_topics(clusters, core::mem::take(&mut due), findings)?;
            partitions = 0;
        }
        partitions += original.partitions.len();
        let is_switched = topic.is_switched();
        due.push((original, TopicTraits { is_compacted: false, is_switched, is_recreated }));
    }
    compare_topics(clusters, due, findings)
}

/// Compares one topic, or several that are read together.
fn compare_topics(
    clusters: &mut [Cluster; 2],
    topics: Vec<(TopicInfo, TopicTraits)>,
    findings: &mut VerifyFindings,
) -> Result<(), ClientError> {
    if topics.is_empty() {
        return Ok(());
    }
    let (mut originals, mut traits): (Vec<_>, Vec<_>) = topics.into_iter().unzip();
    let target = &mut clusters[TARGET];
    let copies = target.topics_named(&Vec::from_iter(originals.iter().map(|it| &*it.name)))?;
    let mut copies = copies.into_iter().collect::<Result<Vec<_>, _>>()?;
    let policies = configs::topic_values(target, &copies, "cleanup.policy")?;
    for (copy, traits) in copies.iter().zip(&mut traits) {
        traits.is_compacted = policies.get(&copy.name).is_some_and(|it| it.contains("compact"));
    }
    // After a failure, each topic is read alone, so that one cannot hide the others' differences.
    let mut due = Vec::from_iter(core::iter::once(0..copies.len()));
    while let Some(range) = due.pop() {
        let topics = [&mut originals[range.clone()], &mut copies[range.clone()]];
        let (traits, seed) = (&traits[range.clone()], RandomState::new());
        match (TopicsReader { clusters, topics, traits, seed }).compare(findings) {
            Ok(()) => {}
            Err(error @ ClientError::TimedOut { .. }) => return Err(error),
            Err(_) if range.len() > 1 => due.extend(range.rev().map(|at| at..at + 1)),
            Err(error) => findings.doubts.push(format!("{}: {error}", copies[range.start].name)),
        }
    }
    Ok(())
}

fn compare_followed(
    clusters: &mut [Cluster; 2],
    scope: &MirrorScope,
    status: &MirrorStatus,
    findings: &mut VerifyFindings,
) -> Result<(), CliError> {
    let is_idle = !findings.differences.is_empty()
        || status.topics.iter().all(|it| it.state != MirrorState::Copying);
    // A recent change at the source is a difference only after the next round has missed it.
    let lasting = |interval: Duration, find: &mut dyn FnMut() -> Result<Vec<String>, CliError>| {
        let until = Instant::now() + interval.min(WAIT_MAX) + ROUND_TIME;
        loop {
            match find() {
                Ok(found) if !found.is_empty() && !is_idle && Instant::now() < until => {
                    std::thread::sleep(RECHECK_PAUSE)
                }
                result => return result,
            }
        }
    };
    findings.differences.extend(lasting(status.settings.topics_interval, &mut || {
        topic_differences(clusters, scope)
    })?);
    let mut offsets = AwaitedOffsets::read(clusters, status)?;
    findings
        .differences
        .extend(lasting(status.settings.offsets_interval, &mut || offsets.differences(clusters))?);
    (findings.groups, findings.skipped_groups) = (offsets.groups.len() as u64, offsets.skipped);
    Ok(())
}

impl VerifyFindings {
    fn print(&self, as_json: bool) -> Result<(), CliError> {
        let verdict = Verdict::of(!self.differences.is_empty(), &self.doubts);
        if as_json {
            let texts = |all: &[String]| Json::list(all.iter().map(Json::text));
            return print_json(&Json::object([
                ("verdict", Json::Raw(serde_json::json!(verdict).to_string())),
                ("partitions", self.partitions.into()),
                ("equal_records", self.records.into()),
                ("shifted_timestamps", self.shifted.into()),
                ("uncopied_offsets", self.uncopied.into()),
                ("groups", self.groups.into()),
                ("skipped_groups", texts(&self.skipped_groups)),
                ("differences", texts(&self.differences)),
                ("unknown", texts(&self.doubts)),
            ]));
        }
        let mut lines =
            Vec::from_iter(self.differences.iter().map(|it| format!("difference: {it}\n")));
        lines.extend(
            self.doubts
                .iter()
                .filter(|_| verdict == Verdict::Failed)
                .map(|it| format!("unknown: {it}\n")),
        );
        lines.extend(
            self.skipped_groups
                .iter()
                .map(|it| format!("skipped: group {} is in use here\n", it.escape_debug())),
        );
        lines.extend((self.shifted > 0).then(|| {
            let records = units::count(self.shifted, "record");
            format!("note: the source's compaction has shifted the timestamps of {records}\n")
        }));
        let counts = [
            (self.records, "equal record"),
            (self.partitions, "partition"),
            (self.groups, "group"),
            (self.uncopied, "offset"),
        ];
        let [records, partitions, groups, uncopied] =
            counts.map(|(count, noun)| units::count(count, noun));
        print(
            lines.concat()
                + &format!(
                    "{verdict}: {records} in {partitions}; {groups} compared; {uncopied} not copied yet\n"
                ),
        )
    }
}
