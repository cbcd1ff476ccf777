//! The source is Kafka 2.8 at 80 ms of round trip. `tests/executable/mirror` has a later one.

use core::time::Duration;

use super::OffsetCopier;
use crate::config::TopicMirror;
use crate::coordinator::group::{
    CommitPartition, CommitRequest, CommitTopic, ConsumerHeartbeatRequest, CopiedOffset,
    FetchGroup, FetchRequest, OffsetCopy, OffsetLowering, Request, Response,
};
use crate::mirror::rounds::fixture::{
    RoundFixture, SOURCE_ID, ScriptedSource, encoded, metadata_response,
};
use crate::prng::Prng;
use crate::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
};
use crate::protocol::messages::find_coordinator::FindCoordinatorResponse;
use crate::protocol::messages::list_groups::{ListGroupsResponse, ListedGroup};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use crate::protocol::{ApiKey, Array, ErrorCode, Message as _};
use crate::types::{LeaderEpoch, Offset, Uuid};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The groups `0`, `1` and so on all have the same offset.
#[derive(Default)]
struct GroupSource {
    groups: usize,
    protocol_type: &'static str,
    offset: i64,
    topic_id: Uuid,
    /// The broker at the bootstrap address still has the topic with `SOURCE_ID`.
    has_stale_bootstrap: bool,
    is_stale: bool,
    is_pending: bool,
    list_error: i16,
    coordinator_error: i16,
    damage: Option<Prng>,
}

impl GroupSource {
    fn share_starts(&self, version: i16) -> Vec<u8> {
        let partitions = [DescribeShareGroupOffsetsResponsePartition {
            start_offset: self.offset,
            ..Default::default()
        }];
        let topics = [DescribeShareGroupOffsetsResponseTopic {
            topic_name: "t",
            topic_id: self.topic_id,
            partitions: Array::new(&partitions),
        }];
        let topics = Array::new(&topics);
        let groups = [DescribeShareGroupOffsetsResponseGroup { topics, ..Default::default() }];
        let groups = Array::new(&groups);
        encoded(&DescribeShareGroupOffsetsResponse { groups, ..Default::default() }, version)
    }
}

impl ScriptedSource for GroupSource {
    fn newest_version(&self, api: ApiKey) -> i16 {
        match api {
            ApiKey::Metadata => 11,
            ApiKey::OffsetFetch => 7,
            _ => 3,
        }
    }

    fn addressed(&mut self, is_bootstrap: bool) {
        self.is_stale = is_bootstrap && self.has_stale_bootstrap;
    }

    fn respond(&mut self, api: ApiKey, version: i16, request: &[u8]) -> Vec<u8> {
        let mut body = match api {
            ApiKey::Metadata if self.is_stale => {
                metadata_response(version, request, &["t"], SOURCE_ID)
            }
            ApiKey::Metadata => metadata_response(version, request, &["t"], self.topic_id),
            ApiKey::ListGroups => {
                let names = Vec::from_iter((0..self.groups).map(|it| it.to_string()));
                let (protocol_type, error_code) = (self.protocol_type, self.list_error);
                let groups = Vec::from_iter(names.iter().map(|group_id| ListedGroup {
                    group_id,
                    protocol_type,
                    ..Default::default()
                }));
                encoded(
                    &ListGroupsResponse {
                        error_code,
                        groups: Array::new(&groups),
                        ..Default::default()
                    },
                    version,
                )
            }
            ApiKey::DescribeShareGroupOffsets => self.share_starts(version),
            ApiKey::FindCoordinator => encoded(
                &FindCoordinatorResponse {
                    error_code: self.coordinator_error,
                    ..Default::default()
                },
                version,
            ),
            _ => {
                let is_withheld = self.is_pending
                    && OffsetFetchRequest::decode(request, version).unwrap().require_stable;
                let (committed_offset, error_code) = if is_withheld {
                    (-1, ErrorCode::UnstableOffsetCommit.code())
                } else {
                    (self.offset, 0)
                };
                let partitions = [OffsetFetchResponsePartition {
                    committed_offset,
                    error_code,
                    ..Default::default()
                }];
                let topics =
                    [OffsetFetchResponseTopic { name: "t", partitions: Array::new(&partitions) }];
                let topics = Array::new(&topics[..self.groups.min(1)]);
                encoded(&OffsetFetchResponse { topics, ..Default::default() }, version)
            }
        };
        if let Some(prng) = &mut self.damage {
            let at = prng.below(2 * body.len() as u64) as usize;
            body.iter_mut().skip(at).take(1).for_each(|it| *it = prng.below(256) as u8);
        }
        body
    }
}

type OffsetFixture = RoundFixture<OffsetCopier, GroupSource>;

impl OffsetFixture {
    /// The group `0` has the offset 50 on both sides.
    fn copied() -> Self {
        let mut it =
            Self::new(GroupSource { groups: 1, topic_id: SOURCE_ID, ..Default::default() }, &[]);
        assert_eq!([0, 50].map(|offset| it.after_commit_of(offset)), [Some(0), Some(50)]);
        it
    }

