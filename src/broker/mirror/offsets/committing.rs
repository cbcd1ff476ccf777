//! Compares the source's offsets with those here, and commits the ones that differ.

use core::mem::take;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::fetching::OffsetFetches;
use super::shares::ShareCopier;
use super::{MEMORY_BYTES_MAX, OffsetRound, OffsetWait, TOO_MANY, coordinator_of};
use crate::coordinator::group::{
    CopiedOffset, GroupError, OffsetCopy, OffsetLowering, Request, Response,
};
use crate::mirror::rounds::source::metadata_call;
use crate::mirror::rounds::{RoundProgress, SyncFacts, SyncOutput};
use crate::planted::{Bug, planted};
use crate::protocol::{CallResult, ErrorCode};
use crate::types::{CollectTree as _, Offset, TopicPartition, Uuid};

/// A commit stays far below the default of `max.message.bytes`.
const COMMIT_BYTES_MAX: usize = 256 << 10;
/// The size of a record with the longest topic name, without its group and metadata.
const RECORD_BYTES: usize = 320;
/// These limits on the work in flight also bound the work of a turn.
const ROWS_MAX: usize = 1024;
const REQUESTS_MAX: usize = 256;
const END_QUESTIONS_MAX: usize = 512;

type GroupPiece = (Arc<str>, Vec<CopiedOffset>);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum CommitStage {
    #[default]
    Comparing,
    CheckingTopics,
    FindingEnds,
    Committing,
}

#[derive(Debug, Default)]
pub(super) struct OffsetCommits {
    stage: CommitStage,
    uncompared: VecDeque<GroupPiece>,
    differing: VecDeque<GroupPiece>,
    bytes: usize,
    rows_in_flight: usize,
    requests_in_flight: usize,
    /// The partitions of `differing` and of share groups whose high watermarks are yet to be asked for.
    wanted_ends: BTreeSet<TopicPartition>,
    ends: BTreeMap<TopicPartition, Offset>,
}

impl OffsetCommits {
    pub(super) fn add(
        &mut self,
        round: &mut OffsetRound,
        group: &Arc<str>,
        offsets: Vec<CopiedOffset>,
    ) {
        let (mut piece, mut piece_bytes) = (Vec::new(), 0);
        for offset in offsets {
            self.bytes += size_of::<CopiedOffset>() + offset.metadata.len();
            if self.bytes > MEMORY_BYTES_MAX {
                return round.fail(TOO_MANY);
            }
            piece_bytes += RECORD_BYTES + group.len() + offset.metadata.len();
            piece.push(offset);
            if piece_bytes >= COMMIT_BYTES_MAX {
                self.uncompared.push_back((Arc::clone(group), take(&mut piece)));
                piece_bytes = 0;
            }
        }
        self.uncompared.extend((!piece.is_empty()).then(|| (Arc::clone(group), piece)));
    }

    pub(super) fn want_ends(&mut self, partitions: Vec<TopicPartition>) {
        self.wanted_ends.extend(partitions);
    }

    fn has_room(&self) -> bool {
        self.rows_in_flight < ROWS_MAX && self.requests_in_flight < REQUESTS_MAX
    }

    pub(super) fn compare(&mut self, facts: &SyncFacts<'_>, round: &mut OffsetRound) {
        while self.has_room()
            && let Some(piece) = self.uncompared.pop_front()
        {
            self.ask(facts, round, piece);
        }
    }

    fn ask(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        (group, offsets): GroupPiece,
    ) {
        let Some((id, _)) = coordinator_of(facts, &group) else { return round.fail_silently() };
        let falls = offsets.iter().filter(|it| it.lowers == OffsetLowering::All);
        let falls = falls.map(|it| it.id).collect();
        let wait = OffsetWait::Copy { group: Arc::clone(&group), rows: offsets.len(), falls };
        self.rows_in_flight += offsets.len();
        self.requests_in_flight += 1;
        let only_compares = self.stage == CommitStage::Comparing;
        let request = Box::new(Request::CopyOffsets(OffsetCopy { group, offsets, only_compares }));
        round.ask(wait, |token| SyncOutput::AskGroups { id, request, token });
    }

