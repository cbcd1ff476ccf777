//! Signal handling, and the broker's CPU affinity.

use std::fs;

use millstream_testing::command::while_frozen;
use millstream_testing::folder::Folder;
use millstream_testing::requests::metadata;
use millstream_testing::waiting::eventually;
use rustix::process::Signal;

use super::starting::{begun_after, started};

const MARKER: &str = "millstream-data/clean-shutdown";

#[test]
fn a_terminal_that_is_closed_stops_it_in_order() {
    let folder = Folder::on_disk();
    let mut broker = started(&folder, &[]);
    // The shell and the kernel each send a signal, and an impatient user sends more.
    broker.signal(Signal::HUP);
    broker.signal(Signal::INT);
    broker.signal(Signal::TERM);
    let ended = broker.end_by(Signal::HUP);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(folder.has(MARKER));
}

#[test]
fn other_signals_change_nothing() {
    let folder = Folder::on_disk();
    let mut broker = started(&folder, &[]);
    for signal in [Signal::QUIT, Signal::USR1, Signal::USR2, Signal::PIPE] {
        broker.signal(signal);
        assert_eq!(metadata(broker.address).brokers.len(), 1);
    }
    eventually(|| broker.last_words(), |log| log.contains("SIGQUIT changes nothing"));
    broker.stop_cleanly();
}

#[test]
fn under_nohup_it_outlives_its_terminal() {
    let folder = Folder::on_disk();
    let mut broker = begun_after(&folder, "trap '' HUP", &[]).greeted().unwrap();
    broker.signal(Signal::HUP);
    assert_eq!(metadata(broker.address).brokers.len(), 1);
    assert_eq!(broker.stop_cleanly(), "");
}

#[test]
fn a_log_that_cannot_be_written_ends_nothing() {
    let folder = Folder::on_disk();
    // Every write to standard error fails, as after the terminal was closed.
    let mut broker = begun_after(&folder, "exec 2> /dev/full", &[]).greeted().unwrap();
    broker.signal(Signal::USR1);
    assert_eq!(metadata(broker.address).brokers.len(), 1);
    broker.stop_cleanly();
}

#[test]
fn fewer_shards_than_processors_are_left_to_the_scheduler() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let allowed = |path: String| {
        let status = fs::read_to_string(path).unwrap();
        let line = status.lines().find(|line| line.starts_with("Cpus_allowed:"));
        line.unwrap().to_owned()
    };
    let process = format!("/proc/{}", broker.pid());
    // A running broker's worker threads may end between the listing and the reading.
    while_frozen(broker.pid(), || {
        for thread in fs::read_dir(format!("{process}/task")).unwrap() {
            let thread = thread.unwrap().path().display().to_string();
            assert_eq!(allowed(format!("{thread}/status")), allowed(format!("{process}/status")));
        }
    });
    broker.stop_cleanly();
}