    fn after_commit_of(&mut self, offset: i64) -> Option<i64> {
        self.source.offset = offset;
        self.run_seconds(6);
        self.offset()
    }

    fn offset(&mut self) -> Option<i64> {
        let groups = vec![FetchGroup {
            group: "0".to_owned(),
            member_id: None,
            member_epoch: -1,
            topics: None,
        }];
        let Some(Response::Fetch(groups)) =
            self.ask(Request::Fetch(FetchRequest { groups, require_stable: false }))
        else {
            panic!()
        };
        groups[0].topics.as_ref().unwrap().first()?.partitions[0].offset.map(Offset::get)
    }

    /// Commits as a client of the target.
    fn write_directly(&mut self, offset: i64) {
        let id = self.image.partition_named("t", 0).unwrap().0;
        let partitions = vec![CommitPartition {
            partition: id.partition,
            offset: Offset::new(offset),
            leader_epoch: LeaderEpoch::UNKNOWN,
            metadata: None,
        }];
        self.ask(Request::Commit(CommitRequest {
            group: "0".to_owned(),
            generation: -1,
            knows_epochs: true,
            member_id: String::new(),
            instance_id: None,
            retention: None,
            topics: vec![CommitTopic { name: "t".to_owned(), id: id.topic, partitions }],
        }));
    }

    fn copy_directly(&mut self, offset: i64) {
        let (id, offset) = (self.image.partition_named("t", 0).unwrap().0, Offset::new(offset));
        let (metadata, lowers) = (String::new(), OffsetLowering::All);
        let offsets = vec![CopiedOffset { id, offset, metadata, lowers }];
        self.ask(Request::CopyOffsets(OffsetCopy {
            group: "0".into(),
            offsets,
            only_compares: false,
        }));
    }

    fn heartbeat(&mut self, epoch: i32, topic: &str) {
        self.ask(Request::ConsumerHeartbeat(ConsumerHeartbeatRequest {
            group: "0".to_owned(),
            member_id: "member".to_owned(),
            epoch,
            instance_id: None,
            rack_id: None,
            client_id: String::new(),
            client_host: String::new(),
            rebalance_timeout: Some(Duration::from_secs(60)),
            topics: Some(vec![topic.to_owned()]),
            expression: None,
            assignor: None,
            owned: Some(Vec::new()),
            makes_member_id: true,
        }));
    }

    fn completes_rounds(&mut self) -> bool {
        let report = self.run_seconds(20);
        let is_fresh =
            report.has_copied_offsets && report.offsets_age < Some(Duration::from_secs(10));
        assert_eq!(report.problems.is_empty(), is_fresh, "{report:?}");
        is_fresh
    }
}

#[test]
fn offsets_follow_the_high_watermark_and_are_written_once() {
    let mut it = OffsetFixture::copied();
    assert_eq!(it.after_commit_of(130), Some(100));
    assert!(it.completes_rounds());
    it.end = Ok(Offset::new(200));
    assert!(it.completes_rounds());
    assert_eq!((it.offset(), it.appends), (Some(130), 4));
}

#[test]
fn only_a_fall_at_the_source_lowers_a_commit_here_and_only_once() {
    let mut it = OffsetFixture::copied();
    it.write_directly(90);
    assert_eq!(it.after_commit_of(60), Some(90));
    it.end = Err(ErrorCode::LeaderNotAvailable);
    assert_eq!(it.after_commit_of(20), Some(90));
    assert!(!it.completes_rounds());
    it.end = Ok(Offset::new(100));
    assert_eq!(it.after_commit_of(25), Some(25), "the fall outlasts failed rounds");
    it.write_directly(90);
    assert_eq!(it.after_commit_of(25), Some(90));
}

#[test]
fn a_copied_offset_falls_with_its_source_across_a_restart_and_a_commit_here_stays() {
    let mut it = OffsetFixture::copied();
    it.restart_rounds();
    assert_eq!(it.after_commit_of(20), Some(20));
    it.write_directly(90);
    it.restart_rounds();
    assert_eq!(it.after_commit_of(10), Some(90));
    it.write_directly(10);
    assert_eq!(it.after_commit_of(10), Some(10));
    it.restart_rounds();
    assert_eq!(it.after_commit_of(5), Some(5), "an equal commit has become a copy");
}

#[test]
fn without_topic_ids_a_fall_across_a_restart_waits_for_the_checks_of_the_records() {
    let mut it = OffsetFixture::copied();
    it.set(TopicMirror::SOURCE_TOPIC, "");
    it.restart_rounds();
    assert_eq!(it.after_commit_of(20), Some(50));
    assert!(!it.completes_rounds());
    it.run_seconds(20);
    assert_eq!(it.offset(), Some(20));
}

