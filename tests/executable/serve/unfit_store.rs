//! Tiered storage against an S3 server that throttles, or that ignores conditional writes.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;

use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

/// A server that stores nothing, and accepts every write.
#[derive(Default)]
struct CarelessStore {
    requests: AtomicUsize,
    segments: AtomicUsize,
    is_throttling: AtomicBool,
}

impl CarelessStore {
    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
        let request = head.first().map_or("", String::as_str);
        self.requests.fetch_add(1, SeqCst);
        self.segments.fetch_add(request.contains(".log").into(), SeqCst);
        let (status, body) = match request.split(' ').next() {
            _ if self.is_throttling.load(SeqCst) => (503, "<Error><Code>SlowDown</Code></Error>"),
            Some("GET") if request.contains("list-type") => (200, "<ListBucketResult/>"),
            Some("GET") => (404, "<Error><Code>NoSuchKey</Code></Error>"),
            Some("POST") => (200, "<DeleteResult><Deleted><Key>k</Key></Deleted></DeleteResult>"),
            _ => (200, ""),
        };
        let headers = format!("Connection: close\r\nETag: \"1\"\r\nContent-Length: {}", body.len());
        write!(stream, "HTTP/1.1 {status} Status\r\n{headers}\r\n\r\n{body}")
    }
}

#[test]
fn a_start_asks_nothing_and_an_unfit_store_gets_no_segment() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("remote.log.storage.endpoint=http://{}", listener.local_addr().unwrap());
    let store = Arc::new(CarelessStore { is_throttling: true.into(), ..Default::default() });
    let server = Arc::clone(&store);
    thread::spawn(move || listener.incoming().for_each(|it| _ = server.answer(&it.unwrap())));
    let options = |interval| {
        let settings = [
            "remote.log.storage.system.enable=true",
            "remote.log.storage.url=s3://bucket",
            &endpoint,
            "remote.log.storage.access.key.id=key",
            "remote.log.storage.secret.access.key=secret",
            "remote.log.upload.interval.max.ms=1",
            "log.retention.check.interval.ms=50",
            interval,
        ];
        settings.into_iter().flat_map(|it| ["--set", it]).collect::<Vec<_>>()
    };
    let mut node = Node::start_with(&options("remote.log.manager.task.interval.ms=1h"));
    let tiered = ["--set", "remote.storage.enable=true", "--set", "local.retention.bytes=0"];
    node.run(&[&["topics", "create", "t"], &tiered[..]].concat());
    node.produce(&["t"], b"one\n");
    node.stop();

    let before = store.requests.load(SeqCst);
    node.restart();
    node.produce(&["t"], b"two\n");
    assert_eq!(store.requests.load(SeqCst), before);

    node.restart_with(&options("remote.log.manager.task.interval.ms=50"));
    eventually(|| node.last_words(), |it| it.contains("SlowDown"));
    node.produce(&["t"], b"three\n");
    store.is_throttling.store(false, SeqCst);
    eventually(|| node.last_words(), |it| it.contains("does not enforce conditional writes"));
    assert_eq!(node.run(&["consume", "t"]), b"one\ntwo\nthree\n");
    assert_eq!(store.segments.load(SeqCst), 0);
}
