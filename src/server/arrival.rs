//! Bounds the time at which received bytes arrived. The kernel's timestamp is the upper bound. The
//! lower bound is the last moment at which the core would have noticed the bytes.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

use crate::clock;
use crate::connection::ReadTiming;
use crate::types::Instant;

/// A sleeping core learns of a stall only by waking late. So it sleeps in naps of 1/8 of the
/// tightest objective, which is then the error in the start of a stall.
const NAPS_PER_LIMIT: u32 = 8;
const NAP_MIN: Duration = Duration::from_millis(2);
/// Without objectives, a core takes one such nap after a read.
const NAP_MAX: Duration = Duration::from_millis(100);
/// A poll that returns this late has met a stall.
const LATE: Duration = Duration::from_millis(2);
/// A longer poll has slept, so it found no bytes when it began.
const POLL_MAX: Duration = Duration::from_millis(1);

/// Asks for receive timestamps, which accepted sockets inherit. If the kernel refuses, the time of
/// the read stands in for them.
pub(super) fn enable_timestamps(listener: BorrowedFd<'_>) {
    let (socket, on) = (listener.as_raw_fd(), 1_i32);
    // SAFETY: the option's value is an integer of four bytes, which outlives the call.
    unsafe {
        libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_TIMESTAMPNS, (&raw const on).cast(), 4)
    };
}

/// The only control message that the sockets are set to deliver.
#[repr(C)]
struct TimestampMessage {
    header: libc::cmsghdr,
    time: libc::timespec,
}

/// Times the reads of one socket.
#[derive(Debug, Default)]
pub(super) struct ReadClock {
    /// The socket was empty at this instant, and has had an event since.
    unread_since: Option<Instant>,
    /// The kernel's timestamp of the last received segment, in Unix nanoseconds.
    stamp: Option<u64>,
    /// The arrival of the last bytes that were read.
    latest: Instant,
}

impl ReadClock {
    pub(super) fn had_event(&mut self, quiet_until: Instant) {
        self.unread_since.get_or_insert(quiet_until);
    }

    pub(super) fn drained(&mut self) {
        self.unread_since = None;
    }

    /// A non-blocking `recv` that keeps the timestamp.
    pub(super) fn receive(
        &mut self,
        socket: BorrowedFd<'_>,
        space: &mut [u8],
    ) -> io::Result<usize> {
        let mut slice = libc::iovec { iov_base: space.as_mut_ptr().cast(), iov_len: space.len() };
        // SAFETY: both structs consist of integers and raw pointers, for which zero is valid.
        let (mut message, mut control): (libc::msghdr, TimestampMessage) =
            unsafe { std::mem::zeroed() };
        (message.msg_iov, message.msg_iovlen) = (&raw mut slice, 1);
        message.msg_control = (&raw mut control).cast();
        message.msg_controllen = size_of::<TimestampMessage>() as _;
        // SAFETY: `message` points to `space` and `control` with their sizes. Both outlive the call.
        let bytes =
            unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, libc::MSG_DONTWAIT) };
        let bytes = usize::try_from(bytes).map_err(|_| io::Error::last_os_error())?;
        let TimestampMessage { header, time } = control;
        self.stamp = ((header.cmsg_level, header.cmsg_type)
            == (libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS))
            .then(|| time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64);
        Ok(bytes)
    }

    /// Dates the read that has just returned `bytes`.
    pub(super) fn time(&mut self, bytes: usize, has_more: bool) -> ReadTiming {
        let (wall_nanos, read_at) = (clock::wall_nanos(), clock::instant());
        let age = self.stamp.map_or(0, |stamp| wall_nanos.saturating_sub(stamp));
        // Arrivals stay in order if the wall clock is set.
        let latest = Instant::new(read_at.get().saturating_sub(age)).max(self.latest);
        let earliest = self.unread_since.unwrap_or(latest).clamp(self.latest, latest);
        self.latest = latest;
        self.unread_since.take_if(|_| !has_more);
        ReadTiming { bytes, earliest, latest, read_at, wall_nanos, has_more }
    }
}

/// Tracks until when a core was watching its sockets. Reads no clock.
#[derive(Debug, Default)]
pub(super) struct PollWatch {
    /// The sockets that the last poll reported were still empty at this instant.
    pub(super) quiet_until: Instant,
    /// Set if the last poll came long after `quiet_until`.
    pub(super) is_behind: bool,
    pub(super) last_read: Instant,
    /// When the next poll begins.
    pub(super) entered: Instant,
    returned: Instant,
}

impl PollWatch {
    pub(super) fn new(now: Instant) -> Self {
        Self { quiet_until: now, entered: now, returned: now, ..Self::default() }
    }

    /// The longest sleep that the next poll may take.
    pub(super) fn nap(&self, tightest_limit: Option<Duration>) -> Option<Duration> {
        let of_objectives = tightest_limit.map(|it| (it / NAPS_PER_LIMIT).clamp(NAP_MIN, NAP_MAX));
        of_objectives.or((self.entered.since(self.last_read) < NAP_MAX).then_some(NAP_MAX))
    }

    /// Notes the end of a poll. Returns for how long the core stood still, if it did.
    pub(super) fn polled(&mut self, timeout: Option<Duration>, now: Instant) -> Option<Duration> {
        let took = now.since(self.entered);
        let late = took.saturating_sub(timeout.unwrap_or(Duration::MAX));
        // A stall began before the deadline. Doubling keeps the error small for a short delay.
        let stall = took.min(late + late.min(NAP_MAX));
        let has_slept = took - stall > self.entered.since(self.returned).min(POLL_MAX);
        self.quiet_until = if has_slept { self.entered.after(took - stall) } else { self.returned };
        self.is_behind = now.since(self.quiet_until) > 2 * LATE;
        (self.entered, self.returned) = (now, now);
        (late >= LATE).then_some(stall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_and_a_long_turn_count_and_a_sleep_does_not() {
        let at = |millis: u64| Instant::new(millis * 1_000_000);
        for (entered, timeout, now, quiet_until) in [
            (0, 1000, 700, 700),
            (0, 10, 3000, 0),
            (0, 1000, 3000, 900),
            (200, 10, 200, 0),
            (200, 10, 205, 205),
        ] {
            let mut watch = PollWatch { entered: at(entered), ..PollWatch::new(at(0)) };
            watch.polled(Some(Duration::from_millis(timeout)), at(now));
            assert_eq!(watch.quiet_until, at(quiet_until), "{entered}, {timeout}, {now}");
        }
    }
}
