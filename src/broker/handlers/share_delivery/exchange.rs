//! A pending ShareFetch or ShareAcknowledge. It asks the member's session first, and then the share
//! partitions.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::fetching::{FetchTerms, Fetching};
use super::response::{self, PartitionOutcome};
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::share::{ShareFailure, ShareKey};
use crate::log::Parts;
use crate::partitions::Answer;
use crate::partitions::delivery::{
    Acknowledgement, CLOSING_EPOCH, DeliveryAnswer, DeliveryRequest, ShareHolder,
    SharePartitionCall, ShareSessionCall, ShareSessionKey, ShareSessionView,
};
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::{Context, Frame, Pending, Step};
use crate::types::{Instant, Requester, TopicPartition};

/// One partition's acknowledgements, or the fault in their form.
pub(super) type PartitionAcknowledgements = Result<Vec<Acknowledgement>, ShareFailure>;

/// The item number of the questions whose result is not reported.
const UNREPORTED: usize = u32::MAX as usize;

#[derive(Debug)]
enum ExchangeStage {
    /// The session is asked. The acknowledgements wait for its answer.
    Session(BTreeMap<TopicPartition, PartitionAcknowledgements>),
    Partitions,
    /// The broker has no room for the session. As in Kafka, the response waits for the fetch's
    /// deadline, so that the client does not retry at once.
    Crowded(ShareFailure),
}

#[derive(Debug)]
pub(super) struct ShareExchange {
    api: ApiKey,
    listener: Arc<str>,
    requester: Requester,
    key: ShareSessionKey,
    epoch: i32,
    /// `None` if the request acquires nothing.
    terms: Option<FetchTerms>,
    stage: ExchangeStage,
    lock: Duration,
    /// The result of each partition's acknowledgements.
    acknowledged: Vec<(TopicPartition, Result<(), ShareFailure>)>,
    /// The number of acknowledgements, releases and closes that are not answered yet.
    unanswered: usize,
    fetching: Option<Fetching>,
}

/// Sends a call to a share partition. Its answers carry the number `item`.
pub(super) fn ask_partition(
    ctx: &mut Context<'_>,
    (group, partition): (&Arc<str>, TopicPartition),
    call: SharePartitionCall,
    item: usize,
) {
    let (key, reply) = (ShareKey { group: Arc::clone(group), partition }, ctx.reply(item));
    ctx.service.outbound().ask_delivery(DeliveryRequest::Partition(key, call), reply);
}

/// Checks that a partition exists and that the client may read it.
pub(super) fn check_access(
    ctx: &mut Context<'_>,
    who: &Requester,
    id: TopicPartition,
) -> Result<(), ShareFailure> {
    let topic = &ctx.view.topics.by_id(id.topic).ok_or_else(unknown_topic)?.topic;
    if let Some(code) = ctx.denial(who, AclOperation::Read, AclResource::Topic, &topic.name) {
        return Err(ShareFailure::new(code, "READ on the topic is denied"));
    }
    match usize::try_from(id.partition.get()).is_ok_and(|index| index < topic.partitions.len()) {
        true => Ok(()),
        false => Err(ShareFailure::new(
            ErrorCode::UnknownTopicOrPartition,
            "the topic has no such partition",
        )),
    }
}

fn unknown_topic() -> ShareFailure {
    ShareFailure::new(ErrorCode::UnknownTopicId, "no topic has this id")
}

impl ShareExchange {
    pub(super) fn begin(
        ctx: &mut Context<'_>,
        frame: &Frame<'_>,
        (key, epoch, call): (ShareSessionKey, i32, ShareSessionCall),
        acknowledgements: BTreeMap<TopicPartition, PartitionAcknowledgements>,
        terms: Option<FetchTerms>,
    ) -> Self {
        let reply = ctx.reply(UNREPORTED);
        ctx.service.outbound().ask_delivery(DeliveryRequest::Session(key.clone(), call), reply);
        Self {
            api: frame.api,
            listener: Arc::clone(frame.listener),
            requester: frame.requester.clone(),
            key,
            epoch,
            terms,
            stage: ExchangeStage::Session(acknowledgements),
            lock: Duration::ZERO,
            acknowledged: Vec::new(),
            unanswered: 0,
            fetching: None,
        }
    }

    fn session_found(&mut self, ctx: &mut Context<'_>, session: &ShareSessionView) {
        self.lock = session.lock;
        if let ExchangeStage::Session(all) =
            std::mem::replace(&mut self.stage, ExchangeStage::Partitions)
        {
            self.acknowledge(ctx, all);
        }
        let holder = ShareHolder { member: Arc::clone(&self.key.member), session: session.serial };
        if self.epoch == CLOSING_EPOCH {
            self.close(ctx, session, &holder);
        } else if let Some(terms) = self.terms {
            let member = (Arc::clone(&self.key.group), holder);
            let fetching =
                Fetching::begin(ctx, &self.requester, member, session, self.epoch, terms);
            self.fetching = Some(fetching);
        }
    }

