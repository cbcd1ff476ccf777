//! Switches that meet a crash, a late record or a lagging copy at a chosen step.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, RwLock};
use std::thread;

use millstream::protocol::ApiKey;
use millstream_testing::command::{Load, finish};
use millstream_testing::node::Node;
use millstream_testing::waiting::{PATIENCE, eventually};

use super::commands::{SMALL, ask, assert_read_only, offsets, source_only, start};
use super::proxy::{has_key, start_behind_proxy};
use super::{await_text, create_mirror, run};

const PROMOTE: &str = "mirror promote m --quiet-for 0 --execute";

/// A change that a broker has applied. Its response is held until this is dropped.
type HeldStep = Sender<()>;

/// West mirrors the topic `a` of east.
struct Sites {
    east: Node,
    west: Node,
    /// Set while each change of settings is held the first time that a site gets it.
    holder: Arc<Mutex<Option<Sender<HeldStep>>>>,
}

impl Sites {
    fn start() -> Self {
        let holder = Arc::new(Mutex::new(None::<Sender<HeldStep>>));
        let [east, west] = [(); 2].map(|()| {
            let (holder, seen) = (holder.clone(), Arc::new(Mutex::new(BTreeSet::new())));
            start_behind_proxy(&SMALL, move |request, _| {
                // The request ends with `validate_only` and no tagged fields.
                let is_change =
                    has_key(request, ApiKey::IncrementalAlterConfigs) && request.ends_with(&[0, 0]);
                let Some(steps) = holder.lock().unwrap().clone().filter(|_| is_change) else {
                    return;
                };
                // The correlation id differs between runs.
                let is_new = seen.lock().unwrap().insert(request[8..].to_vec());
                let (step, release) = channel();
                if is_new && steps.send(step).is_ok() {
                    let _ = release.recv();
                }
            })
        });
        east.produce(&["a"], b"first\n");
        run(&east, "groups reset-offsets g -t a --to 1 --execute");
        create_mirror(&east, &west, "");
        await_text(&west, "mirror verify m", "passed: 1 equal record in 1 partition; 1 group");
        Self { east, west, holder }
    }

    fn hold_steps(&self) -> Receiver<HeldStep> {
        let (sender, steps) = channel();
        *self.holder.lock().unwrap() = Some(sender);
        steps
    }

    /// Repeats a command at west until it succeeds. After each of its steps, kills the command and
    /// both brokers, and calls `between`. Returns the number of crashes.
    fn crash_at_each_step(&mut self, line: &str, mut between: impl FnMut(&Self)) -> usize {
        let (steps, mut crashes) = (self.hold_steps(), 0);
        loop {
            let mut command = Load::start(self.west.command(&Vec::from_iter(line.split(' '))));
            let look = || (steps.try_recv().ok(), command.0.try_wait().unwrap());
            let Some(step) = eventually(look, |it| it.0.is_some() || it.1.is_some()).0 else {
                command.output();
                return crashes;
            };
            drop((command, step));
            self.east.restart();
            self.west.restart();
            crashes += 1;
            between(self);
        }
    }

    /// Checks that east is a copy of west, and that both have exactly `records`.
    #[track_caller]
    fn assert_reversed(&self, records: &str) {
        assert_read_only(&self.east, "a");
        self.west.produce(&["a"], b"last\n");
        let expected = format!("{records}last\n");
        assert_eq!(run(&self.west, "consume a"), expected);
        assert_eq!(await_text(&self.east, "consume a", "last\n"), expected);
        assert_eq!(ask(&self.east, "mirror status m")["state"], "copying");
        assert_eq!(ask(&self.west, "groups describe g")["offsets"][0]["committed"], 1);
    }
}

fn takes(node: &Node, record: &str) -> bool {
    let output = finish(node.command(&["produce", "a"]), record.as_bytes());
    let is_refused = String::from_utf8_lossy(&output.stderr).contains("POLICY_VIOLATION");
    assert_ne!(output.status.success(), is_refused, "{output:?}");
    !is_refused
}

