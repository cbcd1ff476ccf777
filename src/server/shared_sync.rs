//! Serves the syncs of many segments with one `syncfs`, while a disk is short of bytes. Each `fdatasync`
//! would cost a flush of its own.
//!
//! Only files on XFS share syncs: there `syncfs` forces the journal, while ext4 also writes each
//! changed metadata block in place. `syncfs` waits for other programs' dirty pages too, so one that
//! takes long is abandoned for a sync of each file.

use std::os::fd::AsFd;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use rustix::io::Errno;

use crate::store::SHARED_SYNCS_MIN;
use crate::types::Instant;

const PATIENCE: Duration = Duration::from_millis(500);
/// The time without shared syncs after an abandoned one has ended.
const PAUSE: Duration = Duration::from_secs(30);

/// Makes all completed writes on the file system of `file` durable. Returns `None` if a sandbox
/// forbids the call.
pub(super) fn sync_file_system(file: impl AsFd) -> Option<Result<(), Errno>> {
    match rustix::fs::syncfs(&file) {
        Err(Errno::PERM | Errno::NOSYS) => None,
        // `syncfs` flushes the device only if the journal has changes, and before Linux 5.17 it
        // hides the journal's errors. `fdatasync` always flushes, and fails after such an error.
        result => Some(result.and_then(|()| rustix::fs::fdatasync(&file))),
    }
}

/// Answers the cores' orders, each of which has a device number, until all senders are gone. The
/// orders that wait for one device share a call, so no core waits for more than two.
///
/// Invariant: an order gets the result of a call that began after the order was sent.
pub(super) fn serve_calls<T, R: Copy>(
    orders: &Receiver<(u64, T)>,
    mut call: impl FnMut(&T) -> R,
    mut answer: impl FnMut(u64, T, R),
) {
    while let Ok(first) = orders.recv() {
        let mut waiting = vec![first];
        waiting.extend(orders.try_iter());
        while let Some((device, through)) = waiting.first() {
            let (device, result) = (*device, call(through));
            for (_, order) in waiting.extract_if(.., |(other, _)| *other == device) {
                answer(device, order, result);
            }
        }
    }
}

#[derive(Debug)]
struct FileSystemSyncs<T> {
    device: u64,
    /// The requests of the current turn, and those that wait for the next call.
    gathered: Vec<T>,
    /// The requests that wait for the running call. Their writes had completed before it began.
    covered: Vec<T>,
    /// Set while a call runs, even an abandoned one.
    begun: Option<Instant>,
    paused_until: Instant,
    failure: Option<Errno>,
}

/// The next step for a sync request.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum SyncStep<T> {
    Alone(T),
    /// Call [`sync_file_system`] with this request's file, and then [`SharedSyncs::ended`].
    Shared {
        device: u64,
        through: T,
    },
}

/// Decides which of a core's sync requests share a call. Performs no I/O.
#[derive(Debug)]
pub(super) struct SharedSyncs<T>(Vec<FileSystemSyncs<T>>);

impl<T: Clone> SharedSyncs<T> {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    /// Notes that a device has XFS, so that rounds can count on sharing from their first.
    pub(super) fn add_device(&mut self, device: u64) {
        if !self.0.iter().any(|it| it.device == device) {
            self.0.push(FileSystemSyncs {
                device,
                gathered: Vec::new(),
                covered: Vec::new(),
                begun: None,
                paused_until: Instant::new(0),
                failure: None,
            });
        }
    }

    /// Keeps a request for a file on XFS until [`Self::take_steps`].
    pub(super) fn gather(&mut self, device: u64, request: T) {
        self.add_device(device);
        let known = self.0.iter_mut().find(|it| it.device == device).expect("it was added");
        known.gathered.push(request);
    }

    pub(super) fn are_possible(&self, device: u64, now: Instant) -> bool {
        self.0.iter().any(|it| it.device == device && now >= it.paused_until)
    }

    pub(super) fn take_steps(&mut self, now: Instant, mut take: impl FnMut(SyncStep<T>)) {
        for it in &mut self.0 {
            if it.begun.is_some_and(|begun| now >= begun.after(PATIENCE)) {
                it.paused_until = now.after(PAUSE);
                it.gathered.append(&mut it.covered);
            }
            let are_enough = it.gathered.len() >= SHARED_SYNCS_MIN;
            if are_enough && now >= it.paused_until {
                if it.begun.is_some() {
                    // Their round has counted on sharing, so they wait for the next call.
                    continue;
                }
                (it.covered, it.begun) = (std::mem::take(&mut it.gathered), Some(now));
                take(SyncStep::Shared { device: it.device, through: it.covered[0].clone() });
            }
            it.gathered.drain(..).map(SyncStep::Alone).for_each(&mut take);
        }
    }

