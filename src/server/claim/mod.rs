//! Acquires the data directory lock and the listening sockets before the broker starts.

pub(super) mod private_files;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{FlockOperation, fcntl_lock, flock};
use socket2::{Domain, Protocol, Socket, Type};

use super::StartError;
use crate::config::NetworkSettings;
use crate::store::LOCK_FILE;

/// The lock file contains the process id.
const PID_DIGITS_MAX: u64 = 10;

/// Minimum listen backlog. A long backlog costs nothing, whereas Kafka's default of 50 causes
/// one-second delays when many clients connect at once.
const BACKLOG_MIN: u32 = 1024;
/// The socket buffer size in Kafka's stock configuration files. A setting with this value is
/// ignored, so that the kernel can autotune the buffers.
const SOCKET_BUFFER_DEFAULT: u32 = 102_400;
/// How long to retry an address that is in use.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(5);
const ADDRESS_PAUSE: Duration = Duration::from_millis(20);

/// Attempts to get an ephemeral port that is free on all addresses of a listener.
const PORTS_TRIED: usize = 16;

/// A listener to be opened.
#[derive(Clone, Debug)]
pub struct Opening {
    pub name: Arc<str>,
    /// All addresses of the listener's host, with the same port. Port 0 lets the kernel choose.
    pub addresses: Vec<SocketAddr>,
    /// Whether this is a controller listener, on which only the first core accepts connections.
    pub is_for_controller: bool,
}

/// One core's socket for one address of a listener.
#[derive(Debug)]
pub(super) struct ListeningSocket {
    /// The listener's name.
    pub(super) listener: Arc<str>,
    pub(super) socket: OwnedFd,
    pub(super) is_for_controller: bool,
    pub(super) is_accepting: bool,
}

/// The locked data directory, and each core's sockets for all listener addresses.
#[derive(Debug)]
pub struct Claim {
    pub(super) lock: File,
    /// The sockets of each core.
    pub(super) sockets: Vec<Vec<ListeningSocket>>,
    bound: Vec<Vec<SocketAddr>>,
}

impl Claim {
    /// Creates and locks the directory, and starts listening. Connections wait in the listen queue
    /// until the broker serves.
    ///
    /// # Errors
    ///
    /// Fails if the directory is unusable or locked, or if an address cannot be bound.
    pub fn new(
        root: &str,
        listeners: &[Opening],
        cores: u16,
        network: &NetworkSettings,
    ) -> Result<Self, StartError> {
        let lock = lock(root)?;
        let mut all: Vec<Vec<ListeningSocket>> = (0..cores).map(|_| Vec::new()).collect();
        let mut bound = Vec::new();
        for &Opening { ref name, ref addresses, is_for_controller } in listeners {
            let cores = if is_for_controller { 1 } else { cores };
            let mut of_listener = Vec::new();
            for (address, sockets) in open(addresses, cores, network)? {
                of_listener.push(address);
                for (of_core, socket) in all.iter_mut().zip(sockets) {
                    of_core.push(ListeningSocket {
                        listener: Arc::clone(name),
                        socket,
                        is_for_controller,
                        is_accepting: false,
                    });
                }
            }
            bound.push(of_listener);
        }
        Ok(Self { lock, sockets: all, bound })
    }

    /// Opens all listeners, and closes them again.
    ///
    /// # Errors
    ///
    /// Fails if an address cannot be bound.
    pub fn try_listeners(
        listeners: &[Opening],
        network: &NetworkSettings,
    ) -> Result<(), StartError> {
        let opened = listeners.iter().map(|it| open(&it.addresses, 1, network));
        opened.collect::<Result<Vec<_>, _>>().map(drop)
    }

    /// The bound addresses of each listener, in listener order. Each has at least one address, all
    /// with the same port, which the kernel may have chosen.
    pub fn bound(&self) -> &[Vec<SocketAddr>] {
        &self.bound
    }
}

/// Locks a log directory's lock file with both `flock`, which Millstream's releases use, and `fcntl`,
/// which Kafka uses. Closing any descriptor of the file in this process ends the second lock.
///
/// # Errors
///
/// Fails with `WOULDBLOCK` if another process holds either lock.
pub fn lock_exclusively(file: impl AsFd) -> rustix::io::Result<()> {
    use rustix::io::Errno;
    flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK | Errno::ACCESS) => Err(Errno::WOULDBLOCK),
        // Kafka cannot run on a file system without such locks.
        _ => Ok(()),
    }
}

fn lock(root: &str) -> Result<File, StartError> {
    let failed = |error| StartError::Directory(root.to_owned(), error);
    fs::create_dir_all(root).map_err(failed)?;
    let path = Path::new(root).join(LOCK_FILE);
    let mut options = File::options();
    let mut file =
        options.read(true).write(true).create(true).truncate(false).open(path).map_err(failed)?;
    match lock_exclusively(&file) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            return Err(StartError::InUse(root.to_owned(), holder(&mut file)));
        }
        Err(error) => return Err(failed(error.into())),
    }
    // The process id only serves an error message, so a full disk must not prevent the start.
    let is_full =
        |error: &io::Error| matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT));
    match file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())) {
        Err(error) if !is_full(&error) => Err(failed(error)),
        _ => Ok(file),
    }
}