#[test]
fn promote_survives_a_crash_at_each_step() {
    let mut sites = Sites::start();
    assert_eq!(sites.crash_at_each_step(PROMOTE, |_| ()), 2);
    sites.west.produce(&["a"], b"last\n");
    assert_eq!(run(&sites.west, "consume a"), "first\nlast\n");
    assert_eq!(ask(&sites.west, "mirror status m")["state"], "switched");
    assert_eq!(ask(&sites.west, "groups describe g")["offsets"][0]["committed"], 1);
}

#[test]
fn reverse_survives_a_crash_at_each_step_and_keeps_the_records_of_the_writable_side() {
    let (mut sites, mut records, mut writable) = (Sites::start(), "first\n".to_owned(), Vec::new());
    sites.crash_at_each_step("mirror reverse m --execute", |sites| {
        let record = format!("{}\n", writable.len());
        let sides = [&sites.east, &sites.west].map(|it| takes(it, &record));
        records.extend(sides.contains(&true).then_some(record));
        writable.push(sides);
    });
    writable.dedup();
    assert_eq!(writable, [[true, false], [false, false], [false, true]]);
    sites.assert_reversed(&records);
}

#[test]
fn reverse_follows_a_copy_that_was_replaced_after_the_source_had_been_closed() {
    let (mut sites, mut is_replaced) = (Sites::start(), false);
    sites.crash_at_each_step("mirror reverse m --execute", |sites| {
        let status = sites.east.command(&["mirror", "status", "m", "--json"]);
        let is_closed = String::from_utf8_lossy(&finish(status, b"").stdout).contains("\"paused\"");
        if is_closed && !std::mem::replace(&mut is_replaced, true) {
            let holder = sites.holder.lock().unwrap().take();
            run(&sites.west, "mirror resume m --recopy --topics a --execute");
            *sites.holder.lock().unwrap() = holder;
        }
    });
    assert!(is_replaced);
    sites.assert_reversed("first\n");
}

#[test]
fn a_recopy_survives_a_crash_at_each_step() {
    let (mut sites, mut records) = (Sites::start(), "first\n".to_owned());
    run(&sites.west, "mirror failover m --execute");
    sites.east.produce(&["a"], b"lost\n");
    let crashes = sites.crash_at_each_step("mirror reverse m --recopy --execute", |sites| {
        let record = format!("{}\n", records.len());
        sites.west.produce(&["a"], record.as_bytes());
        records += &record;
    });
    assert!(crashes >= 5, "{crashes}");
    sites.assert_reversed(&records);
}

#[test]
fn promote_names_a_record_that_arrives_during_its_switch() {
    let sites = Sites::start();
    let (steps, east) = (sites.hold_steps(), &sites.east);
    thread::scope(|scope| {
        scope.spawn(move || {
            let _switching = steps.recv_timeout(PATIENCE).unwrap();
            east.produce(&["a"], b"late\n");
        });
        assert_eq!(source_only(&sites.west, PROMOTE), offsets("a", 1, 1));
    });
}

#[test]
fn promote_waits_for_a_lagging_copy_and_for_a_quiet_source() {
    let gate = Arc::new(RwLock::new(()));
    let passage = gate.clone();
    let source = start_behind_proxy(&SMALL, move |request, response| {
        if has_key(request, ApiKey::Fetch) && response.windows(4).any(|it| it == b"held") {
            drop(passage.read());
        }
    });
    let target = start("");
    source.produce(&["a"], b"first\n");
    create_mirror(&source, &target, "");
    await_text(&target, "consume a", "first\n");
    let closed = gate.write().unwrap();
    source.produce(&["a"], b"held\n");
    await_text(&target, &format!("{PROMOTE} --wait 0"), "the copy lags: a-0 by 1");
    assert_read_only(&target, "a");
    drop(closed);
    let impatient = "mirror promote m --quiet-for 1h --wait 0 --execute";
    await_text(&target, impatient, "has not been quiet");
    assert_read_only(&target, "a");
    run(&target, PROMOTE);
    assert_eq!(run(&target, "consume a"), "first\nheld\n");
}