    /// Returns the requests that get the call's result.
    pub(super) fn ended(&mut self, device: u64, result: Option<Result<(), Errno>>) -> Vec<T> {
        let it = self.0.iter_mut().find(|it| it.device == device).expect("a call has begun");
        (it.begun, it.failure) = (None, it.failure.or(result.and_then(Result::err)));
        if result.is_none() {
            it.paused_until = Instant::new(u64::MAX);
            it.gathered.append(&mut it.covered);
        }
        std::mem::take(&mut it.covered)
    }

    /// The error of an earlier call, even an abandoned one. It fails all later syncs of the device.
    pub(super) fn failure(&self, device: u64) -> Option<Errno> {
        self.0.iter().find(|it| it.device == device)?.failure
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let awaited = self.0.iter().filter(|it| !it.covered.is_empty());
        awaited.filter_map(|it| it.begun).min().map(|begun| begun.after(PATIENCE))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const START: Instant = Instant::new(0);

    fn turn(
        syncs: &mut SharedSyncs<u32>,
        now: Instant,
        requests: Range<u32>,
    ) -> Vec<SyncStep<u32>> {
        let mut steps = Vec::new();
        requests.for_each(|request| syncs.gather(7, request));
        syncs.take_steps(now, |step| steps.push(step));
        steps
    }

    fn alone(requests: impl Iterator<Item = u32>) -> Vec<SyncStep<u32>> {
        requests.map(SyncStep::Alone).collect()
    }

    #[test]
    fn a_call_covers_only_earlier_requests_of_its_own_file_system() {
        let mut syncs = SharedSyncs::new();
        assert_eq!(turn(&mut syncs, START, 7..10), alone(7..10));
        syncs.gather(8, 99);
        let shared = SyncStep::Shared { device: 7, through: 10 };
        assert_eq!(turn(&mut syncs, START, 10..50), [shared, SyncStep::Alone(99)]);
        assert_eq!(turn(&mut syncs, START, 50..52), alone(50..52));
        assert_eq!(turn(&mut syncs, START, 52..90), []);
        assert_eq!(syncs.ended(7, Some(Ok(()))), Vec::from_iter(10..50));
        assert_eq!(turn(&mut syncs, START, 0..0), [SyncStep::Shared { device: 7, through: 52 }]);
        assert_eq!(syncs.ended(7, Some(Ok(()))), Vec::from_iter(52..90));
        assert_eq!(syncs.deadline(), None);
    }

    #[test]
    fn waiting_cores_share_a_call_but_not_one_that_has_begun() {
        let (sender, orders) = std::sync::mpsc::channel();
        for order in [(7, 'a'), (8, 'b'), (7, 'c')] {
            sender.send(order).unwrap();
        }
        let (mut late, mut answers) = (Some(sender), Vec::new());
        let call = |through: &char| {
            if let Some(sender) = late.take() {
                sender.send((7, 'd')).unwrap();
            }
            *through
        };
        serve_calls(&orders, call, |device, order, call| answers.push((device, order, call)));
        assert_eq!(answers, [(7, 'a', 'a'), (7, 'c', 'a'), (8, 'b', 'b'), (7, 'd', 'd')]);
    }

    #[test]
    fn a_slow_call_is_abandoned_and_its_late_result_answers_nothing() {
        let mut syncs = SharedSyncs::new();
        turn(&mut syncs, START, 0..40);
        turn(&mut syncs, START, 40..50);
        let late = syncs.deadline().unwrap();
        assert_eq!(turn(&mut syncs, late, 0..0), alone((40..50).chain(0..40)));
        assert_eq!(syncs.deadline(), None);
        assert!(syncs.ended(7, Some(Ok(()))).is_empty() && !syncs.are_possible(7, late));
        assert_eq!(turn(&mut syncs, late, 0..40), alone(0..40));
        assert_eq!(turn(&mut syncs, late.after(PAUSE), 0..40).len(), 1);
    }

    #[test]
    fn the_error_of_an_abandoned_call_is_kept() {
        let mut syncs = SharedSyncs::new();
        turn(&mut syncs, START, 0..40);
        turn(&mut syncs, START.after(PATIENCE), 0..0);
        syncs.ended(7, Some(Err(Errno::IO)));
        assert_eq!([7, 8].map(|it| syncs.failure(it)), [Some(Errno::IO), None]);
    }

    #[test]
    fn each_file_is_synced_if_the_call_is_forbidden() {
        let mut syncs = SharedSyncs::new();
        turn(&mut syncs, START, 0..40);
        assert!(syncs.ended(7, None).is_empty());
        assert_eq!(turn(&mut syncs, START.after(PAUSE), 40..80), alone(0..80));
    }
}