    /// Returns whether the request's offsets are dealt with for good. It removes from `falls` those
    /// that are still to be committed.
    pub(super) fn coordinator_answered(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        group: &Arc<str>,
        (rows, falls): (usize, &mut Vec<TopicPartition>),
        response: Response,
    ) -> bool {
        self.rows_in_flight -= rows;
        self.requests_in_flight -= 1;
        let Response::CopyOffsets(result) = response else {
            unreachable!("a copy was answered by {response:?}")
        };
        let shown = group.escape_debug();
        match result {
            Ok(_) if self.stage == CommitStage::Committing => {}
            Ok(compared) => {
                if compared.is_ahead {
                    round.skip(format_args!(
                        "group {shown} keeps offsets that are above the source's"
                    ));
                }
                if compared.has_waiting_fall {
                    let reason = "have fallen, and wait for a check of the records";
                    round.hold_back(None, format_args!("offsets of group {shown} {reason}"));
                }
                let in_use: BTreeSet<Uuid> =
                    compared.in_use.iter().map(|it| it.topic).collect_tree();
                for topic in in_use.iter().filter_map(|it| facts.image.topic(*it)) {
                    round.skip(format_args!(
                        "group {shown} is not copied for topic {}, which its members read here",
                        topic.name
                    ));
                }
                falls.retain(|it| in_use.contains(&it.topic));
                if !compared.differing.is_empty() {
                    self.wanted_ends.extend(compared.differing.iter().map(|it| it.id));
                    self.differing.push_back((Arc::clone(group), compared.differing));
                }
            }
            Err(GroupError::NonEmptyGroup) => {
                round.skip(format_args!("group {shown} is not copied, since it has members here"))
            }
            Err(GroupError::IsShareGroup) => round
                .skip(format_args!("group {shown} is not copied, since it is a share group here")),
            Err(error) => {
                round.fail(format_args!("cannot commit the offsets of group {shown}: {error:?}"));
                return false;
            }
        }
        true
    }

    /// Runs the stages after the comparison. Each begins when the round has nothing in flight.
    pub(super) fn commit(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        (fetches, shares): (&OffsetFetches, &mut ShareCopier),
    ) -> RoundProgress {
        if round.in_flight() == 0 {
            self.stage = match self.stage {
                _ if self.differing.is_empty() && !shares.has_changes() => {
                    return RoundProgress::Ended;
                }
                CommitStage::Comparing => {
                    let topics =
                        self.wanted_topics().into_iter().filter_map(|it| facts.image.topic(it));
                    let names = Vec::from_iter(topics.map(|it| &*it.name));
                    for broker in fetches.coordinators() {
                        round.call(broker, metadata_call(Some(&names)), OffsetWait::Topics);
                    }
                    CommitStage::CheckingTopics
                }
                _ if self.wanted_ends.is_empty() => CommitStage::Committing,
                _ => CommitStage::FindingEnds,
            };
        }
        while self.stage == CommitStage::FindingEnds
            && round.in_flight() < END_QUESTIONS_MAX
            && let Some(id) = self.wanted_ends.pop_first()
        {
            round.ask(OffsetWait::End(id), |token| SyncOutput::AskEnd { id, token });
        }
        while self.stage == CommitStage::Committing
            && self.has_room()
            && let Some((group, mut offsets)) = self.differing.pop_front()
        {
            offsets.retain_mut(|it| {
                let Some(end) = self.ends.get(&it.id) else { return false };
                if !planted(Bug::MirrorOffsetBeyondEnd) {
                    it.offset = it.offset.min(*end);
                }
                true
            });
            self.ask(facts, round, (group, offsets));
        }
        if self.stage == CommitStage::Committing {
            shares.write_some(facts, round, &self.ends);
        }
        RoundProgress::Waits
    }

    fn wanted_topics(&self) -> BTreeSet<Uuid> {
        self.wanted_ends.iter().map(|it| it.topic).collect_tree()
    }

    /// Offsets are read by name. They are the copied topic's if their coordinators have it
    /// afterwards. Another broker may not know yet that the topic was recreated.
    pub(super) fn topics_listed(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        result: CallResult<'_>,
    ) {
        let Some(listed) = round.listed_topics(result) else { return self.differing.clear() };
        let mut confirmed = self.wanted_topics();
        confirmed.retain(|id| {
            let copy = facts.image.topic(*id).and_then(|it| facts.copy_named(&it.name));
            let Some((topic, copy)) = copy else { return false };
            let name = &*topic.name;
            let is_same = listed
                .get(name)
                .is_some_and(|it| it.continues(copy.source_topic, topic.partitions.len()));
            if !is_same {
                let cause = "it is missing or recreated at the source";
                round.fail(format_args!("no offsets are copied for topic {name}: {cause}"));
            }
            is_same
        });
        self.wanted_ends.retain(|it| confirmed.contains(&it.topic));
    }

    pub(super) fn end_found(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        id: TopicPartition,
        end: Result<Offset, ErrorCode>,
    ) {
        match (end, facts.image.topic(id.topic)) {
            (Ok(end), _) => _ = self.ends.insert(id, end),
            (Err(error), Some(topic)) => round.fail(format_args!(
                "cannot copy offsets for topic {}, since a high watermark here is unknown: {error}",
                topic.name
            )),
            (Err(_), None) => {}
        }
    }
}
