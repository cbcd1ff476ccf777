//! The controller at each level of `metadata.version`.

use super::*;

/// The highest version of a record type that Kafka writes at `level`; `None` if it writes none.
fn kafka_version(record_type: u8, level: i16) -> Option<u8> {
    let steps = |levels: &[i16]| levels.iter().map(|it| u8::from(level >= *it)).sum::<u8>();
    match record_type {
        0 => Some(1 + steps(&[8, 17, 30])),
        3 | 5 => Some(steps(&[17, 23])),
        17 => Some(1 + steps(&[17, 30])),
        1 | 2 | 4 | 9 | 12 | 15 | 20 => Some(0),
        _ => None,
    }
}

#[test]
fn every_level_stays_and_gets_only_its_own_records() {
    for level in 7..=33 {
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

#[test]
fn kafka_4_3_is_admitted_until_the_level_is_raised() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    bench.create("t", 1, 1).unwrap();
    let as_4_3 = |it: &mut Broker| _ = it.features.insert(METADATA_VERSION.into(), (7, 30));
    let limit = |bench: &mut ControlBench| {
        bench.set(resource_type::TOPIC, "t", "max.decompressed.message.bytes", "1000")
    };
    bench.start_as(2, as_4_3);
    assert!(bench.set_feature(METADATA_VERSION, 31).unwrap_err().contains("2 supports 7 to 30"));
    assert!(limit(&mut bench).unwrap_err().contains("while node 2 runs"));
    bench.kill(2);
    bench.start_as(2, |it| _ = it.features.remove(MILLSTREAM_REPLICATION));
    limit(&mut bench).unwrap();
    for (level, is_final) in [(31, false), (32, true), (33, true)] {
        bench.set_feature(METADATA_VERSION, level).unwrap();
        assert_eq!(bench.set_feature(METADATA_VERSION, level - 1).is_err(), is_final);
    }
    let mut late = bench.process(3);
    as_4_3(&mut late);
    assert!(bench.register(&late).unwrap_err().to_string().contains("run a newer release"));
}

#[test]
fn a_controller_is_unregistered_from_level_33_on() {
    let mut bench = ControlBench::new(&[]);
    let Broker { id, endpoints, features, .. } = bench.process(8);
    let node = crate::metadata::ControllerNode { id, endpoints, features, ..Default::default() };
    bench.controller.register_controller(&node).unwrap();
    bench.set_feature(METADATA_VERSION, 32).unwrap();
    assert!(matches!(
        bench.controller.unregister_controller(id),
        Err(ControlError::Unsupported(_))
    ));
    bench.set_feature(METADATA_VERSION, 33).unwrap();
    let of_itself = bench.controller.unregister_controller(bench.controller.node);
    assert!(matches!(of_itself, Err(ControlError::InvalidRequest(_))));
    bench.controller.unregister_controller(id).unwrap();
    bench.commit();
    assert!(!bench.committed.image().controllers.contains_key(&id));
    assert_eq!(bench.controller.unregister_controller(id), Err(ControlError::UnknownController));
}