#[test]
fn a_group_is_skipped_only_for_the_topics_that_its_members_read_here() {
    let mut it = OffsetFixture::copied();
    it.heartbeat(0, "other");
    assert_eq!([60, 50].map(|offset| it.after_commit_of(offset)), [Some(60), Some(50)]);
    assert_eq!(it.run_seconds(0).skipped, [""; 0]);
    it.heartbeat(0, "t");
    assert_eq!([10, 40].map(|offset| it.after_commit_of(offset)), [Some(50); 2]);
    assert!(it.run_seconds(0).skipped[0].contains("group 0 is not copied for topic t"));
    it.heartbeat(-1, "t");
    assert_eq!([40, 70].map(|offset| it.after_commit_of(offset)), [Some(40), Some(70)]);
    it.source.protocol_type = "share";
    assert!(it.run_seconds(6).skipped[0].contains("share group 0 is not copied"));
}

#[test]
fn a_share_group_follows_both_ways_and_never_starts_above_the_source_or_the_copy() {
    let source = GroupSource {
        groups: 1,
        protocol_type: "share",
        topic_id: SOURCE_ID,
        ..Default::default()
    };
    let mut it = OffsetFixture::new(source, &[]);
    let follow = |it: &mut OffsetFixture, start| {
        it.source.offset = start;
        assert!(it.completes_rounds());
        it.share_starts.dedup();
        core::mem::take(&mut it.share_starts)
    };
    for (start, written) in [(-1, 0), (50, 50), (20, 20), (130, 100)] {
        assert_eq!(follow(&mut it, start), [written]);
    }
    it.end = Ok(Offset::new(200));
    assert_eq!(follow(&mut it, 130), [130]);
    assert_eq!(follow(&mut it, -1), [0; 0], "the source cannot read the group's state");
    assert!((0..12).any(|_| follow(&mut it, 130) == [130]), "the group may be deleted here");
    it.source.topic_id = Uuid::from_halves(8, 8);
    assert_eq!(follow(&mut it, 140), [0; 0], "the topic is recreated");
    it.source.topic_id = SOURCE_ID;
    it.set(TopicMirror::STATE, "switching");
    assert_eq!(follow(&mut it, 150), [0; 0]);
}

#[test]
fn a_pending_offset_keeps_the_age_rising_while_the_committed_one_is_copied() {
    let mut it = OffsetFixture::copied();
    it.source.is_pending = true;
    assert_eq!(it.after_commit_of(60), Some(60));
    assert!(!it.completes_rounds());
    it.source.is_pending = false;
    assert!(it.completes_rounds());
}

#[test]
fn a_round_is_incomplete_while_a_coordinator_of_the_source_is_away() {
    let mut it = OffsetFixture::copied();
    it.source.list_error = ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!(it.after_commit_of(60), Some(60));
    assert!(!it.completes_rounds());
    (it.source.list_error, it.source.groups) = (0, 0);
    it.source.coordinator_error = ErrorCode::CoordinatorNotAvailable.code();
    assert!(!it.completes_rounds());
    it.source.coordinator_error = 0;
    assert!(it.completes_rounds());
    assert_eq!(it.offset(), Some(60), "the group is deleted only at the source");
    it.source.groups = 1;
    assert_eq!(it.after_commit_of(3), Some(3));
}

#[test]
fn a_recreated_topic_changes_no_offset() {
    for is_stale in [false, true] {
        let mut it = OffsetFixture::copied();
        (it.source.topic_id, it.source.has_stale_bootstrap) = (Uuid::from_halves(8, 8), is_stale);
        assert_eq!([1, 70].map(|offset| it.after_commit_of(offset)), [Some(50); 2]);
    }
    let mut it = OffsetFixture::copied();
    it.set(TopicMirror::SOURCE_TOPIC, "");
    assert_eq!([1, 70].map(|offset| it.after_commit_of(offset)), [Some(50); 2]);
    it.run_seconds(40);
    assert_eq!(it.offset(), Some(70), "the records have not stopped the copy");
}

#[test]
fn only_copying_partitions_take_offsets() {
    let states = ["paused", "switching", "switched", "draining"].map(|it| (TopicMirror::STATE, it));
    for (name, value) in states.into_iter().chain([(TopicMirror::STOPPED, "0:truncated:1:0")]) {
        let mut it = OffsetFixture::copied();
        it.set(name, value);
        it.copy_directly(60);
        assert_eq!(it.after_commit_of(70), Some(50), "{value}");
    }
}

#[test]
fn retention_begins_with_the_switch() {
    let mut it = OffsetFixture::copied();
    it.skip(30 * DAY);
    it.set(TopicMirror::SINCE, &it.now.timestamp.get().to_string());
    it.set(TopicMirror::STATE, "switched");
    it.skip(6 * DAY);
    assert_eq!(it.offset(), Some(50));
    it.skip(2 * DAY);
    assert_eq!(it.offset(), None);
}

#[test]
fn five_thousand_groups_take_less_than_an_interval() {
    let mut it = OffsetFixture::new(
        GroupSource { groups: 5000, topic_id: SOURCE_ID, ..Default::default() },
        &[],
    );
    assert!(it.run_seconds(2).has_copied_offsets);
    assert_eq!(it.appends, 5000);
}

#[test]
fn rounds_recover_from_damaged_responses() {
    let mut it = OffsetFixture::copied();
    it.source.damage = Some(Prng::new(1));
    it.run_seconds(3000);
    it.source.damage = None;
    assert!(it.completes_rounds());
    assert_eq!(it.offset(), Some(50));
}