    fn acknowledge(
        &mut self,
        ctx: &mut Context<'_>,
        all: BTreeMap<TopicPartition, PartitionAcknowledgements>,
    ) {
        for (id, batches) in all {
            let known = ctx.view.topics.by_id(id.topic).ok_or_else(unknown_topic);
            let batches = known.and(batches).and_then(|batches| {
                check_access(ctx, &self.requester, id)?;
                Ok(batches)
            });
            let result = batches.map(|batches| {
                if !batches.is_empty() {
                    let member = Arc::clone(&self.key.member);
                    let call = SharePartitionCall::Acknowledge { member, batches };
                    ask_partition(ctx, (&self.key.group, id), call, self.acknowledged.len());
                    self.unanswered += 1;
                }
            });
            self.acknowledged.push((id, result));
        }
        // Kafka lists the partitions without batches only beside ones that it has acknowledged.
        if self.unanswered == 0 {
            self.acknowledged.retain(|(_, result)| result.is_err());
        }
    }

    /// Releases the session's records and removes it. The response waits for both, so that the
    /// next fetch of any member can acquire the records.
    fn close(&mut self, ctx: &mut Context<'_>, session: &ShareSessionView, holder: &ShareHolder) {
        for &id in &*session.partitions {
            if ctx.image.partition(id).is_some() {
                let call = SharePartitionCall::Release(holder.clone());
                ask_partition(ctx, (&self.key.group, id), call, UNREPORTED);
                self.unanswered += 1;
            }
        }
        let (call, reply) = (ShareSessionCall::Close { serial: session.serial }, ctx.reply(0));
        ctx.service
            .outbound()
            .ask_delivery(DeliveryRequest::Session(self.key.clone(), call), reply);
        self.unanswered += 1;
    }

    fn proceed(&mut self, ctx: &mut Context<'_>) -> Step {
        match &self.stage {
            ExchangeStage::Session(_) => return Step::Waiting,
            ExchangeStage::Crowded(failure) => {
                if self.deadline().is_some_and(|until| until > ctx.now.instant) {
                    return Step::Waiting;
                }
                response::refuse(ctx, self.api, failure);
                return Step::Responded;
            }
            ExchangeStage::Partitions => {}
        }
        let is_fetching = self.fetching.as_mut().is_some_and(|fetching| !fetching.proceed(ctx));
        if is_fetching || self.unanswered > 0 {
            return Step::Waiting;
        }
        let mut outcomes = BTreeMap::<_, PartitionOutcome>::new();
        for (id, supply) in self.fetching.take().into_iter().flat_map(Fetching::into_results) {
            outcomes.entry(id).or_default().fetched = Some(supply);
        }
        for (id, result) in self.acknowledged.drain(..) {
            outcomes.entry(id).or_default().acknowledge_failure = result.err();
        }
        response::write(ctx, self.api, (&self.listener, self.lock), &outcomes);
        Step::Responded
    }
}

impl Pending for ShareExchange {
    fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Step {
        let answer = answer_of!(answer, Answer::Delivery);
        let index = item as usize;
        match (*answer, &mut self.fetching) {
            (DeliveryAnswer::Session(_), _) if matches!(self.stage, ExchangeStage::Partitions) => {
                self.unanswered -= 1;
            }
            (DeliveryAnswer::Session(Ok(session)), _) => self.session_found(ctx, &session),
            (DeliveryAnswer::Session(Err(failure)), _) => {
                if failure.code != ErrorCode::ShareSessionLimitReached {
                    response::refuse(ctx, self.api, &failure);
                    return Step::Responded;
                }
                self.stage = ExchangeStage::Crowded(failure);
            }
            (DeliveryAnswer::Stored(result), _) => {
                self.unanswered -= 1;
                if let Some((_, slot)) = self.acknowledged.get_mut(index) {
                    *slot = result;
                }
            }
            (DeliveryAnswer::Supplied(supply), Some(fetching)) => fetching.supplied(index, supply),
            (DeliveryAnswer::Woken(offer), Some(fetching)) => fetching.woken(index, offer),
            (answer, None) => unreachable!("{answer:?} came without a fetch"),
        }
        self.proceed(ctx)
    }

    fn deadline(&self) -> Option<Instant> {
        self.terms.map(|terms| terms.until)
    }

    fn look_again(&mut self, ctx: &mut Context<'_>) -> Step {
        self.proceed(ctx)
    }

    fn visit_records(&mut self, visit: &mut dyn FnMut(&mut Parts)) {
        self.fetching.iter_mut().flat_map(Fetching::records).for_each(visit);
    }

    fn abandon(&mut self, ctx: &mut Context<'_>) {
        if let Some(fetching) = &mut self.fetching {
            fetching.end(ctx);
        }
    }
}