/// The process id of the lock's holder, if known.
fn holder(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(PID_DIGITS_MAX + 1).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

type Opened = (SocketAddr, Vec<OwnedFd>);

/// Listens on each address that this machine has, with one socket per core.
fn open(
    addresses: &[SocketAddr],
    cores: u16,
    network: &NetworkSettings,
) -> Result<Vec<Opened>, StartError> {
    let mut tried = 0;
    loop {
        tried += 1;
        match open_once(addresses, cores, network) {
            // The kernel chose a port for the first address that is taken on another address. Try
            // again with a new port.
            Err(StartError::Address(address, error))
                if addresses.iter().all(|address| address.port() == 0)
                    && error.kind() == io::ErrorKind::AddrInUse
                    && tried < PORTS_TRIED =>
            {
                tracing::debug!(target: "millstream::runtime::claim", %address, "this port is taken: another one is tried");
            }
            result => return result,
        }
    }
}

fn open_once(
    addresses: &[SocketAddr],
    cores: u16,
    network: &NetworkSettings,
) -> Result<Vec<Opened>, StartError> {
    let mut opened: Vec<Opened> = Vec::new();
    let mut missing = None;
    for address in addresses {
        let mut address = *address;
        let patience = if address.port() == 0 { Duration::ZERO } else { ADDRESS_PATIENCE };
        if let Some((first, _)) = opened.first() {
            address.set_port(first.port());
        }
        match listen(address, cores, network, patience) {
            Ok(sockets) => opened.push(sockets),
            Err(error) if is_elsewhere(&error) => missing = missing.or(Some((address, error))),
            Err(error) => return Err(StartError::Address(address, error)),
        }
    }
    match missing {
        // A host name may resolve to an IPv6 address that this machine lacks, so fail only if no
        // address could be bound.
        Some((address, error)) if opened.is_empty() => Err(StartError::Address(address, error)),
        _ => Ok(opened),
    }
}

fn is_elsewhere(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(libc::EAFNOSUPPORT)
}

/// Opens one `SO_REUSEPORT` socket per core; the kernel distributes connections among them.
fn listen(
    address: SocketAddr,
    cores: u16,
    network: &NetworkSettings,
    patience: Duration,
) -> io::Result<Opened> {
    // Bind without `SO_REUSEPORT` first, to detect an address that is in use. With the option, the
    // bind would succeed even if another broker of the same user listens there.
    try_alone(address, patience)?;
    let mut address = address;
    let mut sockets = Vec::new();
    for _ in 0..cores {
        let socket = bind(address, true)?;
        if let Some(bound) = socket.local_addr()?.as_socket() {
            address.set_port(bound.port());
        }
        // Set the buffer sizes on the listening socket: accepted sockets inherit them.
        if let Some(bytes) = network.send_buffer_bytes.filter(is_chosen) {
            socket.set_send_buffer_size(bytes as usize)?;
        }
        if let Some(bytes) = network.receive_buffer_bytes.filter(is_chosen) {
            socket.set_recv_buffer_size(bytes as usize)?;
        }
        crate::arrival::enable_timestamps(std::os::fd::AsFd::as_fd(&socket));
        sockets.push(socket);
    }
    for socket in &sockets {
        let backlog = network.backlog.max(BACKLOG_MIN);
        socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    }
    Ok((address, sockets.into_iter().map(OwnedFd::from).collect()))
}

/// Checks that the address is free by binding it exclusively. Retries for up to `patience`, because
/// a killed broker's address stays in use until the kernel has torn down that broker's io_uring
/// instances.
fn try_alone(address: SocketAddr, patience: Duration) -> io::Result<()> {
    let start = std::time::Instant::now();
    loop {
        match bind(address, false).and_then(|alone| alone.listen(1)) {
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse && start.elapsed() < patience =>
            {
                std::thread::sleep(ADDRESS_PAUSE);
            }
            result => return result,
        }
    }
}

fn is_chosen(bytes: &u32) -> bool {
    *bytes != SOCKET_BUFFER_DEFAULT
}

fn bind(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shared)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        // The IPv6 wildcard address also accepts IPv4.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::config::{BrokerSettings, Machine, Sources};

    fn try_open(addresses: &[&str]) -> Result<Vec<Opened>, StartError> {
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides: &[], machine, strict: true };
        let network = BrokerSettings::resolve(&sources).unwrap().settings.network;
        let addresses: Vec<SocketAddr> = addresses.iter().map(|it| it.parse().unwrap()).collect();
        open(&addresses, 2, &network)
    }

    #[test]
    fn a_name_is_listened_on_at_all_its_addresses_that_are_here() {
        // The last address is reserved for documentation, so no machine has it.
        let opened = try_open(&["127.0.0.1:0", "[::1]:0", "192.0.2.1:0"]).unwrap();
        let mut expected = vec!["127.0.0.1"];
        expected.extend(TcpListener::bind("[::1]:0").is_ok().then_some("::1"));
        let hosts: Vec<String> = opened.iter().map(|(at, _)| at.ip().to_string()).collect();
        assert_eq!(hosts, expected);
        let port = opened[0].0.port();
        assert!(opened.iter().all(|(at, sockets)| at.port() == port && sockets.len() == 2));
        let error = try_open(&["192.0.2.1:0"]).unwrap_err();
        assert!(matches!(error, StartError::Address(..)), "{error}");
    }
}
