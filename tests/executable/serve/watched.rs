//! Monitoring of a broker: its admin port, its log, and its service manager notifications.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;

use millstream_testing::admin::{page, samples};
use millstream_testing::folder::Folder;
use millstream_testing::requests::{create_topic, metadata};
use millstream_testing::waiting::{PATIENCE, eventually};
use rustix::process::Signal;
use serde_json::Value;

use super::starting::{begun, started};

#[test]
fn the_metrics_name_the_bottleneck_of_a_disk() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--set", "disk.bottleneck=operations"]);
    let named = || -> Vec<String> {
        let text = broker.metrics().unwrap();
        let lines = text.lines().filter(|it| it.starts_with("millstream_device_bottleneck"));
        lines.map(|it| it.rsplit_once("kind=").unwrap().1.to_owned()).collect()
    };
    eventually(named, |it| *it == ["\"bytes\"} 0", "\"operations\"} 1"]);
}

#[test]
fn a_disk_is_measured_once_and_again_if_its_file_is_damaged_or_from_another_place() {
    let folder = Folder::on_disk();
    let run = |source: &str| {
        // A disk that pauses during the measurement is measured again at the next start.
        let attempt = || {
            let broker = started(&folder, &["--set", "disk.bytes.per.second=0"]);
            let said = eventually(|| broker.last_words(), |it| it.contains("the disk of "));
            said.contains("writes a second, as").then_some((broker, said))
        };
        let (broker, said) = std::iter::repeat_with(attempt).take(20).flatten().next().unwrap();
        assert!(said.contains(source), "{said}");
        let name = "millstream_device_assumed_operations_per_second";
        let is_logged = |rate: &f64| said.contains(&format!(" and {rate} writes"));
        eventually(|| broker.metric_sum(name).unwrap_or_default(), is_logged);
        let (_, line) = said.split_once("the disk of ").unwrap();
        let (directory, rates) = line.split_once(" takes ").unwrap();
        let file = std::path::Path::new(directory).join("disk.rates");
        (file, rates.split_once(", as").unwrap().0.to_owned())
    };
    let (file, rates) = run("as measured now");
    assert_eq!(run("as measured at an earlier start").1, rates);
    let copied = r#"{"bytes_per_second":5,"operations_per_second":5,"place":[1,1]}"#;
    for content in [copied, "{\"bytes_per"] {
        std::fs::write(&file, content).unwrap();
        run("as measured now");
    }
}

#[test]
fn a_disk_whose_rates_are_set_is_logged_and_not_measured() {
    let folder = Folder::on_disk();
    let rates = ["disk.bytes.per.second=70000000", "disk.operations.per.second=2500"];
    let broker = started(&folder, &["--set", rates[0], "--set", rates[1]]);
    let line = "takes 70 MB/s and 2500 writes a second, as set\n";
    eventually(|| broker.last_words() + "\n", |said| said.contains(line));
}

#[test]
fn the_admin_port_counts_what_clients_do() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let admin = broker.admin_address();
    assert!(admin.ip().is_loopback());
    assert_eq!(page(admin, "/health"), (200, "healthy\n".to_owned()));
    assert_eq!(page(admin, "/ready"), (200, "ready\n".to_owned()));
    assert_eq!(page(admin, "/nothing").0, 404);
    assert_eq!(create_topic(broker.address, "counted", 3, &[]), Ok(3));
    assert!(create_topic(broker.address, "counted", 3, &[]).is_err());
    for _ in 0..5 {
        metadata(broker.address);
    }
    let (status, text) = page(admin, "/metrics");
    assert_eq!(status, 200);
    let found = samples(&text);
    let full =
        found.iter().find(|(name, _)| name.starts_with("millstream_device_full{log_directory"));
    assert_eq!(full.map(|(_, value)| *value), Some(0.0), "{text}");
    for (name, value) in [
        ("millstream_requests_total{api=\"Metadata\"}", 5.0),
        ("millstream_requests_total{api=\"CreateTopics\"}", 2.0),
        ("millstream_errors_total{code=\"TOPIC_ALREADY_EXISTS\"}", 1.0),
        ("millstream_connections_opened_total", 7.0),
        ("millstream_partitions", 3.0),
        ("millstream_topic_partitions{topic=\"counted\"}", 3.0),
        ("millstream_topic_high_watermark_sum{topic=\"counted\"}", 0.0),
        ("millstream_request_seconds_count{api=\"Metadata\"}", 5.0),
        ("millstream_request_stage_seconds_count{api=\"Metadata\",stage=\"send\"}", 5.0),
    ] {
        assert_eq!(found.get(name), Some(&value), "{name}: {text}");
    }
    for name in [
        "millstream_received_bytes_total",
        "millstream_sent_bytes_total{from=\"memory\"}",
        "millstream_wal_commit_seconds_count",
        "millstream_wal_commits_total{core=\"0\"}",
        "millstream_turn_seconds_count{core=\"0\"}",
        "process_resident_memory_bytes",
    ] {
        assert!(found.get(name).is_some_and(|value| *value > 0.0), "{name}: {text}");
    }
    assert_eq!(broker.stop_cleanly(), "");
}

