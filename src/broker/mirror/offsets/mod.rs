//! Copies the offsets of the groups that this broker coordinates.
//!
//! A round reads the source's offsets, and asks the coordinators here which of them differ. Only
//! for those does it check the source's topic ids, find the high watermarks, and commit.

mod committing;
mod fetching;
mod history;
mod shares;
#[cfg(test)]
mod tests;

use core::mem::take;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use self::committing::OffsetCommits;
use self::fetching::{FetchedOffsets, OffsetFetches, SentOffsetFetch};
use self::history::OffsetHistory;
use self::shares::{ShareCopier, ShareStarts};
use super::MirrorReport;
use super::rounds::source::{error_name, metadata_call};
use super::rounds::{
    RoundAge, RoundProgress, RoundWork, SyncAnswer, SyncFacts, SyncOutput, SyncRound,
};
use crate::config::MirrorSettings;
use crate::metadata::{Image, OFFSETS_TOPIC};
use crate::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use crate::protocol::{Call, CallResult, ErrorCode};
use crate::record::coordinator_partition;
use crate::types::{Address, CollectTree as _, NodeId, TopicPartition};

/// The limit of the history, and of the offsets that one round holds.
const MEMORY_BYTES_MAX: usize = 128 << 20;
const TOO_MANY: &str =
    "the source has too many group offsets: narrow the mirror's pattern of groups";
const LOOKUPS_MAX: usize = 256;

type OffsetRound = SyncRound<OffsetWait>;

#[derive(Debug)]
pub enum OffsetWait {
    Brokers,
    Groups(Address),
    Coordinator(Arc<str>),
    Offsets(SentOffsetFetch),
    Topics,
    End(TopicPartition),
    ShareStarts(Arc<str>),
    ShareCopy(Arc<str>, ShareStarts),
    /// A comparison or a commit of `rows` offsets, of which `falls` were seen to fall.
    Copy {
        group: Arc<str>,
        rows: usize,
        falls: Vec<TopicPartition>,
    },
}

/// The state of one round.
#[derive(Debug, Default)]
struct OffsetPass {
    /// Set while the lists of groups are read.
    is_listing: bool,
    /// Known groups that no broker has listed. They are deleted, or their coordinator is away.
    unlisted: Vec<Arc<str>>,
    fetches: OffsetFetches,
    commits: OffsetCommits,
}

#[derive(Debug, Default)]
pub struct OffsetCopier {
    pass: OffsetPass,
    history: OffsetHistory,
    shares: ShareCopier,
    /// The partitions of `__consumer_offsets` that this broker leads; `None` without that topic.
    led: Option<BTreeSet<TopicPartition>>,
    /// Set once the source has refused to describe its `__consumer_offsets`.
    hides_offsets_topic: bool,
}

/// The group's partition of `__consumer_offsets`, and its leader.
fn coordinator_of(facts: &SyncFacts<'_>, group: &str) -> Option<(TopicPartition, NodeId)> {
    let (topic, _) = facts.topics.named(OFFSETS_TOPIC)?;
    let partition = coordinator_partition(group, topic.partitions.len().max(1) as i32);
    let leader = topic.partitions.get(partition.get() as usize)?.leader;
    Some((TopicPartition { topic: topic.id, partition }, leader))
}

fn fail_group(round: &mut OffsetRound, group: &str, code: i16) {
    let cause = match code == ErrorCode::GroupAuthorizationFailed.code() {
        true => "allow DESCRIBE on the group, or narrow the mirror's pattern of groups".to_owned(),
        false => error_name(code),
    };
    let group = group.escape_debug();
    round.fail(format_args!("cannot read the offsets of group {group} at the source: {cause}"));
}

impl RoundWork for OffsetCopier {
    type Wait = OffsetWait;
    const FINDS_TOPICS: bool = false;

    fn runs_on(image: &Image, node: NodeId) -> bool {
        image.brokers.contains_key(&node)
    }

    fn interval(mirror: &MirrorSettings) -> Duration {
        mirror.offsets_interval
    }

    fn has_new_duties(&mut self, facts: &SyncFacts<'_>) -> bool {
        let led = facts.topics.named(OFFSETS_TOPIC).map(|(topic, _)| {
            topic
                .states()
                .filter(|(_, it)| it.leader == facts.node)
                .map(|(id, _)| id)
                .collect_tree()
        });
        core::mem::replace(&mut self.led, led) != self.led
    }

    fn begin(&mut self, facts: &SyncFacts<'_>, round: &mut OffsetRound) {
        self.pass = OffsetPass::default();
        self.shares.begin_round();
        let names: &[&str] = if self.hides_offsets_topic { &[] } else { &[OFFSETS_TOPIC] };
        round.call(facts.any_source, metadata_call(Some(names)), OffsetWait::Brokers);
    }

