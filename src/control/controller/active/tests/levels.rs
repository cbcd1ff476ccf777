//! The controller in a cluster that Kafka formatted with an earlier `metadata.version`.

use super::*;

/// The highest version of a record type that Kafka writes at `level`; `None` if it writes none.
fn kafka_version(record_type: u8, level: i16) -> Option<u8> {
    let steps = |levels: &[i16]| levels.iter().map(|it| u8::from(level >= *it)).sum::<u8>();
    match record_type {
        0 => Some(1 + steps(&[8, 17, 30])),
        3 | 5 => Some(steps(&[17, 23])),
        17 => Some(1 + steps(&[17, 30])),
        1 | 2 | 9 | 12 | 15 | 20 => Some(0),
        _ => None,
    }
}

#[test]
fn every_level_stays_and_gets_only_its_own_records() {
    for level in 7..=30 {
        let mut bench = ControlBench::new(&[]);
        let formatted = MetadataRecord::Feature { name: METADATA_VERSION.into(), level };
        bench.fail_over(&[bench.controller.encoder().record(&formatted).unwrap()]);
        (1..=3).for_each(|id| bench.start(id, false));
        bench.create("t", 3, 2).unwrap();
        let topic = Arc::clone(bench.controller.head().topic_named("t").unwrap());
        for (id, _) in topic.states() {
            bench.controller.reassign(id, Some(&nodes(&[3, 2, 1])), true).unwrap();
        }
        bench.pass(30, &[2, 3]);
        bench.start(1, true);
        let mut records = bench.controller.take_batches().concat();
        bench.append(&records);
        bench.fail_over(&[]);
        records.extend(bench.controller.take_batches().concat());
        records.extend(bench.controller.head().kafka_records());
        for record in records {
            let (record_type, version) = (record[1], record[2]);
            assert_eq!(
                Some(version),
                kafka_version(record_type, level),
                "{record_type} at {level}"
            );
        }
        let features = Vec::from_iter(bench.controller.head().features.clone());
        assert_eq!(features, [(METADATA_VERSION.to_owned(), level)]);
    }
}
