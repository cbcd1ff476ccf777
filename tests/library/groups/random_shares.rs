//! Randomized runs of a share group. Members come and go, administrators reset and delete offsets,
//! appends and calls to share coordinators fail, initializations arrive late, and the broker
//! restarts. Members get only partitions with state, no automatic initialization resets a partition
//! that is in use, every request is answered once, and a deleted group leaves no state.

use std::collections::{BTreeMap, BTreeSet};

use millstream::coordinator::group::{
    AppendFailure, ReplyId, Request, Response, ShareHeartbeatRequest, ShareStateChange,
};
use millstream::coordinator::share::{ShareCall, ShareRequest};
use millstream::prng::Prng;
use millstream::types::{Offset, TopicPartition};

use super::life::{Life, settings};
use super::shares::UNAVAILABLE;

const MEMBERS: [&str; 3] = ["a", "b", "c"];

struct ShareRun {
    life: Life,
    prng: Prng,
    /// The share coordinators' state: each partition's state epoch, and whether it is in use.
    states: BTreeMap<TopicPartition, (i32, bool)>,
    /// Initializations that were reported as failed, and are still on their way.
    late: Vec<ShareRequest>,
    /// The epoch and the partitions of each member.
    members: BTreeMap<String, (i32, Vec<TopicPartition>)>,
    waiting: BTreeSet<ReplyId>,
}

pub fn live(seed: u64) {
    println!("seed {seed}");
    let mut run = ShareRun {
        life: Life::new(settings(), seed),
        prng: Prng::new(seed),
        states: BTreeMap::new(),
        late: Vec::new(),
        members: BTreeMap::new(),
        waiting: BTreeSet::new(),
    };
    run.life.topic("t", 2);
    for _ in 0..300 {
        run.step();
        run.take_answers();
    }
    for _ in 0..5 {
        run.life.wait(2000, |_| ());
        for member in MEMBERS {
            run.settle();
            run.beat(member, 0);
        }
    }
    run.settle();
    let assigned: BTreeSet<_> = run.members.values().flat_map(|(_, has)| has).collect();
    assert_eq!(assigned.len(), run.partitions(), "every partition is assigned");
    assert!(run.members.values().all(|(_, has)| !has.is_empty()), "every member has work");
    MEMBERS.iter().for_each(|member| run.beat(member, -1));
    run.change(ShareStateChange::DeleteGroup);
    run.settle();
    assert!(run.waiting.is_empty() && run.states.is_empty(), "{:?}", run.states);
    run.life.restart();
    assert!(run.life.groups.report(0).is_empty());
}

impl ShareRun {
    fn below(&mut self, end: usize) -> usize {
        (self.prng.next_u64() % end as u64) as usize
    }

    fn partitions(&self) -> usize {
        self.life.cluster.image.topic_named("t").unwrap().partitions.len()
    }

    fn step(&mut self) {
        let member = MEMBERS[self.below(MEMBERS.len())];
        let partition = self.life.cluster.partition("t/0");
        match self.below(40) {
            0..8 => self.beat(member, self.members.get(member).map_or(0, |(epoch, _)| *epoch)),
            8 => MEMBERS.iter().for_each(|member| self.beat(member, -1)),
            9 => self.change(ShareStateChange::SetOffsets([(partition, Offset::new(7))].into())),
            10 => self.change(ShareStateChange::DeleteTopics([partition.topic].into())),
            11 => self.change(ShareStateChange::DeleteGroup),
            12 => self.life.topic("t", (self.partitions() as i32 + 1).min(6)),
            13 if !self.life.appends.is_empty() => self.life.fail(0, AppendFailure::Unavailable),
            14 => {
                let calls = self.life.calls.drain(..).map(|(_, request)| request);
                self.late.extend(calls.filter(is_automatic));
                self.life.restart();
            }
            15..18 => self.life.wait(1500, |_| ()),
            18 => drop(self.late.pop().map(|request| self.apply(&request))),
            19..21 if !self.life.calls.is_empty() => {
                let (call, request) = self.life.calls.pop_back().unwrap();
                self.late.extend(Some(request).filter(is_automatic));
                self.life.answer_call(&call, Err(UNAVAILABLE));
            }
            21..30 => self.serve_call(),
            _ if !self.life.appends.is_empty() => self.life.commit(),
            _ => {}
        }
    }

    fn beat(&mut self, member: &str, epoch: i32) {
        self.waiting.insert(self.life.ask(Request::ShareHeartbeat(ShareHeartbeatRequest {
            group: "g".to_owned(),
            member_id: member.to_owned(),
            epoch,
            rack_id: None,
            client_id: String::new(),
            client_host: String::new(),
            topics: Some(vec!["t".to_owned()]),
        })));
    }

    fn change(&mut self, change: ShareStateChange) {
        let group = "g".to_owned();
        self.waiting.insert(self.life.ask(Request::ChangeShareState { group, change }));
    }

    fn serve_call(&mut self) {
        let Some((call, request)) = self.life.calls.pop_front() else { return };
        if request.call == ShareCall::Delete {
            // Deleted state has no epoch that could fence a late request.
            self.late.clear();
        }
        let result = if self.apply(&request) { Ok(()) } else { Err(UNAVAILABLE) };
        self.life.answer_call(&call, result);
    }

    /// Acts as a share coordinator. Returns false if the request is fenced.
    fn apply(&mut self, request: &ShareRequest) -> bool {
        let partition = request.key.partition;
        let ShareCall::Initialize { state_epoch, .. } = request.call else {
            self.states.remove(&partition);
            return true;
        };
        let (epoch, is_used) = self.states.get(&partition).copied().unwrap_or_default();
        if state_epoch >= epoch {
            assert!(!(is_used && is_automatic(request)), "{request:?} resets a partition in use");
            self.states.insert(partition, (state_epoch, false));
        }
        state_epoch >= epoch
    }

    fn take_answers(&mut self) {
        // A partition whose deletion has begun starts anew, even if the call is lost.
        for (_, request) in self.life.calls.iter().filter(|it| it.1.call == ShareCall::Delete) {
            self.states.entry(request.key.partition).and_modify(|(_, is_used)| *is_used = false);
        }
        for (reply, response) in std::mem::take(&mut self.life.answers) {
            assert!(self.waiting.remove(&reply), "each request is answered once");
            let Response::ShareHeartbeat(Ok(beat)) = response else { continue };
            for partition in beat.assignment.iter().flatten() {
                self.states.get_mut(partition).expect("assigned partitions have state").1 = true;
            }
            let member = (beat.epoch.max(0), beat.assignment.unwrap_or_default());
            self.members.insert(beat.member_id, member);
        }
    }

    fn settle(&mut self) {
        self.take_answers();
        while !self.life.appends.is_empty() || !self.life.calls.is_empty() {
            if !self.life.appends.is_empty() {
                self.life.commit();
                self.take_answers();
            }
            self.serve_call();
            self.take_answers();
        }
    }
}

fn is_automatic(request: &ShareRequest) -> bool {
    matches!(request.call, ShareCall::Initialize { start_offset, .. } if start_offset.get() <= 0)
}