    fn answered(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        wait: OffsetWait,
        answer: SyncAnswer<'_>,
    ) {
        use SyncAnswer::Source;
        let OffsetPass { fetches, commits, .. } = &mut self.pass;
        match (wait, answer) {
            (OffsetWait::Brokers, Source(result)) => self.brokers_listed(facts, round, result),
            (OffsetWait::Groups(broker), Source(result)) => {
                self.groups_listed(facts, round, &broker, result)
            }
            (OffsetWait::Coordinator(group), Source(result)) => {
                self.coordinator_found(facts, round, group, result)
            }
            (OffsetWait::Offsets(sent), Source(result)) => {
                fetches.answered(
                    round,
                    sent,
                    result,
                    &mut |round, fetched: FetchedOffsets<'_, '_>| {
                        let group = Arc::clone(fetched.group);
                        let (offsets, has_pending) = self.history.read(facts, round, fetched);
                        commits.add(round, &group, offsets);
                        has_pending
                    },
                );
            }
            (OffsetWait::Topics, Source(result)) => commits.topics_listed(facts, round, result),
            (OffsetWait::End(id), SyncAnswer::End(end)) => commits.end_found(facts, round, id, end),
            (OffsetWait::ShareStarts(group), Source(result)) => {
                commits.want_ends(self.shares.described(facts, round, group, result))
            }
            (OffsetWait::ShareCopy(group, starts), SyncAnswer::Groups(response)) => {
                self.shares.coordinator_answered(round, (group, starts), *response)
            }
            (OffsetWait::Copy { group, rows, mut falls }, SyncAnswer::Groups(response)) => {
                let asked = (rows, &mut falls);
                if commits.coordinator_answered(facts, round, &group, asked, *response) {
                    self.history.forget_falls(&group, &falls);
                }
            }
            (wait, answer) => unreachable!("{wait:?} was answered by {answer:?}"),
        }
    }

    fn advance(&mut self, facts: &SyncFacts<'_>, round: &mut OffsetRound) -> RoundProgress {
        let pass = &mut self.pass;
        pass.fetches.send(round);
        pass.commits.compare(facts, round);
        self.shares.read_some(round);
        if round.in_flight() == 0 && take(&mut pass.is_listing) {
            pass.unlisted = self.history.unlisted(facts, round.began);
        }
        while round.in_flight() < LOOKUPS_MAX
            && let Some(group) = pass.unlisted.pop()
        {
            let call =
                Call::new(0..=3, &FindCoordinatorRequest { key: &group, ..Default::default() });
            round.call(facts.any_source, call, OffsetWait::Coordinator(group));
        }
        let progress = pass.commits.commit(facts, round, (&pass.fetches, &mut self.shares));
        if progress == RoundProgress::Ended {
            *pass = OffsetPass::default();
        }
        progress
    }

    fn report(&self, age: RoundAge, report: &mut MirrorReport) {
        (report.offsets_age, report.has_copied_offsets) = (Some(age.age), age.is_complete);
    }
}

impl OffsetCopier {
    fn brokers_listed(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        result: CallResult<'_>,
    ) {
        let Some(response) = round.metadata(result) else { return };
        if response.brokers.len() != facts.source_brokers.len() {
            round.fail("a broker of the source has no valid address, so its groups are unknown");
        }
        if let Some(topic) = response.topics.iter().find(|it| it.name == Some(OFFSETS_TOPIC)) {
            self.hides_offsets_topic =
                topic.error_code == ErrorCode::TopicAuthorizationFailed.code();
            if topic.partitions.iter().any(|it| it.leader_id < 0) {
                round.fail("some groups of the source have no coordinator");
            }
        }
        self.pass.is_listing = true;
        round.list_groups(facts, |broker| OffsetWait::Groups(broker.clone()));
    }

    fn groups_listed(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        broker: &Address,
        result: CallResult<'_>,
    ) {
        for listed in round.listed_groups(result) {
            let (group, shown) = (listed.group_id, listed.group_id.escape_debug());
            let leader = coordinator_of(facts, group).map(|(_, leader)| leader);
            if leader.is_some_and(|it| it != facts.node && it.get() >= 0)
                || !facts.mirror.takes_group(group)
            {
                continue;
            }
            let types = [listed.group_type, listed.protocol_type];
            if leader.is_none() {
                round.push(SyncOutput::CreateOffsetsTopic);
                return round
                    .fail("__consumer_offsets is not created yet: the broker's log has the cause");
            } else if leader != Some(facts.node) {
                round.fail(format_args!("group {shown} has no coordinator here"));
            } else if types.iter().any(|it| it.eq_ignore_ascii_case("share")) {
                self.shares.listed(round, broker, group);
            } else if let Some((group, rows)) = self.history.listed(round, group) {
                self.pass.fetches.add(broker, group, rows);
            }
        }
    }

    fn coordinator_found(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        group: Arc<str>,
        result: CallResult<'_>,
    ) {
        let Some(found) = round.decoded::<FindCoordinatorResponse<'_>>(result) else {
            return self.pass.unlisted.clear();
        };
        match (found.error_code, facts.source_brokers.get(&NodeId::new(found.node_id))) {
            (0, Some(broker)) => self.pass.fetches.add(broker, group, 0),
            (0, None) => fail_group(round, &group, ErrorCode::CoordinatorNotAvailable.code()),
            (code, _) => fail_group(round, &group, code),
        }
    }
}
