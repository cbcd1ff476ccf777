//! What a client reports about a port that does not speak its protocol.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use millstream::security::connector::ConnectError;

use super::*;

/// Logs in at a peer that sends `reply` and closes, or that stays silent.
fn failure(reply: Option<&[u8]>) -> ConnectError {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (mut peer, _) = listener.accept().unwrap();
    if let Some(reply) = reply {
        peer.write_all(reply).unwrap();
        peer.shutdown(Shutdown::Write).unwrap();
    }
    let timeout = Duration::from_millis(if reply.is_some() { 30_000 } else { 100 });
    let error = user("PLAIN", "ann", "hunter2").secure(&stream, "localhost", timeout).unwrap_err();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut received = Vec::new();
    peer.read_to_end(&mut received).unwrap();
    assert!(!String::from_utf8_lossy(&received).contains("hunter2"));
    error
}

#[test]
fn a_wrong_port_gets_no_password_and_the_error_names_the_cause() {
    assert_has(&failure(Some(b"\x15\x03\x03\x00\x02\x02\x50")).to_string(), "uses TLS");
    assert_has(&failure(Some(b"")).to_string(), "security.protocol=SASL_SSL");
    assert_has(&failure(Some(b"HTTP/1.1 400 Bad Request")).to_string(), "not in Kafka's protocol");
    assert!(
        matches!(failure(None), ConnectError::Io(error) if error.kind() == ErrorKind::TimedOut)
    );
}
