//! What was read of one verification, compared with what was written.

use core::ops::Range;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Finding, Identity};
use crate::types::Offset;

/// So many findings are kept; the others are counted.
const FINDINGS_MAX: usize = 1_000;
/// A reader that missed more pieces of one producer's records than this has lost them.
const GAPS_MAX: usize = 100_000;

/// What a producer knows of its records. Each writes to one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Written {
    pub partition: i32,
    /// Numbers below this are acknowledged.
    pub acknowledged: u64,
    /// No number from this on was ever sent.
    pub end: u64,
    /// The producer that has equally many records in each transaction. Only the first of the two names
    /// the other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<u32>,
}

/// Whether a record may be read more than once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repeats {
    /// Yes: members of a group read again what nobody committed.
    Expected,
    Wrong,
}

/// Numbers that were passed over.
#[derive(Clone, Debug)]
struct Gap {
    numbers: Range<u64>,
    before: Offset,
}

/// What was read of one producer.
#[derive(Clone, Debug, Default)]
struct Reading {
    next: u64,
    gaps: Vec<Gap>,
}

impl Reading {
    /// Takes a number out of a gap that it was missing in.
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

/// Takes records as a consumer gets them.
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
    /// An empty one for the records of this run.
    pub fn new(run: u64, repeats: Repeats) -> Self {
        let (readings, findings) = (BTreeMap::new(), Vec::new());
        Self { run, repeats, readings, findings, findings_count: 0, records: 0 }
    }

    /// A record was read. Those of others are passed over.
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

    /// Notes something that is wrong.
    pub fn found(&mut self, finding: Finding) {
        self.findings_count += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        }
    }

    /// Records of this run that were read, each time counted.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Whether everything that was acknowledged has been read.
    pub fn has_all(&self, written: &BTreeMap<u32, Written>) -> bool {
        written.iter().all(|(producer, written)| {
            let reading = self.readings.get(producer);
            let read = reading.filter(|reading| reading.gaps.is_empty()).map_or(0, |it| it.next);
            read >= written.acknowledged
        })
    }

    /// What is wrong now that no more is read: the first findings, and how many there are.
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
