//! Applies the responses of ShareFetch and ShareAcknowledge to a session and to the model.

use std::collections::{BTreeMap, BTreeSet};

use super::MILLISECOND;
use super::holdings::{Application, Holding};
use super::session::{ConsumerTraits, RENEWALS_FROM, SessionCall, SimShareSession};
use crate::check::{delivered, delivery_counts, never_again, one_holder};
use crate::client::View;
use crate::client::consumer::SECTION_BYTES_MAX;
use crate::client::scripted::ResponseFrame;
use crate::client::transactional::succeeded;
use crate::model::{Identity, Key};
use crate::protocol::ErrorCode;
use crate::protocol::messages::share_acknowledge::ShareAcknowledgeResponse;
use crate::protocol::messages::share_fetch::{PartitionData, ShareFetchResponse};
use crate::record::Batches;
use crate::shares::{Confirmation, Exchange, SeenDelivery, ShareVerdict};

/// The errors for acknowledgements of offsets that the consumer does not hold.
const NOT_HELD: [ErrorCode; 2] = [ErrorCode::InvalidRecordState, ErrorCode::InvalidRequest];
/// More offsets than a partition of any run has.
const ACQUIRED_MAX: i64 = 100_000;

/// The state for handling one response.
pub(super) struct SessionResponse<'a, 'b> {
    pub(super) view: &'a mut View<'b>,
    pub(super) traits: &'a ConsumerTraits,
    pub(super) session: &'a mut SimShareSession,
    pub(super) call: SessionCall,
    /// The partitions that had a retriable error. The consumer looks their leaders up again.
    pub(super) failed: BTreeSet<Key>,
}

impl SessionResponse<'_, '_> {
    pub(super) fn apply(&mut self, frame: &ResponseFrame<'_>) -> Result<(), String> {
        if self.call.is_fetch {
            self.fetched(&frame.decode()?)?;
        } else {
            let response: ShareAcknowledgeResponse<'_> = frame.decode()?;
            self.session_lasts(response.error_code, response.error_message)?;
            let lock_nanos = self.nanos(response.acquisition_lock_timeout_ms);
            for topic in response.responses {
                for partition in topic.partitions {
                    let key = (topic.topic_id, partition.partition_index);
                    self.acknowledged(key, partition.error_code, lock_nanos)?;
                }
            }
        }
        match self.call.acknowledged.keys().next() {
            Some(key) => Err(format!("the acknowledgements of {} get no answer", self.name(*key))),
            None => Ok(()),
        }
    }

