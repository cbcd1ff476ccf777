//! Compares the records read in a verification run with those written.

use core::ops::Range;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Finding, Identity};
use crate::types::Offset;

/// Maximum number of findings stored. Further findings are only counted.
const FINDINGS_MAX: usize = 1_000;
/// Maximum number of gaps in the record numbers tracked per producer. More are not needed: with
/// this many gaps, records have certainly been lost.
const GAPS_MAX: usize = 100_000;

/// A producer's write progress. Each producer writes to one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Written {
    pub partition: i32,
    /// All record numbers below this are acknowledged.
    pub acknowledged: u64,
    /// No record with this number or a higher one was ever sent.
    pub end: u64,
    /// In a transactional run, the other producer of this one's pair. Each transaction writes the
    /// same number of records for both. Set only on the first producer of the pair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<u32>,
}

/// Whether a record may be read more than once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repeats {
    /// Repeats are allowed: group members reread records whose offsets were not committed.
    Expected,
    Wrong,
}

/// A range of record numbers that was skipped.
#[derive(Clone, Debug)]
struct Gap {
    numbers: Range<u64>,
    before: Offset,
}

/// The read progress for one producer's records.
#[derive(Clone, Debug, Default)]
struct Reading {
    next: u64,
    gaps: Vec<Gap>,
}

impl Reading {
    /// Removes `number` from the gap that contains it. Returns false if no gap does.
    fn fill(&mut self, number: u64) -> bool {
        let Some(at) = self.gaps.iter().position(|gap| gap.numbers.contains(&number)) else {
            return false;
        };
        let Gap { numbers, before } = self.gaps.remove(at);
        for left in [number + 1..numbers.end, numbers.start..number] {
            if !left.is_empty() {
                self.gaps.insert(at, Gap { numbers: left, before });
            }
        }
        true
    }
}

/// Checks records in the order in which a consumer receives them, and collects the findings.
#[derive(Clone, Debug)]
pub struct Ledger {
    run: u64,
    repeats: Repeats,
    readings: BTreeMap<u32, Reading>,
    findings: Vec<Finding>,
    findings_count: usize,
    records: u64,
}

impl Ledger {
    /// Creates an empty ledger for the records of `run`.
    pub fn new(run: u64, repeats: Repeats) -> Self {
        let (readings, findings) = (BTreeMap::new(), Vec::new());
        Self { run, repeats, readings, findings, findings_count: 0, records: 0 }
    }

    /// Checks one consumed record. Records of other runs or applications are ignored.
    pub fn take(&mut self, partition: i32, offset: Offset, value: Option<&[u8]>) {
        let identity = match Identity::decode(value.unwrap_or_default()) {
            Ok(Some(identity)) if identity.run == self.run => identity,
            Ok(_) => return,
            Err(_) => return self.found(Finding::Damaged { partition, offset }),
        };
        self.records += 1;
        if identity.number == Identity::ABORTED {
            return self.found(Finding::Aborted { partition, offset });
        }
        if identity.partition != partition {
            return self.found(Finding::Misplaced { identity, partition, offset });
        }
        let reading = self.readings.entry(identity.producer).or_default();
        let number = identity.number;
        if number >= reading.next {
            if number > reading.next && reading.gaps.len() < GAPS_MAX {
                reading.gaps.push(Gap { numbers: reading.next..number, before: offset });
            }
            reading.next = number + 1;
            return;
        }
        let was_missing = reading.fill(number);
        if self.repeats == Repeats::Wrong {
            self.found(match was_missing {
                true => Finding::Late { identity, offset },
                false => Finding::Doubled { identity, offset },
            });
        }
    }

    /// Records a finding.
    pub fn found(&mut self, finding: Finding) {
        self.findings_count += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }

    /// Returns the number of this run's records that were read, including repeats.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Returns true if every acknowledged record has been read.
    pub fn has_all(&self, written: &BTreeMap<u32, Written>) -> bool {
        written.iter().all(|(producer, written)| {
            let reading = self.readings.get(producer);
            let read = reading.filter(|reading| reading.gaps.is_empty()).map_or(0, |it| it.next);
            read >= written.acknowledged
        })
    }

    /// Runs the final checks after reading has ended. Returns the stored findings and the total
    /// number of findings.
    pub fn judge(mut self, written: &BTreeMap<u32, Written>) -> (Vec<Finding>, usize) {
        for (producer, reading) in core::mem::take(&mut self.readings) {
            let Written { partition, end, .. } =
                written.get(&producer).copied().unwrap_or_default();
            for Gap { numbers, before } in reading.gaps {
                self.found(Finding::Lost { producer, partition, numbers, before: Some(before) });
            }
            if reading.next > end {
                let numbers = end..reading.next;
                self.found(Finding::Invented { producer, partition, numbers });
            }
            self.readings.insert(producer, Reading { next: reading.next, gaps: Vec::new() });
        }
        for (&producer, &Written { partition, acknowledged, twin, .. }) in written {
            let read = self.readings.get(&producer).map_or(0, |reading| reading.next);
            if let Some((twin, other)) = twin.and_then(|twin| written.get_key_value(&twin)) {
                let records = [read, self.readings.get(twin).map_or(0, |reading| reading.next)];
                if records[0] != records[1] {
                    let partitions = [partition, other.partition];
                    self.found(Finding::Torn { producer, partitions, records });
                }
            }
            if read < acknowledged {
                let numbers = read..acknowledged;
                self.found(Finding::Lost { producer, partition, numbers, before: None });
            }
        }
        (self.findings, self.findings_count)
    }
}
