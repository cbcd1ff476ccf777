//! The findings about a mirror, for `mirror status`, `cluster doctor` and the console.

use core::time::Duration;

use super::{CopyFigures, MirrorLag, MirrorStatus, MirroredTopic};
use crate::client::grouped;
use crate::config::{MirrorState, MirrorStop, StopCause};
use crate::insight::doctor::Severity::{Problem, Warning};
use crate::insight::doctor::{Diagnosis, Severity, some_of};
use crate::insight::units;
use crate::types::ColdSort as _;

const LAG_WARNING: Duration = Duration::from_secs(60);
/// A longer lag is a problem, unless the source answers.
const SILENCE_PROBLEM: Duration = Duration::from_secs(300);

impl MirrorStatus {
    /// The problems come first.
    pub fn findings(&self) -> Vec<Diagnosis> {
        // A source that is no longer needed may be gone.
        if self.is_finished() {
            return Vec::new();
        }
        let name = self.name();
        let mut all = self.stops();
        all.extend(self.retention_risks());
        all.extend(self.lagging());
        all.extend(self.waiting());
        all.extend(self.old_offsets());
        all.extend(self.missing_schemas());
        let remedy = format!(
            "the mirror tries again by itself; `millstream mirror resume {name}` takes a new \
             --source or --source-config"
        );
        all.extend(self.problems.iter().map(|it| self.found(Warning, "mirrors", it, &remedy)));
        all.cold_sort_by_key(|it| it.severity);
        all
    }

    /// The reasons why figures are missing.
    pub fn doubts(&self) -> Vec<String> {
        let unreported =
            self.all_topics().filter(|it| !it.is_switched()).flat_map(|it| &it.partitions);
        let count = unreported.filter(|it| it.figures.is_none()).count() as u64;
        let doubt = || format!("no leader has reported {}", units::count(count, "partition"));
        self.gaps.iter().cloned().chain((count > 0).then(doubt)).collect()
    }

    pub fn notes(&self) -> Vec<String> {
        let acls = if self.settings.copies_acls { "" } else { "ACLs, " };
        let mut notes =
            vec![format!("{acls}users, quotas and the settings of groups are not copied")];
        if self.settings.state == MirrorState::Switched {
            notes.push("the mirror is switched, and takes no new topics".to_owned());
        }
        if !self.hidden_topics.is_empty() {
            let topics = units::count(self.hidden_topics.len() as u64, "topic");
            notes.push(format!("the sums include {topics} that ACLs hide from this user"));
        }
        notes
    }

    pub fn summary(&self) -> String {
        match self.all_topics().all(MirroredTopic::is_switched) && self.all_topics().count() > 0 {
            true => "all topics are switched".to_owned(),
            false => format!("a failover now would lose {}", self.lag()),
        }
    }

    /// `topics` is the argument of `--topics`.
    pub fn remedy(&self, cause: StopCause, topics: &str) -> String {
        let command =
            |verb| format!("millstream mirror {verb} {} --topics '{topics}'", self.name());
        let (resume, failover) = (command("resume"), command("failover"));
        let keep = format!("to keep this copy and write to it, run `{failover}`");
        let recopy =
            format!("to delete this copy and copy the source again, run `{resume} --recopy`");
        let skip =
            format!("set mirror.{}.skip.gaps=true for all brokers and run `{resume}`", self.name());
        match cause {
            StopCause::OtherCluster => format!(
                "give the original cluster's address to `{resume} --source HOST:PORT`; or, {keep}"
            ),
            StopCause::Missing => format!("if the topic returns, run `{resume}`; or, {keep}"),
            StopCause::Damaged => format!("repair the source, and run `{resume}`; or, {keep}"),
            StopCause::OldFormat => format!(
                "produce the old messages again and trim the source's topic; then, {recopy}"
            ),
            StopCause::Recreated | StopCause::Truncated | StopCause::Diverged => {
                format!("{keep}; {recopy}")
            }
            StopCause::Overtaken => {
                format!("{keep}; to drop the records that the source has deleted, {skip}; {recopy}")
            }
            StopCause::Compacted => format!(
                "{keep}; to risk missing tombstones and markers, {skip}; or raise \
                 delete.retention.ms at the source, and then, {recopy}"
            ),
        }
    }

