//! Key stores, `secure init` and the admin port.

mod admin_port;
mod handshakes;
mod init;
mod java;
mod principals;
mod stores;

use millstream::config::SecurityOptions;
use millstream::security::rustls::{Connection, ServerConnection};
use millstream::security::tls::{self, TlsClient, TlsServer};

/// A file that tests/security/stores/generate.sh has written.
fn fixture(name: &str) -> String {
    format!("{}/tests/security/stores/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Settings from words such as `keystore.location=a.pem`, without `ssl.` and the fixtures' directory.
fn options(words: &str) -> SecurityOptions {
    let mut options = SecurityOptions::default();
    for (name, value) in words.split_whitespace().map(|word| word.split_once('=').unwrap()) {
        let value = if name.ends_with(".location") { fixture(value) } else { value.to_owned() };
        options.set_as(&format!("ssl.{name}"), &value, &format!("listener.name.x.ssl.{name}"));
    }
    options
}

fn server(words: &str) -> TlsServer {
    TlsServer::load(&options(words)).unwrap_or_else(|error| panic!("{words}: {error}"))
}

fn client(words: &str) -> TlsClient {
    TlsClient::load(&options(words)).unwrap_or_else(|error| panic!("{words}: {error}"))
}

/// Shakes hands in memory. Returns the server's side, or the messages of the client and the server.
fn shake(server: &TlsServer, client: &TlsClient, host: &str) -> Result<Connection, [String; 2]> {
    let accepted = ServerConnection::new(server.config.clone()).unwrap();
    let mut sides: [Connection; 2] = [client.connect(host).unwrap().into(), accepted.into()];
    let mut messages = [String::new(), String::new()];
    for from in [0, 1].repeat(4) {
        let (to, mut bytes) = (1 - from, Vec::new());
        while sides[from].wants_write() {
            sides[from].write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() && messages[to].is_empty() {
            sides[to].read_tls(&mut rest).unwrap();
            if let Err(error) = sides[to].process_new_packets() {
                messages[to] = tls::explain(&error, to == 1);
            }
        }
    }
    if messages.iter().any(|message| !message.is_empty()) {
        return Err(messages);
    }
    assert!(sides.iter().all(|side| !side.is_handshaking()));
    let [_, accepted] = sides;
    Ok(accepted)
}

/// The principal that `server` gives to `client`.
#[track_caller]
fn principal(server: &TlsServer, client: &TlsClient) -> String {
    let accepted = shake(server, client, "localhost").unwrap();
    server.principal(accepted.peer_certificates()).unwrap().as_str().to_owned()
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}
