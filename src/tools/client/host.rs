//! The clocks, sockets and terminal of a thread that runs a command.
//!
//! They are the operating system's, unless the thread has called [`simulate`]. The simulator runs
//! `mirror promote` and `reverse` that way, so these commands and the parts of the client that they
//! use must take the time from here, and must start no thread.

use core::cell::OnceCell;
use core::time::Duration;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Instant, UNIX_EPOCH};

/// Replaces the operating system. Its sockets are numbers, and have no TLS.
pub trait SimulatedHost {
    fn now(&self) -> Instant;
    /// The wall clock.
    fn since_epoch(&self) -> Duration;
    fn sleep(&self, time: Duration);
    /// Takes the text of stdout and stderr.
    fn print(&self, text: &[u8]);
    /// # Errors
    ///
    /// As for [`TcpStream::connect_timeout`].
    fn connect(&self, address: &str, timeout: Duration) -> io::Result<usize>;
    /// # Errors
    ///
    /// As for a read from a [`TcpStream`] with this timeout.
    fn read(&self, socket: usize, buffer: &mut [u8], timeout: Duration) -> io::Result<usize>;
    fn write(&self, socket: usize, bytes: &[u8]);
    fn close(&self, socket: usize);
}

thread_local! {
    static SIMULATED: OnceCell<Box<dyn SimulatedHost>> = const { OnceCell::new() };
}

/// Puts the calling thread on `host` for the rest of its life.
pub fn simulate(host: Box<dyn SimulatedHost>) {
    assert!(SIMULATED.with(|it| it.set(host).is_ok()), "a thread has one host");
}

/// Calls `act` if the thread has a simulated host.
pub fn if_simulated<T>(act: impl FnOnce(&dyn SimulatedHost) -> T) -> Option<T> {
    SIMULATED.with(|it| it.get().map(|host| act(&**host)))
}

pub fn now() -> Instant {
    if_simulated(|host| host.now()).unwrap_or_else(Instant::now)
}

pub fn elapsed(since: Instant) -> Duration {
    now().saturating_duration_since(since)
}

/// The wall clock.
pub fn since_epoch() -> Duration {
    if_simulated(|host| host.since_epoch())
        .unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default())
}

pub fn sleep(time: Duration) {
    if_simulated(|host| host.sleep(time)).unwrap_or_else(|| std::thread::sleep(time));
}

/// Prints a line to stderr.
pub fn print_notice(line: &str) {
    if_simulated(|host| host.print(line.as_bytes())).unwrap_or_else(|| eprintln!("{line}"));
}

/// A connected socket.
#[derive(Debug)]
pub(super) enum HostSocket {
    Tcp(TcpStream),
    Simulated { number: usize, timeout: Duration },
}

fn simulated<T>(act: impl FnOnce(&dyn SimulatedHost) -> T) -> T {
    if_simulated(act).expect("a simulated socket stays on its thread")
}

impl HostSocket {
    pub(super) fn connect(address: &str, timeout: Duration) -> io::Result<Self> {
        if let Some(number) = if_simulated(|host| host.connect(address, timeout)) {
            return Ok(Self::Simulated { number: number?, timeout });
        }
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
        for target in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&target, timeout) {
                Ok(stream) => return stream.set_nodelay(true).map(|()| Self::Tcp(stream)),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Fails for a simulated socket.
    pub(super) fn tcp(&self) -> io::Result<&TcpStream> {
        match self {
            Self::Tcp(stream) => Ok(stream),
            Self::Simulated { .. } => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Limits each read and each write.
    pub(super) fn set_timeout(&mut self, limit: Duration) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => {
                stream.set_read_timeout(Some(limit))?;
                stream.set_write_timeout(Some(limit))?;
            }
            Self::Simulated { timeout, .. } => *timeout = limit,
        }
        Ok(())
    }

    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => (&*stream).read(buffer),
            Self::Simulated { number, timeout } => {
                simulated(|host| host.read(*number, buffer, *timeout))
            }
        }
    }

    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => (&*stream).write(bytes),
            Self::Simulated { number, .. } => {
                simulated(|host| host.write(*number, bytes));
                Ok(bytes.len())
            }
        }
    }
}

impl Drop for HostSocket {
    fn drop(&mut self) {
        if let Self::Simulated { number, .. } = self {
            simulated(|host| host.close(*number));
        }
    }
}
