//! Hosts the writer of dead letters: it carries out the writer's reads, jobs, appends and topic
//! creations, and reports the finished ranges to their share partitions.

use super::DeliveryHost;
use crate::calls::letters::{self, append_fault};
use crate::controller::{self, Allowance, Command, NewTopic};
use crate::io::{DiskQueue, DiskResult};
use crate::metadata::NO_LEADER;
use crate::partitions::dead_letters::{
    AttemptId, AuthorCheck, LetterBatch, LetterFault, LetterOutput, LetterRoute, LetterWriter,
    ReaderCheck,
};
use crate::partitions::{Answer, Ask, Job, Prepared, ShardView};
use crate::peers::Lane;
use crate::protocol::{Call, CallResult, ErrorCode};
use crate::record::HEADER_BYTES;
use crate::request::error::{append_error_code, create_topic_error_code};
use crate::shard::cluster::Caller;
use crate::store::{AppendError, Destination, Owner, Reply};
use crate::trace::Event;
use crate::types::{NodeId, Now, TopicPartition};

/// Tags the disk requests that read the originals of dead letters.
pub(in crate::shard) const LETTERS_DISK: u32 = 5;

#[derive(Debug, Default)]
pub(in crate::shard) struct DeadLetters {
    pub(super) writer: LetterWriter,
    readers: ReaderCheck,
    /// Produce requests for other brokers. The shard sends them right after the job that composed
    /// their batches.
    calls: Vec<(AttemptId, NodeId, Call)>,
}

impl DeadLetters {
    /// Sends the queued Produce requests. Returns the attempts whose broker cannot be called.
    pub(in crate::shard) fn send(&mut self, now: Now, caller: &mut Caller<'_>) -> Vec<AttemptId> {
        let mut unsent = Vec::new();
        for (attempt, broker, call) in self.calls.drain(..) {
            let peer = caller.broker_peer(broker);
            let lane = peer.as_ref().and_then(|it| caller.free_lane(Lane::Letters, &it.address));
            match peer.zip(lane) {
                Some((peer, lane)) => {
                    caller.call_peer(now, lane, peer, call, letters::CALL_TIMEOUT, attempt.into())
                }
                None => unsent.push(attempt),
            }
        }
        unsent
    }
}

fn attempt_of(key: u64) -> AttemptId {
    AttemptId::try_from(key).expect("the key was made of an attempt's id")
}

