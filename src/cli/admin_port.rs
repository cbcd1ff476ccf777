//! Requests to a broker's admin port.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use clap::Args;

use super::CliError;
use crate::runtime::Status;

/// The option that names the admin port.
#[derive(Clone, Debug, Args)]
pub(super) struct AdminPort {
    /// Admin port of the broker, as `millstream serve` prints it
    #[arg(
        long,
        short,
        value_name = "HOST:PORT",
        env = "MILLSTREAM_ADMIN",
        default_value = "127.0.0.1:9644"
    )]
    pub(super) admin: String,
    /// Give up if the broker does not respond for this many seconds; one with a core that hangs responds
    /// after five
    #[arg(long, value_name = "SECONDS", default_value_t = 10,
        value_parser = clap::value_parser!(u64).range(1..))]
    timeout: u64,
}

impl AdminPort {
    /// Returns one `AdminPort` for each comma-separated address.
    pub(super) fn each(&self) -> Vec<Self> {
        self.admin
            .split(',')
            .map(|admin| Self { admin: admin.trim().to_owned(), ..*self })
            .collect()
    }

    /// Requests the broker's `/status`.
    pub(super) fn status(&self) -> Result<Status, CliError> {
        let admin = &self.admin;
        let answer = self.reporting_silence(|| self.ask("/status")).map_err(|error| {
            CliError::Message(match error.kind() {
                io::ErrorKind::ConnectionRefused => format!(
                    "no admin port at {admin}: connection refused. Is a broker running? `millstream \
                     serve` prints its admin port when it starts: name it with --admin HOST:PORT"
                ),
                io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => not_http(admin),
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                    format!("{admin} did not respond in {} s; --timeout allows more", self.timeout)
                }
                _ => format!("status request to {admin} failed: {error}"),
            })
        })?;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        if head.split(' ').nth(1).is_none_or(|code| code != "200") {
            return Err(CliError::Message(match body.trim() {
                "" => not_http(admin),
                reason => format!("status request to {admin} failed: {reason}"),
            }));
        }
        serde_json::from_str(body).map_err(|error| {
            CliError::Message(format!(
                "unexpected response from {admin}: {error}. Is it the admin port of a broker of this \
                 version?"
            ))
        })
    }

    /// Runs `request`, and prints a notice if it is still pending after one second.
    fn reporting_silence<T>(&self, request: impl FnOnce() -> T) -> T {
        let (pending, finished) = channel::<()>();
        thread::scope(|scope| {
            scope.spawn(move || {
                let (admin, left) = (&self.admin, self.timeout - 1);
                let waited = finished.recv_timeout(Duration::from_secs(1));
                if waited == Err(RecvTimeoutError::Timeout) && left > 0 {
                    eprintln!("millstream: {admin} does not respond; waiting for {left} s");
                }
            });
            let result = request();
            drop(pending);
            result
        })
    }

    fn ask(&self, path: &str) -> io::Result<String> {
        let timeout = Duration::from_secs(self.timeout);
        let mut stream = connect(self.admin.to_socket_addrs()?, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        let host = &self.admin;
        write!(stream, "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

/// Connects to the first of `addresses` that accepts. All are tried because `localhost` often
/// resolves to `::1` first, while the broker listens on 127.0.0.1.
fn connect(
    addresses: impl Iterator<Item = SocketAddr>,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let mut stream = Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
    for address in addresses {
        stream = stream.or_else(|_| TcpStream::connect_timeout(&address, timeout));
    }
    stream
}

fn not_http(admin: &str) -> String {
    format!("{admin} is not an admin port: it does not speak HTTP")
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_address_that_refuses_is_followed_by_the_next() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let closed = SocketAddr::from(([127, 0, 0, 2], open.port()));
        let stream = connect([closed, open].into_iter(), Duration::from_secs(10)).unwrap();
        assert_eq!(stream.peer_addr().unwrap(), open);
    }
}