    fn fetched(&mut self, response: &ShareFetchResponse<'_>) -> Result<(), String> {
        self.session_lasts(response.error_code, response.error_message)?;
        let lock_nanos = self.nanos(response.acquisition_lock_timeout_ms);
        let mut records = 0;
        for topic in response.responses {
            for data in topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                self.acknowledged(key, data.acknowledge_error_code, lock_nanos)?;
                if !succeeded("a partition of ShareFetch", data.error_code)? {
                    self.failed.insert(key);
                } else if !data.acquired_records.is_empty() {
                    records += self.acquired(key, &data, lock_nanos)?;
                }
            }
        }
        let most = self.traits.records_max;
        if self.traits.limits_records && records > most {
            return Err(format!("a fetch for at most {most} records acquires {records}"));
        }
        Ok(())
    }

    /// Converts a duration of the broker to the clients' clock.
    fn nanos(&self, millis: i32) -> u64 {
        millis.max(0) as u64 * MILLISECOND / self.view.model.pace()
    }

    fn name(&self, key: Key) -> String {
        self.view.model.shares.name(self.traits.group, key)
    }

    fn exchange(&self, key: Key) -> Exchange {
        let term = self.call.terms.get(&key).copied();
        Exchange {
            consumer: self.traits.number,
            sent: self.call.sent,
            received: self.view.now,
            is_current: term.is_some(),
            term: term.filter(|_| term == self.view.model.shares.term(key)),
        }
    }

    /// Records a violation of `property` by a record, unless its topic may have been deleted.
    fn judge(&mut self, property: &'static str, at: (Key, i64), result: Result<(), String>) {
        let (key, offset) = at;
        let Some(what) = result.err().filter(|_| !self.view.model.deleted.contains(&key.0)) else {
            return;
        };
        let (name, exchange) = (self.name(key), self.exchange(key));
        let history = self.view.model.shares.record(self.traits.group, key, offset);
        let message = format!("offset {offset} of {name} {what}, in {exchange:?}; {history:?}");
        self.view.model.broken(property, message);
    }

    /// Handles the error of the whole response. A session lasts as long as its connection, so there
    /// must be none. The consumer has then held its records until it sent the request.
    fn session_lasts(&mut self, error: i16, message: Option<&str>) -> Result<(), String> {
        if error != 0 {
            let (code, epoch) = (ErrorCode::from_code(error), self.session.epoch);
            return Err(format!("a share session gets {code:?} at epoch {epoch}: {message:?}"));
        }
        self.session.epoch += 1;
        let model = &mut *self.view.model;
        let is_deposed = |key| model.shares.term(key).is_some_and(|it| it.node != self.call.node);
        model.shares.counts.deposed += u64::from(self.call.fetched.iter().copied().any(is_deposed));
        let mut violation = None;
        for (key, records) in self.session.held.iter().chain(&self.call.acknowledged) {
            for (offset, holding) in records {
                let history = model.shares.record(self.traits.group, *key, *offset);
                let until = holding.locked_until.min(self.call.sent);
                let moves = model.cleanup.moves_starts();
                if let Err(what) = one_holder::check(history, &holding.delivery, until, moves) {
                    violation = Some(((*key, *offset), what));
                }
            }
        }
        violation.into_iter().for_each(|(at, what)| self.judge("one_holder", at, Err(what)));
        for records in self.session.held.values_mut() {
            records.retain(|_, it| it.due_at != u64::MAX || it.locked_until > self.call.sent);
        }
        Ok(())
    }

    /// Handles the result of a partition's acknowledgements. Like real consumers, this one does not
    /// repeat those that failed.
    fn acknowledged(&mut self, key: Key, error: i16, lock_nanos: u64) -> Result<(), String> {
        let Some(records) = self.call.acknowledged.remove(&key) else { return Ok(()) };
        let exchange = self.exchange(key);
        let log_start = self.view.model.shares.sources.get(&key).map_or(0, |it| it.log_start);
        let was_held = |offset: i64, it: &Holding| it.outlasts(&exchange) && offset >= log_start;
        if NOT_HELD.iter().any(|code| code.code() == error) {
            self.view.model.shares.counts.refused += 1;
            if records.iter().all(|(offset, holding)| was_held(*offset, holding)) {
                let offsets = Vec::from_iter(records.keys().copied());
                let what = format!("is held, but acknowledging {offsets:?} gets the error {error}");
                self.judge("one_holder", (key, offsets[0]), Err(what));
            }
            return Ok(());
        }
        if !succeeded("an acknowledgement", error)? {
            self.failed.insert(key);
            return Ok(());
        }
        for (offset, mut holding) in records {
            let (verdict, count) = (holding.verdict, holding.delivery.count);
            let was_held = was_held(offset, &holding);
            let shares = &mut self.view.model.shares;
            shares.counts.confirmed[verdict as usize] += 1;
            let history = shares.record(self.traits.group, key, offset);
            history.confirmations.push(Confirmation { exchange, verdict, count, was_held });
            if verdict == ShareVerdict::Renew {
                if was_held {
                    holding.locked_until = exchange.sent + lock_nanos;
                }
                holding.due_at = exchange.received + self.view.prng.below(lock_nanos + 1);
                holding.verdict = ShareVerdict::Accept;
                self.session.held.entry(key).or_default().insert(offset, holding);
            }
        }
        Ok(())
    }

    /// Takes the acquired offsets of a partition, and returns the number of records among them.
    fn acquired(
        &mut self,
        key: Key,
        data: &PartitionData<'_>,
        lock_nanos: u64,
    ) -> Result<i32, String> {
        if !self.call.fetched.contains(&key) || lock_nanos == 0 {
            return Err(format!("{} has records that no lock or no fetch is for", self.name(key)));
        }
        let (records, is_damaged) = self.decode(key, data)?;
        let may_renew = self.traits.version >= RENEWALS_FROM;
        let application = Application::new(self.view, may_renew, lock_nanos);
        let (exchange, now) = (self.exchange(key), self.view.now);
        let (mut next, mut taken) = (0, 0);
        for range in data.acquired_records {
            let (first, last) = (range.first_offset, range.last_offset);
            if !(next..=last).contains(&first) || last - first > ACQUIRED_MAX {
                return Err(format!("{} acquires {:?}", self.name(key), data.acquired_records));
            }
            next = last + 1;
            for offset in first..=last {
                let delivery = SeenDelivery { exchange, count: range.delivery_count };
                self.note_delivery(key, offset, delivery);
                let (verdict, due_at) = match records.get(&offset) {
                    Some(record) => {
                        taken += 1;
                        delivered::observe(
                            self.view.model,
                            self.traits.group,
                            key,
                            offset,
                            *record,
                        );
                        application.process(self.view, *record)
                    }
                    None if is_damaged => (ShareVerdict::Release, now),
                    None => {
                        let result = delivered::check_gap(self.view.model, key, offset);
                        self.judge("delivered", (key, offset), result);
                        (ShareVerdict::Gap, now)
                    }
                };
                let locked_until = exchange.sent + lock_nanos;
                let holding = Holding { delivery, locked_until, verdict, due_at };
                let before = self.session.held.entry(key).or_default().insert(offset, holding);
                if before.is_some_and(|before| before.outlasts(&exchange)) {
                    self.judge("one_holder", (key, offset), Err("goes to its holder again".into()));
                }
            }
        }
        Ok(taken)
    }

    fn note_delivery(&mut self, key: Key, offset: i64, delivery: SeenDelivery) {
        let (shares, group) = (&mut self.view.model.shares, self.traits.group);
        let deliveries_max = shares.groups[group].plan.deliveries_max;
        shares.counts.delivered += 1;
        shares.counts.redelivered += u64::from(delivery.count > 1);
        shares.counts.last_deliveries += u64::from(delivery.count == deliveries_max);
        let start = shares.partition(group, key).start_at(delivery.exchange.sent);
        let partition = shares.groups[group].partitions.entry(key).or_default();
        let history = partition.records.entry(offset).or_default();
        let again = never_again::check(history, &delivery, (offset, start));
        let counted =
            delivery_counts::check(history, &delivery, deliveries_max, &shares.sessions_ended);
        history.deliveries.push(delivery);
        self.judge("never_again", (key, offset), again);
        self.judge("delivery_counts", (key, offset), counted);
    }

    /// Returns the data records of a response, and whether they end early at a corrupted sector.
    fn decode(
        &mut self,
        key: Key,
        data: &PartitionData<'_>,
    ) -> Result<(BTreeMap<i64, Identity>, bool), String> {
        let (mut all, mut scratch, mut intact_bytes) = (BTreeMap::new(), Vec::new(), 0);
        let (bytes, may_rot) = (data.records.bytes(), self.view.model.has_rotten_segments());
        for batch in Batches::new(bytes) {
            let header = *batch.header();
            if !batch.checksum_holds() {
                let result = if may_rot { Ok(()) } else { Err("is damaged".to_owned()) };
                self.judge("delivered", (key, header.base_offset.get()), result);
                return Ok((all, true));
            }
            intact_bytes += batch.bytes().len();
            if header.attributes.is_control() {
                continue;
            }
            let records = batch.records(SECTION_BYTES_MAX, &mut scratch);
            for record in records.map_err(|error| format!("{key:?}: {error:?}"))? {
                let record = record.map_err(|error| format!("{key:?}: {error:?}"))?;
                match delivered::check_content(&record) {
                    Ok(identity) => _ = all.insert(record.offset.get(), identity),
                    Err(what) => self.judge("delivered", (key, record.offset.get()), Err(what)),
                }
            }
        }
        Ok((all, may_rot && intact_bytes < bytes.len()))
    }
}
