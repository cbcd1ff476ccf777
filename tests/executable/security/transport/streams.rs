//! Bytes through TLS: records of any size, slow readers, renewed certificates, idle connections.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use millstream::config::SecurityOptions;
use millstream::protocol::messages::api_versions::ApiVersionsRequest;
use millstream::protocol::messages::metadata::MetadataRequest;
use millstream::security::rustls::{ClientConnection, StreamOwned};
use millstream::security::tls::TlsClient;
use millstream::security::tls::authority::{Authority, Validity};
use millstream_testing::client::{Client, Heard, frame};
use millstream_testing::command::{finish, millstream, while_frozen};
use millstream_testing::waiting::eventually;

use super::Secured;

type Stream = StreamOwned<ClientConnection, TcpStream>;

fn client_of(secured: &Secured, issuer: &Authority, version: &str) -> TlsClient {
    client_valid_for(Validity::days(1), secured, issuer, version)
}

fn client_valid_for(
    validity: Validity,
    secured: &Secured,
    issuer: &Authority,
    version: &str,
) -> TlsClient {
    let own = issuer.issue("alice", &[], validity).unwrap();
    let mut options = SecurityOptions::default();
    options.set("ssl.keystore.key", &own.key);
    options.set("ssl.keystore.certificate.chain", &own.certificate);
    options.set("ssl.truststore.certificates", secured.authority.certificate());
    options.set("ssl.enabled.protocols", version);
    TlsClient::load(&options).unwrap()
}

fn connect(secured: &Secured, client: &TlsClient) -> Stream {
    StreamOwned::new(client.connect("127.0.0.1").unwrap(), Client::connect(secured.tls).stream)
}

fn read_frame(stream: &mut Stream) -> std::io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body).map(|()| body)
}

fn ask_versions(stream: &mut Stream) -> std::io::Result<Vec<u8>> {
    stream.write_all(&frame(0, &ApiVersionsRequest::default()))?;
    read_frame(stream)
}

#[test]
fn the_wait_in_the_socket_counts_through_tls() {
    let secured = Secured::start("1", &[]);
    let mut stream = connect(&secured, &client_of(&secured, &secured.authority, "TLSv1.3"));
    ask_versions(&mut stream).unwrap();
    let stall = Duration::from_millis(300);
    while_frozen(secured.broker.pid(), || {
        stream.write_all(&frame(0, &ApiVersionsRequest::default())).unwrap();
        std::thread::sleep(stall);
    });
    read_frame(&mut stream).unwrap();
    let name = "millstream_request_stage_seconds_sum{api=\"ApiVersions\",stage=\"socket\"}";
    assert!(secured.metric(name) > 0.5 * stall.as_secs_f64());
}

#[test]
fn no_request_is_lost_inside_tls_while_a_client_does_not_read() {
    const REQUESTS: usize = 30_000;
    let secured = Secured::start("2", &[]);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let mut stream = connect(&secured, &client_of(&secured, &secured.authority, version));
        let expected = ask_versions(&mut stream).unwrap();
        // The responses fill both sockets, so the broker stops reading in the middle of a record.
        stream.conn.set_buffer_limit(None);
        stream
            .conn
            .writer()
            .write_all(&frame(0, &ApiVersionsRequest::default()).repeat(REQUESTS))
            .unwrap();
        let mut encrypted = Vec::new();
        while stream.conn.wants_write() {
            stream.conn.write_tls(&mut encrypted).unwrap();
        }
        let mut socket = stream.sock.try_clone().unwrap();
        let writer = std::thread::spawn(move || {
            encrypted.chunks(4999).try_for_each(|it| socket.write_all(it))
        });
        std::thread::sleep(Duration::from_millis(500));
        for _ in 0..REQUESTS {
            assert_eq!(read_frame(&mut stream).unwrap(), expected);
        }
        writer.join().unwrap().unwrap();
    }
}

#[test]
fn records_come_back_whole_from_memory_and_from_files() {
    // Less memory than records, so that the oldest are read from their segment.
    let secured = Secured::start("2", &["memory.bytes=67108864"]);
    let own = secured.authority.issue("alice", &[], Validity::days(1)).unwrap();
    std::fs::write(secured.path("alice.pem"), own.key_store()).unwrap();
    let (keys, trusted) = (secured.path("alice.pem"), secured.path("ca.pem"));
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SSL\nssl.keystore.location={}\nssl.truststore.location={}\n",
        secured.tls,
        keys.display(),
        trusted.display()
    );
    std::fs::write(secured.path("alice.properties"), properties).unwrap();
    let run = |arguments: &[&str], input: &[u8]| {
        let mut command = millstream(arguments);
        command.arg("--command-config").arg(secured.path("alice.properties"));
        let output = finish(command, input);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };
    let lines: String = (0..120).map(|it| format!("{it:07}").repeat(1 + it * 997) + "\n").collect();
    run(&["produce", "t"], lines.as_bytes());
    assert!(run(&["consume", "t", "--max", "120"], b"") == lines.as_bytes());
    assert!(secured.metric("millstream_sent_bytes_total{from=\"file\"}") > 0.0);
}