#[test]
fn a_taken_admin_port_never_stops_a_broker() {
    let folder = Folder::on_disk();
    let one = started(&folder, &["--data", "one"]);
    let other = started(&folder, &["--data", "other"]);
    assert_ne!(one.admin_address(), other.admin_address());
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let setting = format!("admin.listen={}", taken.local_addr().unwrap());
    let third = started(&folder, &["--data", "third", "--set", &setting]);
    assert!(third.greeting.contains("admin port   none"), "{}", third.greeting);
    let errors = third.stop_cleanly();
    assert!(errors.contains(&setting) && errors.contains("choose another"), "{errors}");
    let none = started(&folder, &["--data", "none", "--set", "admin.listen="]);
    assert!(none.greeting.contains("admin port   none"), "{}", none.greeting);
    assert_eq!(none.stop_cleanly(), "");
}

#[test]
fn a_log_for_programs_is_one_object_for_each_event() {
    let folder = Folder::on_disk();
    let arguments = ["--set", "log.format=json", "--set", "num.io.threads=3"];
    let mut broker = begun(&folder, &arguments, &[]);
    let mut lines = Vec::new();
    loop {
        let line: Value = serde_json::from_str(&broker.error_line(lines.len())).unwrap();
        let serving = line["message"] == "serving";
        lines.push(line);
        if serving {
            break;
        }
    }
    assert!(lines[0]["message"].as_str().unwrap().contains("num.io.threads"), "{lines:?}");
    assert_eq!((&lines[0]["level"], &lines[1]["level"]), (&"WARN".into(), &"INFO".into()));
    assert_ne!(lines[1]["port"], 0);
    let ended = broker.end_by(Signal::TERM);
    let last: Value = serde_json::from_str(ended.errors.lines().last().unwrap()).unwrap();
    assert_eq!((ended.code, &last["message"]), (Some(0), &"stopped".into()));
    assert_eq!(ended.output, "", "no sentences");
    let mut refused = begun(&folder, &["--set", "log.format=json", "--data", "/proc/none"], &[]);
    let line: Value = serde_json::from_str(&refused.error_line(0)).unwrap();
    assert_eq!(line["level"], "ERROR");
    assert!(line["error"].as_str().unwrap().contains("--data DIR"), "{line}");
}

#[test]
fn systemd_hears_ready_only_from_a_broker_that_serves() {
    let folder = Folder::on_disk();
    let path = folder.path().join("notify.socket");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let heard = || {
        let mut bytes = [0; 512];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..length]).trim().to_owned()
    };
    let path = path.to_str().unwrap();
    let environment = [("NOTIFY_SOCKET", path), ("WATCHDOG_USEC", "300000")];
    let broker = begun(&folder, &[], &environment);
    assert_eq!(heard(), "READY=1");
    let broker = broker.greeted().unwrap_or_else(|ended| panic!("{ended:?}"));
    // After READY, the broker must serve requests.
    assert_eq!(metadata(broker.address).brokers.len(), 1);
    assert_eq!((heard(), heard()), ("WATCHDOG=1".to_owned(), "WATCHDOG=1".to_owned()));
    assert_eq!(broker.end_by(Signal::TERM).code, Some(0));
    while heard() != "STOPPING=1" {}

    // A broker that cannot serve never sends READY.
    let broker = started(&folder, &[]);
    let refused = begun(&folder, &[], &environment).greeted();
    assert!(refused.is_err());
    socket.set_nonblocking(true).unwrap();
    let mut bytes = [0; 512];
    while let Ok(length) = socket.recv(&mut bytes) {
        assert!(!bytes[..length].starts_with(b"READY"));
    }
    broker.stop_cleanly();
}
