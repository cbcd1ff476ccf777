//! Tests of protocol conversions that happen while a classic group has appends in flight.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::{
    AppendFailure, AppendId, ConsumerHeartbeatRequest, Effect, GroupError, GroupState, Groups,
    JoinRequest, LeaveRequest, LeavingMember, ReplyId, Request, Response, Settings,
    SettingsOfGroups, SyncRequest,
};
use crate::config::{BrokerSettings, Machine, Sources};
use crate::metadata::Image;
use crate::prng::Prng;
use crate::types::{Instant, Now, Timestamp, Uuid};

const GROUP: &str = "g";
/// A version 0 subscription to the topic `t`.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
const FAILED: Result<(), AppendFailure> = Err(AppendFailure::Unavailable);

fn settings() -> Settings {
    let machine = Machine { memory_bytes: 1 << 30, cores: 1 };
    let sources = Sources { file: None, overrides: &[], machine, strict: true };
    let broker = BrokerSettings::resolve(&sources).unwrap().settings;
    Settings {
        classic: broker.classic_groups,
        consumer: Arc::new(broker.consumer_groups),
        streams: broker.streams_groups,
        share: broker.share_groups,
        groups: SettingsOfGroups { defaults: broker.group_defaults, own: Arc::default() },
        offsets: broker.offsets,
    }
}

/// A coordinator whose appends stay pending until the test ends them.
struct Coordinator {
    groups: Groups,
    now: Now,
    appends: VecDeque<AppendId>,
    requests: u64,
    responses: BTreeMap<u64, Response>,
}

impl Coordinator {
    fn new(settings: Settings) -> Self {
        let mut coordinator = Self {
            groups: Groups::new(settings, Arc::new(Image::new(Uuid::ZERO)), Prng::new(1)),
            now: Now::new(Instant::new(0), Timestamp::new(1_700_000_000_000)),
            appends: VecDeque::new(),
            requests: 0,
            responses: BTreeMap::new(),
        };
        coordinator.call(Groups::loaded);
        coordinator
    }

    /// Creates a stable group whose only member, a static one, has rejoined under a new member id.
    /// The record of that change is still being appended.
    fn replacing(settings: Settings) -> (Self, ReplyId) {
        let mut coordinator = Self::new(settings);
        let join = coordinator.join();
        coordinator.wait(Duration::from_secs(3));
        let member_id = coordinator.member_id(join);
        coordinator.ask(Request::Sync(SyncRequest {
            group: GROUP.to_owned(),
            generation: 1,
            member_id,
            instance_id: None,
            protocol_type: None,
            protocol: None,
            assignments: Vec::new(),
        }));
        coordinator.end(0, Ok(()));
        let replacement = coordinator.join();
        assert_eq!((coordinator.state(), coordinator.appends.len()), (GroupState::Stable, 1));
        (coordinator, replacement)
    }

    fn call(&mut self, call: impl FnOnce(&mut Groups, Now, &mut Vec<Effect>)) {
        let mut out = Vec::new();
        call(&mut self.groups, self.now, &mut out);
        for effect in out {
            match effect {
                Effect::Append { id, .. } => self.appends.push_back(id),
                Effect::AskShareState(call) => unreachable!("{call:?}"),
                Effect::Respond { reply, response } => {
                    assert_eq!(self.responses.insert(reply.0, response), None, "one response");
                }
            }
        }
    }

    fn ask(&mut self, request: Request) -> ReplyId {
        let reply = ReplyId(self.requests);
        self.requests += 1;
        self.call(|groups, now, out| groups.handle(now, request, reply, out));
        reply
    }

    /// Ends the pending append at `index`, if there is one; 0 is the oldest.
    fn end(&mut self, index: usize, result: Result<(), AppendFailure>) {
        let Some(id) = self.appends.remove(index) else { return };
        self.call(|groups, now, out| groups.appended(now, id, result, out));
    }

    fn wait(&mut self, time: Duration) {
        self.now.instant = self.now.instant.after(time);
        self.call(Groups::tick);
    }

    /// Completes all appends and rebalances, and checks that every request has a response.
    fn settle(&mut self) {
        for _ in 0..3 {
            while !self.appends.is_empty() {
                self.end(0, Ok(()));
            }
            self.wait(Duration::from_secs(3));
        }
        assert_eq!(self.responses.len() as u64, self.requests);
    }

    /// Joins with the classic protocol as the static member `i`.
    fn join(&mut self) -> ReplyId {
        self.ask(Request::Join(JoinRequest {
            group: GROUP.to_owned(),
            member_id: String::new(),
            instance_id: Some("i".to_owned()),
            client_id: "classic".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            session_timeout: Duration::from_secs(60),
            rebalance_timeout: Duration::from_secs(60),
            protocol_type: "consumer".to_owned(),
            protocols: vec![("range".to_owned(), SUBSCRIPTION.into())],
            reason: None,
            takes_member_id: true,
            can_skip_assignment: true,
        }))
    }

