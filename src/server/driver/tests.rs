//! All drivers keep the same contract.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::time::Instant;

use rustix::fs::{MemfdFlags, memfd_create};

use super::*;
use crate::file::{Closer, RuntimeFile};
use crate::io::{DiskDone, DiskError, DiskResult};

const HANG: Duration = Duration::from_secs(60);

fn drivers() -> impl Iterator<Item = Driver<usize>> {
    let settings = [DriverSetting::Ring, DriverSetting::PlainRing, DriverSetting::Epoll];
    settings.into_iter().map(|setting| Drivers::new(setting, 64, 1).open().unwrap().0)
}

fn results(driver: &mut Driver<usize>, ops: impl IntoIterator<Item = RingOp>) -> Vec<DiskResult> {
    ops.into_iter().enumerate().for_each(|(name, op)| driver.start(name, op));
    let (begun, mut out) = (Instant::now(), Vec::new());
    while driver.in_flight() > 0 {
        driver.turn(Some(HANG), &mut out).unwrap();
        assert!(begun.elapsed() < HANG, "a completion did not wake the core");
    }
    let named = out.into_iter().map(|completion| match completion {
        Completion::Disk(name, result) => (name, result),
        other => panic!("{other:?}"),
    });
    std::collections::BTreeMap::from_iter(named).into_values().collect()
}

fn expect_event(driver: &mut Driver<usize>, expected: &str) {
    let (begun, mut out) = (Instant::now(), Vec::new());
    while !out.iter().any(|it| format!("{it:?}") == expected) {
        driver.turn(Some(HANG), &mut out).unwrap();
        assert!(begun.elapsed() < HANG, "no {expected} in {out:?}");
    }
}

fn expect_silence(driver: &mut Driver<usize>) {
    let mut out = Vec::new();
    driver.turn(Some(Duration::from_millis(2)), &mut out).unwrap();
    assert!(out.is_empty(), "{out:?}");
}

#[test]
fn disk_requests_have_the_same_results() {
    for driver in &mut drivers().collect::<Vec<_>>() {
        let handle =
            |descriptor| RuntimeFile::handle(descriptor, Closer::new().0, Default::default());
        let file = handle(memfd_create("log", MemfdFlags::CLOEXEC).unwrap());
        // More writes than a pool has threads, or a submission queue has entries.
        let mut expected: Vec<u8> = (0..1000).map(|it| (it % 251) as u8).collect();
        let writes = (0..).zip(&expected).map(|(position, byte)| RingOp::Write {
            file: file.clone(),
            position,
            bytes: MemoryRange::copy_of(&[*byte]),
        });
        let allocate = RingOp::Allocate { file: file.clone(), position: 0, len: 1500 };
        let done = results(driver, writes.chain([allocate, RingOp::Sync { file: file.clone() }]));
        assert_eq!(done.iter().filter(|it| matches!(it, Ok(DiskDone::Done))).count(), 1002);
        expected.resize(1500, 0);
        for (len, end) in [(90, 100), (4096, 1500)] {
            let read = results(driver, [RingOp::Read { file: file.clone(), position: 10, len }]);
            assert!(matches!(&read[0], Ok(DiskDone::Read(it)) if it[..] == expected[10..end]));
        }
        let file = handle(std::fs::File::options().write(true).open("/dev/full").unwrap().into());
        let bytes = MemoryRange::copy_of(b"x");
        let write = RingOp::Write { file: file.clone(), position: 0, bytes };
        let failed = results(driver, [write, RingOp::Sync { file }]);
        assert!(matches!(failed[..], [Err(DiskError::Full), Err(DiskError::Other(libc::EINVAL))]));
    }
}

#[test]
fn sockets_have_the_same_events() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for driver in &mut drivers().collect::<Vec<_>>() {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        client.write_all(b"sent before the watch").unwrap();
        server.peek(&mut [0]).unwrap();
        driver.watch_readable(1, server.as_raw_fd());
        expect_event(driver, "Readable(1)");
        expect_silence(driver);
        client.write_all(b"after unread bytes").unwrap();
        expect_event(driver, "Readable(1)");

        server.set_nonblocking(true).unwrap();
        for _ in 0..2 {
            driver.watch_writable(1, server.as_raw_fd());
            expect_event(driver, "Writable(1)");
            let sent: usize = std::iter::from_fn(|| server.write(&[0; 16_384]).ok()).sum();
            driver.watch_writable(1, server.as_raw_fd());
            client.read_exact(&mut vec![0; sent]).unwrap();
            expect_event(driver, "Writable(1)");
        }

        driver.unwatch(1);
        driver.turn(Some(Duration::ZERO), &mut Vec::new()).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        expect_silence(driver);
        driver.watch_readable(2, server.as_raw_fd());
        expect_event(driver, "Ended(2)");
        server.shutdown(Shutdown::Write).unwrap();
        expect_event(driver, "Gone(2)");
    }
}

#[test]
fn only_auto_steps_down() {
    use DriverKind::{Epoll, FullRing, PlainRing};
    use libc::{EINVAL, EMFILE, ENOMEM, EPERM};
    for (setting, errors, expected) in [
        (DriverSetting::Auto, [0, 0, 0], Ok((FullRing, false))),
        (DriverSetting::Auto, [EINVAL, 0, 0], Ok((PlainRing, true))),
        (DriverSetting::Auto, [EINVAL, EINVAL, 0], Ok((Epoll, true))),
        (DriverSetting::Auto, [ENOMEM, 0, 0], Ok((Epoll, true))),
        (DriverSetting::Auto, [EPERM, EPERM, EMFILE], Err(EMFILE)),
        (DriverSetting::Ring, [EINVAL, 0, 0], Err(EINVAL)),
        (DriverSetting::PlainRing, [0, EPERM, 0], Err(EPERM)),
        (DriverSetting::Epoll, [0, 0, 0], Ok((Epoll, false))),
    ] {
        let opened = step_down(setting, |kind| match errors[kind as usize] {
            0 => Ok(()),
            errno => Err(io::Error::from_raw_os_error(errno)),
        });
        let found = opened.map(|((), it)| (it.kind, it.refusal.is_some()));
        assert_eq!(found.map_err(|it| it.raw_os_error().unwrap()), expected, "{errors:?}");
    }
}
