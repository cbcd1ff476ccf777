//! The share consumers that check a run's records.

use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use super::readers::{Pending, Reader, Silence, WAIT, judge, stay_of};
use super::writers::Progress;
use crate::cli::CliError;
use crate::client::{ClientError, ShareConsumer, Span, share_groups};
use crate::load::{AcknowledgeOutcome, AcknowledgeType};
use crate::types::CollectTree as _;
use crate::verification::{Acceptances, Ledger, Repeats};

/// A record whose offset is a multiple of this is released at its first delivery. The group has to
/// deliver it again, or it counts as lost.
const RELEASE_EVERY: i64 = 499;

/// The state that all consumers of the group check their records against.
struct ShareLedger {
    delivered: Ledger,
    accepted: Acceptances,
}

impl ShareLedger {
    fn confirm(&mut self, outcomes: Vec<AcknowledgeOutcome>) {
        for AcknowledgeOutcome { range, code } in outcomes {
            if code == 0 && range.kind == AcknowledgeType::Accept {
                self.accepted.confirm(range.partition.1, range.offsets);
            }
        }
    }
}

fn lock(ledger: &Mutex<ShareLedger>) -> MutexGuard<'_, ShareLedger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Reader {
    /// Starts `consumers` background threads that read as one share group. No record may have been
    /// written yet.
    ///
    /// # Errors
    ///
    /// Fails if a broker does not respond, or the cluster has no share groups.
    pub(super) fn queue(
        mut self,
        consumers: usize,
        progress: &Arc<Progress>,
    ) -> Result<Option<Pending>, CliError> {
        if consumers == 0 {
            return Ok(None);
        }
        let group = format!("millstream-verify-share-{:x}", self.run);
        let spans = self.spans(true)?.into_iter();
        let end = |span: Span| Some(((self.topic.name.clone(), span.partition), span.end?));
        let (starts, committed) =
            (spans.filter_map(end).collect_tree(), self.cluster.reads_committed());
        share_groups::create_temporary(&mut self.cluster, &group, &starts, committed)?;
        let delivered = Ledger::new(self.run, Repeats::Expected);
        let ledger =
            Arc::new(Mutex::new(ShareLedger { delivered, accepted: Acceptances::default() }));
        let consumer = |number: usize| {
            let (reader, group) = (self.apart(), group.clone());
            let (ledger, progress) = (Arc::clone(&ledger), Arc::clone(progress));
            thread::spawn(move || reader.work(&group, stay_of(number), &ledger, &progress))
        };
        let threads: Vec<_> = (0..consumers).map(consumer).collect();
        let progress = Arc::clone(progress);
        Ok(Some(Box::new(move || {
            for thread in threads {
                thread.join().expect("a consumer does not panic")?;
            }
            self.remove_group(&group)?;
            if committed {
                share_groups::set_read_committed(&mut self.cluster, &group, false)?;
            }
            let delivered = lock(&ledger).delivered.clone();
            Ok(judge("as a share group", delivered, &progress.journal().producers))
        })))
    }

    /// Consumes until no more records are expected. If `stay` is set, a new member replaces this
    /// one at that interval.
    fn work(
        &self,
        group: &str,
        stay: Option<Duration>,
        ledger: &Mutex<ShareLedger>,
        progress: &Progress,
    ) -> Result<(), ClientError> {
        let (mut silence, mut is_over) = (Silence::new(self.timeout), false);
        while !is_over {
            let mut consumer =
                ShareConsumer::new(group, self.cluster.apart(), vec![self.topic.clone()]);
            let begun = Instant::now();
            while !is_over && stay.is_none_or(|stay| begun.elapsed() < stay) {
                let stamp = lock(ledger).accepted.stamp();
                consumer.poll(WAIT, None, |delivery, record| {
                    let (ledger, offset) = (&mut *lock(ledger), record.offset);
                    if let Some(finding) = ledger.accepted.check(delivery.partition, offset, stamp)
                    {
                        ledger.delivered.found(finding);
                    }
                    if delivery.count == 1 && offset.get() % RELEASE_EVERY == 0 {
                        return AcknowledgeType::Release;
                    }
                    ledger.delivered.take(delivery.partition, offset, record.value);
                    AcknowledgeType::Accept
                })?;
                let mut ledger = lock(ledger);
                ledger.confirm(consumer.take_outcomes());
                is_over = silence.is_over(progress, &ledger.delivered);
            }
            let outcomes = consumer.close();
            lock(ledger).confirm(outcomes);
        }
        Ok(())
    }
}
