use std::collections::BTreeMap;

use super::*;
use crate::types::Offset;

const RUN: u64 = 7;

fn identity(number: u64) -> Identity {
    Identity { run: RUN, producer: 3, partition: 1, number }
}

/// Feeds records with these numbers to a ledger at consecutive offsets, and returns its findings.
/// The producer is assumed to have sent 12 records, of which 10 were acknowledged.
fn judged(numbers: impl IntoIterator<Item = u64>, repeats: Repeats) -> Vec<String> {
    let mut ledger = Ledger::new(RUN, repeats);
    for (offset, number) in (0..).zip(numbers) {
        ledger.take(1, Offset::new(offset), Some(&identity(number).encode(5)));
    }
    let written =
        BTreeMap::from([(3, Written { partition: 1, acknowledged: 10, end: 12, twin: None })]);
    let has_all = ledger.has_all(&written);
    let (findings, count) = ledger.judge(&written);
    assert_eq!(findings.len(), count);
    assert!(has_all || count > 0);
    findings.iter().map(ToString::to_string).collect()
}

#[test]
fn what_is_whole_holds() {
    // The last two records were never acknowledged, so they may or may not be present.
    for read in 10..=12 {
        assert_eq!(judged(0..read, Repeats::Wrong), [""; 0]);
    }
}

#[test]
fn every_fault_is_named_with_its_place() {
    let cases: [(&[u64], &str); 5] = [
        (
            &[0, 1, 2, 5, 6, 7, 8, 9],
            "partition 1: lost 2 records of producer 3, from number 3 on, expected before offset 3",
        ),
        (
            &[0, 1, 2, 3, 4, 5, 6],
            "partition 1: lost 3 records of producer 3, from number 7 on, after the last record of the \
             partition",
        ),
        (
            &[0, 1, 2, 3, 3, 4, 5, 6, 7, 8, 9],
            "partition 1, offset 4: record 3 of producer 3 is duplicated",
        ),
        (
            &[0, 1, 3, 2, 4, 5, 6, 7, 8, 9],
            "partition 1, offset 3: record 2 of producer 3 is out of order",
        ),
        (
            &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12],
            "partition 1: records that producer 3 did not write: 1",
        ),
    ];
    for (numbers, expected) in cases {
        assert_eq!(judged(numbers.iter().copied(), Repeats::Wrong), [expected]);
    }
}

#[test]
fn groups_may_read_again_but_miss_nothing() {
    assert_eq!(judged([0, 1, 2, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9], Repeats::Expected), [""; 0]);
    // Another member read the records in the middle, and reports them later.
    assert_eq!(judged([0, 1, 2, 6, 7, 8, 9, 4, 3, 5], Repeats::Expected), [""; 0]);
    assert_eq!(judged([0, 1, 2, 6, 7, 8, 9, 4, 5], Repeats::Expected).len(), 1);
}

#[test]
fn damaged_and_misplaced_records_are_found() {
    let mut ledger = Ledger::new(RUN, Repeats::Wrong);
    let value = identity(0).encode(100);
    for at in 4..value.len() {
        let mut changed = value.clone();
        changed[at] ^= 1;
        assert_eq!(Identity::decode(&changed), Err(Damaged), "byte {at}");
        assert_eq!(Identity::decode(&value[..at]), Err(Damaged), "cut at {at}");
    }
    ledger.take(1, Offset::new(0), Some(&value[..50]));
    ledger.take(2, Offset::new(0), Some(&value));
    let other = Identity { run: RUN + 1, ..identity(0) };
    ledger.take(1, Offset::new(1), Some(&other.encode(0)));
    ledger.take(1, Offset::new(2), Some(b"somebody else's"));
    ledger.take(1, Offset::new(3), None);
    let (findings, _) = ledger.judge(&BTreeMap::new());
    let findings: Vec<_> = findings.iter().map(ToString::to_string).collect();
    assert_eq!(
        findings,
        [
            "partition 1, offset 0: the record was changed",
            "partition 2, offset 0: a record that was written to partition 1",
        ]
    );
}

#[test]
fn aborted_records_and_torn_transactions_are_found() {
    let numbers = (0..10).chain([Identity::ABORTED]);
    assert_eq!(
        judged(numbers, Repeats::Expected),
        ["partition 1, offset 10: an aborted record was read"]
    );

    // The commit was never acknowledged, so nothing counts as lost.
    let unknown = |partition, twin| Written { partition, acknowledged: 0, end: u64::MAX, twin };
    let written = BTreeMap::from([(3, unknown(1, Some(4))), (4, unknown(2, None))]);
    let mut ledger = Ledger::new(RUN, Repeats::Wrong);
    ledger.take(1, Offset::ZERO, Some(&identity(0).encode(0)));
    let torn = Finding::Torn { producer: 3, partitions: [1, 2], records: [1, 0] };
    assert_eq!(ledger.clone().judge(&written).0, [torn]);
    let twin = Identity { producer: 4, partition: 2, ..identity(0) };
    ledger.take(2, Offset::ZERO, Some(&twin.encode(0)));
    assert_eq!(ledger.judge(&written).0, []);
}