    /// Removes the static member `i`.
    fn leave(&mut self) {
        let instance_id = Some("i".to_owned());
        let members = vec![LeavingMember { member_id: String::new(), instance_id, reason: None }];
        self.ask(Request::Leave(LeaveRequest { group: GROUP.to_owned(), members }));
    }

    /// Sends a heartbeat of the consumer protocol: epoch 0 joins, and -1 leaves.
    fn heartbeat(&mut self, epoch: i32, instance_id: Option<&str>) -> ReplyId {
        self.ask(Request::ConsumerHeartbeat(ConsumerHeartbeatRequest {
            group: GROUP.to_owned(),
            member_id: "m".to_owned(),
            epoch,
            instance_id: instance_id.map(str::to_owned),
            rack_id: None,
            client_id: "consumer".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            rebalance_timeout: Some(Duration::from_secs(60)),
            topics: Some(vec!["t".to_owned()]),
            expression: None,
            assignor: None,
            owned: Some(Vec::new()),
            makes_member_id: true,
        }))
    }

    fn state(&self) -> GroupState {
        self.groups.groups[GROUP].kind.state()
    }

    fn member_id(&self, join: ReplyId) -> String {
        match &self.responses[&join.0] {
            Response::Join(Ok(joined)) => joined.member_id.clone(),
            other => panic!("the member has not joined: {other:?}"),
        }
    }

    fn error(&self, reply: ReplyId) -> Option<GroupError> {
        match &self.responses[&reply.0] {
            Response::Join(Err(refused)) => Some(refused.error),
            Response::ConsumerHeartbeat(Err(refused)) => Some(refused.error),
            _ => None,
        }
    }
}

#[test]
fn a_replacement_survives_a_rejected_upgrade() {
    let (mut coordinator, replacement) = Coordinator::replacing(settings());
    let held = coordinator.join();
    Arc::make_mut(&mut coordinator.groups.settings.consumer).members_max = 1;
    let upgrade = coordinator.heartbeat(0, None);
    assert_eq!(coordinator.error(upgrade), Some(GroupError::GroupMaxSizeReached));
    assert_eq!(coordinator.error(held), Some(GroupError::RebalanceInProgress));
    coordinator.settle();
    assert_eq!(coordinator.error(replacement), None);
}

#[test]
fn a_replacement_survives_an_upgrade_whose_append_fails_first() {
    for (result, error) in [(Ok(()), None), (FAILED, Some(GroupError::CoordinatorNotAvailable))] {
        let (mut coordinator, replacement) = Coordinator::replacing(settings());
        coordinator.heartbeat(0, None);
        coordinator.end(1, FAILED);
        coordinator.end(0, result);
        coordinator.settle();
        assert_eq!(coordinator.error(replacement), error);
    }
}

#[test]
fn a_replacement_survives_an_upgrade_and_a_downgrade() {
    let (mut coordinator, replacement) = Coordinator::replacing(settings());
    coordinator.heartbeat(0, None);
    // These two heartbeats wait for the first upgrade's append, and then share one append.
    coordinator.heartbeat(0, None);
    coordinator.heartbeat(-1, None);
    coordinator.end(1, FAILED);
    assert_eq!(coordinator.groups.groups[GROUP].kind.members_count(), 1);
    coordinator.settle();
    assert_eq!(coordinator.error(replacement), None);
}

#[test]
fn a_group_without_members_becomes_empty_after_a_failed_upgrade() {
    let mut coordinator = Coordinator::new(settings());
    coordinator.join();
    coordinator.leave();
    assert_eq!(coordinator.state(), GroupState::PreparingRebalance);
    coordinator.heartbeat(0, None);
    coordinator.end(0, FAILED);
    coordinator.settle();
    assert_eq!(coordinator.state(), GroupState::Empty);
}

/// Tries every sequence of four events, starting while the record of a static member's new member
/// id is being appended.
#[test]
fn every_request_gets_one_response_in_any_order_of_events() {
    let steps: [fn(&mut Coordinator); 9] = [
        |it| _ = it.join(),
        Coordinator::leave,
        |it| _ = it.heartbeat(0, None),
        |it| _ = it.heartbeat(0, Some("i")),
        |it| _ = it.heartbeat(-1, None),
        |it| _ = it.ask(Request::Delete { groups: vec![GROUP.to_owned()] }),
        |it| it.end(0, Ok(())),
        |it| it.end(0, FAILED),
        |it| it.end(1, FAILED),
    ];
    let settings = settings();
    for mut sequence in 0..steps.len().pow(4) {
        let (mut coordinator, _) = Coordinator::replacing(settings.clone());
        for _ in 0..4 {
            steps[sequence % steps.len()](&mut coordinator);
            sequence /= steps.len();
        }
        coordinator.settle();
    }
}
