//! Opens a connection to another node. Resolving a name blocks, so this runs off the core.

use std::io;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::fd::OwnedFd;
use std::time::Duration;

use crate::types::Address;

/// Long enough for one lost SYN. A new attempt gets through sooner than the kernel's next retries.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Tries each address of the host. The error is `ConnectionRefused` only if no address stayed silent:
/// callers take it as proof that the process is gone.
pub(super) fn connect(address: &Address) -> io::Result<OwnedFd> {
    let mut failure = io::ErrorKind::HostUnreachable;
    for address in (address.host.as_str(), address.port).to_socket_addrs()? {
        let kind = match TcpStream::connect_timeout(&address, TIMEOUT) {
            // With nothing on a local port, TCP can connect a socket to itself.
            Ok(stream) if stream.local_addr()? == address => io::ErrorKind::ConnectionRefused,
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_nonblocking(true)?;
                return Ok(stream.into());
            }
            Err(error) => error.kind(),
        };
        let says_more = matches!(kind, io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut);
        if says_more && failure != io::ErrorKind::TimedOut {
            failure = kind;
        }
    }
    Err(failure.into())
}