    fn found(
        &self,
        severity: Severity,
        check: &'static str,
        text: &str,
        remedy: &str,
    ) -> Diagnosis {
        let finding = format!("mirror {}: {text}", self.name());
        Diagnosis { severity, check, finding, remedy: remedy.to_owned() }
    }

    /// Names the first few topics that are selected; `None` if there is none.
    fn named(&self, is_selected: impl Fn(&MirroredTopic) -> bool) -> Option<String> {
        let hidden = self.hidden_topics.iter().filter(|it| is_selected(it)).count() as u64;
        let hidden = (hidden > 0).then(|| units::count(hidden, "hidden topic"));
        let shown = self.topics.iter().filter(|it| is_selected(it)).map(|it| it.name.as_str());
        Some(some_of(hidden.as_deref().into_iter().chain(shown))).filter(|it| !it.is_empty())
    }

    /// One finding for each cause, since a lost source stops all partitions alike.
    fn stops(&self) -> Vec<Diagnosis> {
        let stopped = self.topics.iter().flat_map(|topic| {
            let stops = topic.partitions.iter().filter_map(|it| Some((it.index, it.stop?)));
            stops.map(move |(index, stop)| (stop.cause.name(), (topic, index, stop)))
        });
        let mut all = Vec::new();
        for (cause, partitions) in grouped(stopped) {
            let name = |(topic, index, _): &(&MirroredTopic, i32, MirrorStop)| {
                format!("{}-{index}", topic.name)
            };
            let Some((first @ (topic, _, stop), others)) = partitions.split_first() else {
                continue;
            };
            let mut text = format!("{} stopped ({cause}): {stop}", name(first));
            if !others.is_empty() {
                text += &format!("; the same cause stopped {}", some_of(others.iter().map(name)));
            }
            let is_one_topic = others.iter().all(|it| it.0.name == topic.name);
            let topics = if is_one_topic { topic.pattern() } else { "TOPIC".to_owned() };
            all.push(self.found(Problem, "mirror-stops", &text, &self.remedy(stop.cause, &topics)));
        }
        let hidden: usize = self.hidden_topics.iter().map(MirroredTopic::stopped_partitions).sum();
        if hidden > 0 {
            let text =
                format!("{} of hidden topics stopped", units::count(hidden as u64, "partition"));
            let remedy = "run `millstream mirror status` as a user who may describe all topics";
            all.push(self.found(Problem, "mirror-stops", &text, remedy));
        }
        all
    }

    fn retention_risks(&self) -> Vec<Diagnosis> {
        let remedy = "raise the retention at the source, or let the mirror catch up: resume it, or \
                      raise mirror.bytes.per.second";
        let due = |it: &MirroredTopic| {
            it.retention_left().filter(|left| Some(*left * 2) <= it.retention_time())
        };
        let by_time =
            self.named(|it| due(it).is_some()).zip(self.all_topics().filter_map(due).min());
        let by_time = by_time.map(|(names, left)| match left.is_zero() {
            true => format!("the source's retention may pass the copy of {names} at any time"),
            false => format!(
                "the source's retention may pass the copy of {names} in {}",
                units::duration(left)
            ),
        });
        let by_size = self.named(MirroredTopic::risks_size_limit).map(|names| {
            format!("the source's retention.bytes may pass the copy of {names} at any time")
        });
        let texts = by_time.into_iter().chain(by_size);
        texts.map(|text| self.found(Warning, "mirror-retention", &text, remedy)).collect()
    }

    fn lagging(&self) -> Option<Diagnosis> {
        let is_late = |it: &MirroredTopic| {
            it.state == MirrorState::Copying && it.running_lag().known_time > LAG_WARNING
        };
        let names = self.named(is_late)?;
        let late = || self.all_topics().filter(|it| is_late(it));
        let lag = MirrorLag::sum(late().map(MirroredTopic::running_lag));
        let is_heard = late().flat_map(MirroredTopic::running).any(CopyFigures::is_confirmed);
        let text = format!("the copy of {names} is behind, and a failover would lose {lag}");
        let remedy = match is_heard {
            true => "if the lag does not fall, check mirror.bytes.per.second, the source's quotas and the network".to_owned(),
            false => format!(
                "check the source and the network; if the source is lost, run `millstream mirror failover {}`",
                self.name()
            ),
        };
        let severity =
            if !is_heard && lag.known_time > SILENCE_PROBLEM { Problem } else { Warning };
        Some(self.found(severity, "mirror-lag", &text, &remedy))
    }

