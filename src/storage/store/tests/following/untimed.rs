//! Retention and searches of records whose batch headers state no time.

use super::*;
use crate::record::{Codec, Compression, TimestampType};

const DAY: i64 = 86_400_000;

/// A batch with one record, by the day of the record and of the header.
#[derive(Clone, Copy, Debug)]
enum Sent {
    On(i64),
    Untimed,
    /// As sarama up to 1.45.0 sends it, and as earlier releases stored it.
    Understated(i64),
}

impl Follower {
    /// A log with a retention of seven days.
    fn on_day(day: i64) -> Self {
        let mut follower = Self::new(1);
        follower.go_to_day(day);
        follower
    }

    /// Sets the clock, and runs retention until nothing more is due.
    fn go_to_day(&mut self, day: i64) {
        let settings = &mut self.store.partition_mut(0).settings;
        settings.log.segment_age_max = Duration::from_millis(30 * DAY as u64);
        settings.cleanup.delete = true;
        settings.cleanup.retention = Some(Duration::from_millis(7 * DAY as u64));
        self.disk.clock = Timestamp::new(day * DAY);
        for _ in 0..3 {
            self.now = Now::new(self.now.instant.after(Duration::from_secs(3601)), self.disk.clock);
            while self.step() {}
        }
    }

    fn take(&mut self, sent: Sent) {
        let base_offset = self.store.partition(0).end().offset;
        let compression = Compression::new(Codec::Lz4);
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset, compression, ..Default::default() });
        let timestamp = match sent {
            Sent::On(day) | Sent::Understated(day) => Timestamp::new(day * DAY),
            Sent::Untimed => Timestamp::NONE,
        };
        builder.append(&NewRecord { timestamp, key: None, value: None, headers: &[] }).unwrap();
        let mut bytes = Vec::new();
        let header = builder.finish(&mut bytes).unwrap();
        if matches!(sent, Sent::Understated(_)) {
            let header = header.with_max_timestamp(TimestampType::CreateTime, Timestamp::NONE);
            bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
        }
        self.store.set_replicated(0, Some(header.next_offset()));
        self.store.append_fetched(0, &bytes, 0, self.now).unwrap();
        while self.step() {}
    }

    fn end_segment(&mut self) {
        self.store.seal_log(0);
        while self.step() {}
    }

    fn restart_in_step(&mut self) {
        self.restart();
        let end = self.store.partition(0).end().offset;
        self.store.set_replicated(0, Some(end));
    }

    fn start(&self) -> i64 {
        self.store.partition(0).log.start_offset().get()
    }

    /// The first batch that a search for `day` would open.
    fn first_opened(&mut self, day: i64) -> Option<i64> {
        let reply = Reply::to_request(ShardId::FIRST, 0, 0);
        let target = TimestampTarget::since(Timestamp::new(day * DAY));
        if let ReadOutcome::Done(answer) = self.store.search(0, target, reply) {
            self.store.events().push(StoreEvent::Read(reply, ID, answer));
        }
        loop {
            match self.store.events().pop() {
                Some(StoreEvent::Read(_, _, Ok(ReadDone::Found(found)))) => {
                    return found.map(|it| it.header.base_offset.get());
                }
                Some(StoreEvent::Read(_, _, other)) => panic!("{other:?}"),
                Some(_) => {}
                None => assert!(self.step()),
            }
        }
    }
}

#[test]
fn records_without_a_stated_time_age_from_their_append() {
    for sent in [Sent::Untimed, Sent::Understated(100)] {
        for case in 0..8 {
            let [has_older, is_sealed, restarts] = [1, 2, 4].map(|bit| case & bit != 0);
            let mut log = Follower::on_day(95);
            if has_older {
                log.take(Sent::On(95));
            }
            log.go_to_day(100);
            log.take(sent);
            if is_sealed {
                log.end_segment();
            }
            if restarts {
                log.restart_in_step();
            }
            for day in [100, 103, 107] {
                log.go_to_day(day);
                assert_eq!(log.start(), 0, "{sent:?} {case} on day {day}");
            }
            // A start resumes the last segment. Retention seals it when its older record expires.
            log.go_to_day(if restarts && has_older { 111 } else { 108 });
            assert_eq!(log.start(), 1 + i64::from(has_older), "{sent:?} {case}");
        }
    }
}

#[test]
fn a_later_segment_of_old_records_does_not_take_new_ones_with_it() {
    let mut log = Follower::on_day(100);
    log.take(Sent::Untimed);
    log.end_segment();
    log.take(Sent::On(1));
    log.go_to_day(101);
    assert_eq!(log.start(), 0);
}

#[test]
fn a_steady_flow_without_timestamps_ends_its_segments_and_expires() {
    let mut log = Follower::on_day(0);
    for day in 0..40 {
        log.go_to_day(day);
        log.take(Sent::Untimed);
    }
    assert_eq!(log.start(), 31);
}

#[test]
fn a_segment_of_an_earlier_run_still_expires_by_its_timestamps() {
    let mut log = Follower::on_day(100);
    log.take(Sent::On(100));
    log.go_to_day(101);
    log.restart_in_step();
    log.go_to_day(107);
    assert_eq!((log.start(), log.store.partition(0).log.segment_bases().count()), (0, 1));
    log.go_to_day(108);
    assert_eq!(log.start(), 1);
}

#[test]
fn a_search_opens_the_batches_that_understate_their_time() {
    use Sent::{On, Understated, Untimed};
    let cases: [(&[&[Sent]], Option<i64>); 5] = [
        (&[&[Untimed, Understated(100)]], Some(1)),
        (&[&[On(98), Understated(100)]], Some(1)),
        (&[&[On(97)], &[On(98), Understated(100)], &[On(100)]], Some(2)),
        (&[&[On(98)], &[Understated(100)], &[On(100)]], Some(1)),
        (&[&[On(98), Untimed], &[Untimed]], None),
    ];
    for (segments, expected) in cases {
        let mut log = Follower::on_day(100);
        for segment in segments {
            log.end_segment();
            segment.iter().for_each(|sent| log.take(*sent));
        }
        assert_eq!(log.first_opened(99), expected, "{segments:?}");
        log.restart_in_step();
        assert_eq!(log.first_opened(99), expected, "{segments:?} after a restart");
    }
}
