//! Ports for servers whose address must be known before they start. Other servers use port 0.
//!
//! The Rust tests, the Python tests and `perf` share this scheme. A process owns the block of ports
//! that starts at N while it holds the abstract Unix socket `millstream-test-ports-N`.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixListener};
use std::sync::Mutex;

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

/// Below the ephemeral range, so no outgoing connection takes a port while its server is down.
const PORTS: Range<u16> = 10_000..32_000;
const BLOCK_PORTS: u16 = 100;

struct OwnedBlocks {
    /// The kernel releases these sockets when the process ends.
    locks: Vec<UnixListener>,
    /// The ports of the newest blocks that have not been handed out.
    unused: Range<u16>,
}

impl OwnedBlocks {
    /// Locks enough adjacent blocks for `count` ports.
    fn grow(&mut self, count: u16) {
        let ports = count.next_multiple_of(BLOCK_PORTS);
        let mut starts =
            Vec::from_iter((PORTS.start..=PORTS.end - ports).step_by(BLOCK_PORTS.into()));
        // Successive processes start at different blocks, away from each other's leftover clients.
        let skipped = std::process::id() as usize % starts.len();
        starts.rotate_left(skipped);
        for start in starts {
            let locks = (start..start + ports).step_by(BLOCK_PORTS.into()).map(lock);
            if let Some(locks) = locks.collect::<Option<Vec<_>>>() {
                self.locks.extend(locks);
                self.unused = start..start + ports;
                return;
            }
        }
        panic!("no {count} consecutive ports are free in {PORTS:?}");
    }
}

fn lock(block: u16) -> Option<UnixListener> {
    let name = unix::SocketAddr::from_abstract_name(format!("millstream-test-ports-{block}"));
    UnixListener::bind_addr(&name.expect("the name is short")).ok()
}

/// The probe binds but does not listen. A child that another thread forks meanwhile holds the probe
/// until its `exec`, and a listening probe would keep the server from binding.
fn is_free(port: u16) -> bool {
    let probe = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    let probe = probe.expect("a descriptor is free");
    sockopt::set_socket_reuseaddr(&probe, true).expect("TCP has this option");
    bind(&probe, &SocketAddr::from((Ipv4Addr::LOCALHOST, port))).is_ok()
}

/// The first of `count` consecutive free ports. No other call in any running process returns them.
pub fn free_ports(count: u16) -> u16 {
    static OWNED: Mutex<OwnedBlocks> = Mutex::new(OwnedBlocks { locks: Vec::new(), unused: 0..0 });
    let mut owned = OWNED.lock().expect("earlier calls have found ports");
    loop {
        if owned.unused.len() < count.into() {
            owned.grow(count);
        }
        let first = owned.unused.start;
        owned.unused.start += count;
        if (first..first + count).all(is_free) {
            return first;
        }
    }
}

/// A loopback address with a port of [`free_ports`].
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_ports(1)).into()
}
