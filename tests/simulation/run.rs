//! Runs one simulation, or many in parallel on all cores.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use millstream_base::planted::Bug;
#[cfg(feature = "planted")] use millstream_base::planted::plant;
#[cfg(not(feature = "planted"))] fn plant(_: Option<Bug>) {}
use millstream_sim::{self as sim, FIRST_CLUSTER_SEED, Narrator, RunReport, Violation};

/// Faults planned per seed.
const FAULTS: u32 = 20;
/// Watchdog timeout. The longest runs take seconds, so a run this long is looping within one event.
const STUCK: Duration = Duration::from_secs(300);
/// The property name for a failed assertion in the broker.
pub(crate) const ASSERTION: &str = "assertion";
/// The property name for a request that relies on behaviour that no real disk guarantees.
pub(crate) const DISK: &str = "disk";

thread_local! {
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Treats a panic like any other failure: its message goes into the violation instead of the
/// terminal. `RUST_BACKTRACE=full` prints it as usual.
pub(crate) fn quiet_panics() {
    if std::env::var_os("RUST_BACKTRACE").is_some_and(|level| level == "full") {
        return;
    }
    std::panic::set_hook(Box::new(|info| {
        PANIC.with_borrow_mut(|message| *message = info.to_string().replace('\n', " "));
    }));
}

/// A run to simulate: a seed, its faults, and an optional planted bug.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    /// Indexes of the seed's faults to keep; `None` keeps all.
    pub(crate) faults: Option<Vec<usize>>,
    pub(crate) bug: Option<Bug>,
}

impl Case {
    pub(crate) fn of(seed: u64) -> Self {
        Self { seed, faults: None, bug: None }
    }

    /// The faults that the case keeps, each with its index.
    fn kept<F>(&self, all: Vec<F>) -> impl Iterator<Item = (usize, F)> {
        let is_kept = |at: &usize| self.faults.as_ref().is_none_or(|kept| kept.contains(at));
        all.into_iter().enumerate().filter(move |(at, _)| is_kept(at))
    }

    /// The kept faults as text, each with its index.
    pub(crate) fn planned(&self) -> Vec<(usize, String)> {
        let all = if self.seed >= FIRST_CLUSTER_SEED {
            let faults = sim::cluster_faults(self.seed).into_iter();
            faults.map(|it| format!("{:?} after {} ms", it.kind, it.after_millis)).collect()
        } else {
            let faults = sim::config_of(self.seed, FAULTS).faults.into_iter();
            faults.map(|it| format!("{:?} after {} us", it.fault, it.after / 1000)).collect()
        };
        self.kept(all).collect()
    }

    fn simulate(&self, narrator: Option<Narrator<'_>>) -> Result<RunReport, Violation> {
        if self.seed >= FIRST_CLUSTER_SEED {
            let faults = self.kept(sim::cluster_faults(self.seed)).map(|(_, fault)| fault);
            return sim::run_cluster(self.seed, faults.collect(), narrator);
        }
        let mut config = sim::config_of(self.seed, FAULTS);
        config.faults = self.kept(config.faults).map(|(_, fault)| fault).collect();
        sim::run(config)
    }

    pub(crate) fn run(&self) -> Result<RunReport, Violation> {
        // A watchdog ends loops that simulated time cannot. It exits when the sender is dropped.
        let (_running, ended) = mpsc::channel::<()>();
        let case = self.clone();
        std::thread::spawn(move || {
            if ended.recv_timeout(STUCK) == Err(RecvTimeoutError::Timeout) {
                println!("seed {}: the run does not end: {case:?}", case.seed);
                std::process::exit(1);
            }
        });
        self.narrate(None)
    }

    pub(crate) fn narrate(&self, narrator: Option<Narrator<'_>>) -> Result<RunReport, Violation> {
        plant(self.bug);
        let result = catch_unwind(AssertUnwindSafe(|| self.simulate(narrator)));
        plant(None);
        result.unwrap_or_else(|_| {
            let message = PANIC.with_borrow_mut(std::mem::take);
            let of_disk = message.contains("io/simulated");
            Err(Violation { property: if of_disk { DISK } else { ASSERTION }, message })
        })
    }
}

/// Runs `work` for every item on all cores, and returns the results in item order. Each simulation
/// stays on one thread.
pub(crate) fn parallel<I: Sync, T: Send>(items: &[I], work: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let done = Mutex::new(Vec::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(at) else { break };
                    let result = work(item);
                    done.lock().expect("no panic holds it").push((at, result));
                }
            });
        }
    });
    let mut done = done.into_inner().expect("no panic holds it");
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}

/// The command line.
#[derive(Debug)]
pub(crate) struct Arguments(Vec<String>);

impl Arguments {
    pub(crate) fn of_process() -> Self {
        Self(std::env::args().skip(1).collect())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|argument| argument == name)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        let at = self.0.iter().position(|argument| argument == name)?;
        self.0.get(at + 1).map(String::as_str)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.text(name).map(|text| text.parse().expect("a number"))
    }
}
