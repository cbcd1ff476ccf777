//! Resolves host names and opens connections to other nodes. These calls block, so they run outside
//! the cores' threads.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::fd::OwnedFd;
use std::time::Duration;

use crate::protocol::CallFailure;

/// Connect timeout, long enough to retransmit one lost SYN. After that, a new attempt is faster
/// than waiting for the kernel's next retransmission.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The distinct addresses of a host in the resolver's order, each with port 0.
pub(super) fn look_up(host: &str) -> Result<Vec<SocketAddr>, String> {
    let mut all = Vec::new();
    for address in (host, 0).to_socket_addrs().map_err(|error| error.to_string())? {
        if !all.contains(&address) {
            all.push(address);
        }
    }
    if all.is_empty() { Err("the name has no address".to_owned()) } else { Ok(all) }
}

pub(super) fn connect(address: SocketAddr) -> Result<OwnedFd, CallFailure> {
    open(address).map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => CallFailure::Refused,
        io::ErrorKind::TimedOut => CallFailure::TimedOut,
        _ if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => {
            CallFailure::Exhausted
        }
        _ => CallFailure::Unreachable,
    })
}

fn open(address: SocketAddr) -> io::Result<OwnedFd> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    // If nothing listens on a local port, the kernel may pick that same port as the source and
    // connect the socket to itself. Treat that as a refused connection.
    if stream.local_addr()? == address {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    stream.set_nonblocking(true)?;
    Ok(stream.into())
}