#[test]
fn the_wrong_protocol_or_certificate_is_named_in_the_log() {
    let secured = Secured::start("1", &[]);
    let mut plain = Client::connect(secured.tls);
    plain.send(&frame(1, &MetadataRequest::default()));
    assert_eq!(plain.hear(), Heard::Closed, "an alert would be read as a length");
    let foreign = Authority::create("other", Validity::days(1)).unwrap();
    let error = ask_versions(&mut connect(&secured, &client_of(&secured, &foreign, "TLSv1.3")))
        .unwrap_err();
    assert!(error.to_string().contains("alert"), "{error}");
    secured.await_metric("millstream_logins_total{outcome=\"failed\"}", |it| it == 1.0);
    let log = secured.broker.stop_cleanly();
    assert!(log.contains("it does not speak TLS") && log.contains("tls_handshake"), "{log}");
}

#[test]
fn a_renewed_certificate_is_taken_and_a_bad_one_is_not() {
    const EXPIRY: &str = "millstream_certificate_expiry_timestamp_seconds{listener=\"SSL\"}";
    let secured = Secured::start("1", &[]);
    let shown = || {
        let mut stream = connect(&secured, &client_of(&secured, &secured.authority, "TLSv1.3"));
        ask_versions(&mut stream).unwrap();
        (stream.conn.peer_certificates().unwrap()[0].to_vec(), stream)
    };
    let ((first, mut old_stream), expiry) = (shown(), secured.metric(EXPIRY));
    let issue = || secured.authority.issue("broker", &["127.0.0.1"], Validity::days(3)).unwrap();
    std::fs::write(secured.path("own.pem"), issue().key + &issue().certificate).unwrap();
    secured.await_metric("millstream_security_renewals_failed_total", |it| it >= 1.0);
    assert_eq!(shown().0, first);
    std::fs::write(secured.path("own.pem"), issue().key_store()).unwrap();
    secured.await_metric(EXPIRY, |it| it < expiry);
    assert_ne!(shown().0, first);
    ask_versions(&mut old_stream).unwrap();
}

#[test]
fn an_idle_connection_takes_at_most_16_kib() {
    const CONNECTIONS: usize = 800;
    // Otherwise the broker measures its disk meanwhile, with megabytes of buffers.
    let rates = ["disk.bytes.per.second=200000000", "disk.operations.per.second=20000"];
    let secured = Secured::start("1", &rates);
    let client = client_of(&secured, &secured.authority, "TLSv1.3");
    // A whole record, which makes rustls grow its buffer.
    let software = "a".repeat(16_000);
    let request =
        frame(3, &ApiVersionsRequest { client_software_name: &software, ..Default::default() });
    let open = |_| {
        let mut stream = connect(&secured, &client);
        stream.write_all(&request).unwrap();
        read_frame(&mut stream).unwrap();
        stream
    };
    let _first: Vec<Stream> = (0..100).map(open).collect();
    let before = secured.metric("process_resident_memory_bytes");
    let _others: Vec<Stream> = (0..CONNECTIONS).map(open).collect();
    let each = (secured.metric("process_resident_memory_bytes") - before) / CONNECTIONS as f64;
    println!("{each:.0} bytes for each connection");
    assert!(each <= 16384.0, "{each} bytes");
}

#[test]
fn a_connection_ends_with_its_certificate() {
    let secured = Secured::start("1", &[]);
    let until = SystemTime::now() + Duration::from_secs(4);
    let [mut brief, mut lasting] = [Validity { until, ..Validity::days(1) }, Validity::days(1)]
        .map(|validity| {
            let client = client_valid_for(validity, &secured, &secured.authority, "TLSv1.3");
            let mut stream = connect(&secured, &client);
            ask_versions(&mut stream).unwrap();
            stream
        });
    eventually(|| ask_versions(&mut brief).is_ok(), |is_open| !is_open);
    ask_versions(&mut lasting).unwrap();
}