    /// The topics that are neither copied nor writable.
    fn waiting(&self) -> Vec<Diagnosis> {
        let name = self.name();
        let states = [
            (
                MirrorState::Paused,
                "the copy of",
                "is paused",
                format!("run `millstream mirror resume {name}`"),
            ),
            (
                MirrorState::Switching,
                "the switch of",
                "is not complete",
                "it needs a leader and min.insync.replicas for each partition".to_owned(),
            ),
            (
                MirrorState::Draining,
                "the reversal of",
                "is not complete",
                format!("repeat `millstream mirror reverse {name}` at the other cluster"),
            ),
        ];
        let found = states.into_iter().filter_map(|(state, subject, verb, remedy)| {
            let text = format!("{subject} {} {verb}", self.named(|it| it.state == state)?);
            Some(self.found(Warning, "mirrors", &text, &remedy))
        });
        found.collect()
    }

    pub fn missing_schemas(&self) -> Option<Diagnosis> {
        let text = "the source's _schemas is not copied, so a switch leaves the records without the \
                    schemas that their ids name";
        let remedy = "mirror _schemas too, into a cluster without its own; or keep the source's \
                      registry, or copy it with `millstream schemas import` before the switch";
        self.leaves_schemas.then(|| self.found(Warning, "mirrors", text, remedy))
    }

    fn old_offsets(&self) -> Option<Diagnosis> {
        self.all_topics().find(|it| it.state == MirrorState::Copying)?;
        let limit = self.settings.offsets_interval.saturating_mul(3).saturating_add(LAG_WARNING);
        let age = units::duration(self.offsets_wait.filter(|age| *age > limit)?);
        let text = format!(
            "group offsets were not copied for {age}, so consumers would repeat records after a failover"
        );
        let remedy = "check the coordinators of both clusters, and DESCRIBE on the source's groups";
        Some(self.found(Warning, "mirror-lag", &text, remedy))
    }
}

impl MirroredTopic {
    /// The regular expression that selects only this topic.
    pub fn pattern(&self) -> String {
        self.name.replace('.', "[.]")
    }

    /// The time until the source may delete a record that the copy lacks. `None` if no record is
    /// missing, no leader has answered, or the source has no limit by time.
    pub fn retention_left(&self) -> Option<Duration> {
        let lag = self.running_lag();
        self.running().next().filter(|_| lag.records != Some(0))?;
        Some(self.retention_time()?.saturating_sub(lag.known_time))
    }

    fn retention_time(&self) -> Option<Duration> {
        let limits = self.retention.millis.into_iter().chain(self.retention.tombstone_millis);
        limits.min().map(Duration::from_millis)
    }

    /// The source's rate is unknown during a pause. Otherwise a log that is being trimmed is a risk
    /// once the copy lacks half of it.
    fn risks_size_limit(&self) -> bool {
        let lacks_half = |it: &CopyFigures| match (it.source_start, it.source_end) {
            (Some(start @ 1..), Some(end)) => {
                it.known_lag_records() > Some(end.abs_diff(start) / 2)
            }
            _ => false,
        };
        self.retention.bytes.is_some()
            && self.running().any(|it| self.state == MirrorState::Paused || lacks_half(it))
    }

    /// The figures of the partitions that will copy further records.
    fn running(&self) -> impl Iterator<Item = &CopyFigures> {
        let goes_on = matches!(self.state, MirrorState::Copying | MirrorState::Paused);
        let partitions = self.partitions.iter().filter(move |it| goes_on && it.stop.is_none());
        partitions.filter_map(|it| it.figures.as_ref())
    }

    fn running_lag(&self) -> MirrorLag {
        MirrorLag::sum(
            self.partitions.iter().filter(|it| it.stop.is_none()).map(|it| self.lag_of(it)),
        )
    }
}
