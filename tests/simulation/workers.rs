//! Runs cases in child processes, because the release build aborts on a panic. A worker reads one
//! case from each line of its input, and answers with one line of JSON.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::case::{Case, Failure, Verdict};

/// A run that takes this much CPU time is looping within one event. Wall time would also count the
/// time in which other processes have the cores.
const STUCK_CPU_SECONDS: i64 = 300;
/// The property name for a failed assertion in the broker.
pub(crate) const ASSERTION: &str = "assertion";
/// The property name for a request that relies on behaviour that no real disk guarantees.
pub(crate) const DISK: &str = "disk";
/// The property name for a worker that has died without a verdict, or has looped.
pub(crate) const PROCESS: &str = "process";

pub(crate) fn this_program() -> Command {
    // The link stays valid when a build replaces the file.
    Command::new("/proc/self/exe")
}

/// A child process that is started on demand, and again after each failure.
#[derive(Default)]
pub(crate) struct Worker(Option<Child>);

impl Worker {
    pub(crate) fn run(&mut self, case: &Case) -> Verdict {
        let child = self.0.get_or_insert_with(|| {
            let mut command = this_program();
            command.arg("--worker").stdin(Stdio::piped()).stdout(Stdio::piped());
            command.spawn().expect("this program starts again")
        });
        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.as_mut().expect("a pipe"));
        let sent = writeln!(child.stdin.as_mut().expect("a pipe"), "{case}");
        let verdict = match sent.and_then(|()| output.read_line(&mut line)) {
            Ok(1..) => serde_json::from_str(&line).expect("a worker prints only verdicts"),
            _ => Err(Failure::new(PROCESS, child.wait().expect("a child").to_string())),
        };
        if verdict.is_err() {
            *self = Self::default();
        }
        verdict
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // `wait` closes the child's input, at which it exits.
        _ = self.0.as_mut().map(Child::wait);
    }
}

/// The main function of a worker.
pub(crate) fn serve(parse: impl Fn(&str) -> Case) {
    static BEGAN_CPU_SECONDS: AtomicI64 = AtomicI64::new(0);
    let cpu_seconds = || clock_gettime(ClockId::ProcessCPUTime).tv_sec;
    std::panic::set_hook(Box::new(|info| {
        let message = info.to_string().replace('\n', " ");
        give_up(if message.contains("io/simulated") { DISK } else { ASSERTION }, message);
    }));
    std::thread::spawn(move || {
        while cpu_seconds() - BEGAN_CPU_SECONDS.load(Ordering::Relaxed) < STUCK_CPU_SECONDS {
            std::thread::sleep(Duration::from_secs(1));
        }
        give_up(PROCESS, "the run does not end".to_owned());
    });
    for line in std::io::stdin().lines() {
        BEGAN_CPU_SECONDS.store(cpu_seconds(), Ordering::Relaxed);
        answer(&parse(&line.expect("a line of text")).simulate(None));
    }
}

fn answer(verdict: &Verdict) {
    // If the parent is gone, the input has ended too.
    _ = writeln!(std::io::stdout(), "{}", serde_json::to_string(verdict).expect("plain data"));
}

fn give_up(property: &str, message: String) -> ! {
    answer(&Err(Failure::new(property, message)));
    std::process::exit(1);
}

/// Runs `work` for every item, with one worker for each core.
pub(crate) fn parallel<I>(
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(&mut Worker, I) + Sync,
) {
    let items = Mutex::new(items);
    let next = || items.lock().expect("no panic holds it").next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                let mut worker = Worker::default();
                std::iter::from_fn(next).for_each(|item| work(&mut worker, item));
            });
        }
    });
}
