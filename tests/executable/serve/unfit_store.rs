//! Tiered storage against an S3 server that throttles, or that ignores conditional writes, and the
//! reports of a bucket that fails.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;

use millstream_testing::command::finish;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;
use serde_json::Value;

use super::starting::{refused, serve};
use super::tiering::{MEBIBYTE, Tiered};

/// A server that stores nothing, and accepts every write.
#[derive(Default)]
pub(crate) struct CarelessStore {
    writes: AtomicUsize,
    segments: AtomicUsize,
    pub(crate) is_throttling: AtomicBool,
}

impl CarelessStore {
    /// Also returns the setting with the server's address.
    pub(crate) fn start() -> (Arc<Self>, String) {
        let (listener, store) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Self>::default());
        let (address, server) = (listener.local_addr().unwrap(), Arc::clone(&store));
        thread::spawn(move || listener.incoming().for_each(|it| _ = server.answer(&it.unwrap())));
        (store, format!("remote.log.storage.endpoint=http://{address}"))
    }

    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
        let request = head.first().map_or("", String::as_str);
        self.writes.fetch_add((!request.is_empty() && !request.starts_with("GET")).into(), SeqCst);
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
fn a_start_writes_nothing_and_an_unfit_store_gets_no_segment() {
    let (store, endpoint) = CarelessStore::start();
    store.is_throttling.store(true, SeqCst);
    let options = |interval| {
        let settings = [
            "remote.log.storage.system.enable=true",
            "remote.log.storage.url=s3://bucket",
            &endpoint,
            "remote.log.storage.access.key.id=key",
            "remote.log.storage.secret.access.key=secret",
            "remote.log.storage.proxy=none",
            "remote.log.upload.interval.max.ms=1",
            "log.retention.check.interval.ms=50",
            "remote.fetch.max.wait.ms=20",
            interval,
        ];
        settings.into_iter().flat_map(|it| ["--set", it]).collect::<Vec<_>>()
    };
    let mut node = Node::start_with(&options("remote.log.manager.task.interval.ms=1h"));
    let tiered = ["--set", "remote.storage.enable=true", "--set", "local.retention.bytes=0"];
    node.run(&[&["topics", "create", "t"], &tiered[..]].concat());
    node.produce(&["t"], b"one\n");
    node.stop();

    let before = store.writes.load(SeqCst);
    node.restart();
    node.produce(&["t"], b"two\n");
    assert_eq!(store.writes.load(SeqCst), before);

    node.restart_with(&options("remote.log.manager.task.interval.ms=50"));
    eventually(|| node.last_words(), |it| it.contains("SlowDown"));
    node.produce(&["t"], b"three\n");
    store.is_throttling.store(false, SeqCst);
    eventually(|| node.last_words(), |it| it.contains("does not enforce conditional writes"));
    assert_eq!(node.run(&["consume", "t"]), b"one\ntwo\nthree\n");
    assert_eq!(store.segments.load(SeqCst), 0);

    // A broker without tiered topics must not accept its first one. On a busy machine, the probe
    // may miss its time limit.
    let options = [options("cores=2"), vec!["--listen", "127.0.0.1:0"]].concat();
    let refusal = || serve(&Folder::temporary(), &options).err().map(|it| it.errors);
    let said = eventually(refusal, Option::is_some).unwrap();
    assert!(said.contains("does not enforce conditional writes"), "{said}");
}

#[test]
fn settings_of_another_kind_of_store_are_refused() {
    for (url, setting, words) in [
        ("url=gs://b/p", "proxy=none", "use remote.log.storage.credentials.file"),
        ("url=az://b/p", "credentials.file=key", "use remote.log.storage.access.key.id"),
        ("url=az://b/p", "encryption=AES256", "applies only to s3://"),
    ] {
        let store = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("endpoint=http://{}", store.local_addr().unwrap());
        let all = [
            "system.enable=true",
            "access.key.id=a",
            "secret.access.key=YQ==",
            &endpoint,
            url,
            setting,
        ];
        let options = all.map(|it| format!("--set=remote.log.storage.{it}"));
        let said = refused(&Folder::temporary(), &options.each_ref().map(String::as_str));
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn doctor_and_health_name_a_failing_bucket_and_how_far_it_is_behind() {
    let mut it = Tiered::start(MEBIBYTE);
    let health = |node: &Node| -> Value {
        serde_json::from_slice(&node.run(&["cluster", "health", "--json"])).unwrap()
    };
    let before = eventually(|| health(&it.node), |it| it["backup_age_ms"].is_u64());
    assert_eq!(before["warnings"], serde_json::json!([]));
    let [root, away] = ["root", "away"].map(|name| it.bucket.path().join(name));
    fs::rename(&root, &away).unwrap();
    it.write(1024);
    let cause = "root: No such file or directory";
    let doctor =
        || String::from_utf8(finish(it.node.command(&["cluster", "doctor"]), b"").stdout).unwrap();
    eventually(doctor, |said| {
        said.lines().any(|it| it.starts_with("problem:") && it.contains(cause))
    });
    let said = String::from_utf8(it.node.run(&["cluster", "health"])).unwrap();
    assert!([cause, "upload lag", "backup age"].iter().all(|it| said.contains(it)), "{said}");
    let figure = |name: &str| health(&it.node)[name].as_u64().unwrap();
    eventually(|| figure("upload_lag_ms"), |lag| *lag > 0);
    let oldest = eventually(|| figure("backup_age_ms"), |age| *age > 500);
    fs::rename(&away, &root).unwrap();
    eventually(|| figure("backup_age_ms"), |age| *age < oldest);
}