impl DeliveryHost<'_> {
    pub(super) fn tick_letters(&mut self) {
        let ShardView { image, topics, settings, .. } = self.view;
        let DeadLetters { writer, readers, .. } = &mut self.delivery.letters;
        let authorizer = settings.security.authorizer.as_ref().filter(|it| it.enforces);
        writer.tick(self.now, |key| {
            let route = LetterRoute::find(key, image, topics, settings);
            let Some(policy) = authorizer.map(|it| &it.policy) else { return route };
            let authors = AuthorCheck { policy, image, group: &key.group };
            let mut route = authors.restrict(route);
            if let LetterRoute::To(topic) = &mut route
                && topic.copies
                && let Some(problem) = authors
                    .objection(topic)
                    .or_else(|| readers.objection(policy, image.carried.acls(), topic))
            {
                topic.copies = false;
                let group = key.group.to_string();
                self.effects.log(Event::DeadLetterSettingIgnored { group, problem });
            }
            route
        });
        self.run_letters();
    }

    /// Handles an answer for [`Destination::DeadLetters`].
    pub(in crate::shard) fn letter_answered(&mut self, key: u64, answer: Answer) {
        self.take_letter_answer(attempt_of(key), answer);
        self.run_letters();
    }

    pub(in crate::shard) fn letter_topic_created(&mut self, key: u64, answer: controller::Answer) {
        let controller::Answer::Created(results) = answer else {
            unreachable!("a creation was answered by {answer:?}")
        };
        let result = results.into_iter().find_map(Result::err).map_or(Ok(()), |error| {
            let problem = format!("the topic cannot be created: {error}");
            match create_topic_error_code(&error) {
                ErrorCode::TopicAlreadyExists => Ok(()),
                _ => Err(LetterFault::Passing(problem)),
            }
        });
        self.delivery.letters.writer.created(self.now, attempt_of(key), result);
        self.run_letters();
    }

    pub(in crate::shard) fn letter_file_read(&mut self, attempt: AttemptId, result: DiskResult) {
        self.delivery.letters.writer.file_read(self.now, attempt, result);
        self.run_letters();
    }

    pub(in crate::shard) fn letters_composed(&mut self, key: u64, batch: Option<Box<LetterBatch>>) {
        self.delivery.letters.writer.composed(self.now, attempt_of(key), batch);
        self.run_letters();
    }

    /// Handles the result of a call on [`Lane::Letters`].
    pub(in crate::shard) fn letters_produced(&mut self, token: u64, result: CallResult<'_>) {
        let result = letters::produced(result);
        self.delivery.letters.writer.appended(self.now, attempt_of(token), result);
        self.run_letters();
    }

    fn take_letter_answer(&mut self, attempt: AttemptId, answer: Answer) {
        let writer = &mut self.delivery.letters.writer;
        match answer {
            Answer::Read(read) => writer.found(self.now, attempt, read.map(|read| read.parts)),
            Answer::Appended(appended) => {
                let result = appended.map(drop).map_err(|error| {
                    let (code, message) = append_error_code(error);
                    append_fault(code, &message)
                });
                writer.appended(self.now, attempt, result);
            }
            other => unreachable!("a read or an append was answered by {other:?}"),
        }
    }

    /// Carries out the writer's outputs, including those that immediate answers cause.
    fn run_letters(&mut self) {
        while let Some(output) = self.delivery.letters.writer.next_output() {
            match output {
                LetterOutput::Read { attempt, source, offset, bytes_max } => {
                    self.ask_for_letters(
                        attempt,
                        source,
                        Ask::own_read(offset, bytes_max, true, false),
                    );
                }
                LetterOutput::ReadFile(attempt, op) => {
                    let owner = Owner::Outside(LETTERS_DISK).encode();
                    DiskQueue::new(owner, &mut self.effects.disk_requests).push(attempt, op);
                }
                LetterOutput::Compose(attempt, order) => {
                    let job = Job::compose_letters(self.letter_reply(attempt), order);
                    self.service.outbound().jobs.push(job);
                }
                LetterOutput::Append { attempt, to, batch } => {
                    self.append_letters(attempt, to, &batch)
                }
                LetterOutput::Create(attempt, topic) => self.create_letter_topic(attempt, topic),
                LetterOutput::Archive { key, first, last } => self.archived(&key, first, last),
                LetterOutput::Written(letters) => self.metrics.dead_letters += letters,
                LetterOutput::Failed { group, topic, problem, dropped } => {
                    self.metrics.dead_letter_failures += 1;
                    self.metrics.dead_letters_dropped += dropped;
                    let (group, topic) = (group.to_string(), topic.to_string());
                    self.effects.log(Event::NoDeadLetters { group, topic, problem, dropped });
                }
            }
        }
    }

    fn letter_reply(&self, attempt: AttemptId) -> Reply {
        Reply::new(self.view.shard, Destination::DeadLetters, attempt.into())
    }

    fn ask_for_letters(&mut self, attempt: AttemptId, id: TopicPartition, ask: Ask) {
        let reply = self.letter_reply(attempt);
        if let Some(answer) = self.service.at(self.now, self.view).ask(id, ask, reply) {
            self.take_letter_answer(attempt, answer);
        }
    }

    fn append_letters(&mut self, attempt: AttemptId, to: TopicPartition, batch: &LetterBatch) {
        let ShardView { image, topics, cluster, identity, .. } = self.view;
        let leader = image.partition(to).map_or(NO_LEADER, |state| state.leader);
        if cluster.is_member && leader != identity.node && leader != NO_LEADER {
            let call = letters::produce(to, &batch.bytes);
            return self.delivery.letters.calls.push((attempt, leader, call));
        }
        if topics.by_id(to.topic).is_some_and(|it| it.lacks_replicas(to.partition.get())) {
            return self.take_letter_answer(attempt, AppendError::NotEnoughReplicas.into());
        }
        let body = batch.bytes.slice(HEADER_BYTES..batch.bytes.len());
        let append =
            Prepared { header: batch.header, body }.into_ask(topics, to, self.now.timestamp);
        self.ask_for_letters(attempt, to, append);
    }

    fn create_letter_topic(&mut self, attempt: AttemptId, topic: NewTopic) {
        let (topics, allowance) = (vec![topic], Allowance::UNLIMITED);
        let command = Command::CreateTopics { topics, validate_only: false, allowance };
        let reply = self.letter_reply(attempt);
        self.service.outbound().commands.push((reply, command));
    }
}
