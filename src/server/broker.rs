//! Starts and stops the broker's threads: one per shard, plus the workers.

use std::fmt;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle, ThreadId};

use millstream_bucket::{Bucket, CacheFiles};

use super::claim::{Claim, ListeningSocket};
use super::client_metrics::ClientMetrics;
use super::descriptors::{DescriptorBudget, DescriptorUsers, PermitCount, descriptor_limit};
use super::devices::DevicePaths;
use super::disks::{DiskBudgets, find_rates};
use super::driver::{DriverChoice, Drivers};
use super::figures::{BrokerPulse, CountsFile};
use super::file::{Closer, RuntimeFile};
use super::file_system::FileSystem;
use super::idle_memory::release_free_memory;
use super::limit_totals::LimitTotals;
use super::mesh::Mesh;
use super::observer::Observer;
use super::processors::{ThreadPlacement, bind};
use super::pump::{self, Core, SendLimits};
use super::read_pacer::PublishedLoad;
use super::refusal::Refusal;
use super::security::Security;
use super::slots::Slots;
use super::wake::Waker;
use super::workers::Workers;
use crate::shard::{Exit, Pulse, Shard, ShardConfig};

/// An error that prevents startup or ends the broker.
#[derive(Debug)]
pub enum StartError {
    /// The data directory cannot be created or used.
    Directory(String, io::Error),
    /// Another broker is using the data directory. Holds the path and, if known, that broker's
    /// process id.
    InUse(String, Option<u32>),
    /// The address cannot be listened on.
    Address(SocketAddr, io::Error),
    /// The kernel denied a resource that every core needs.
    Core(io::Error),
    /// A shard failed, for example because of the contents of the data directory.
    Data(String),
    /// The settings or files for TLS, SASL, the audit log or the bucket cannot be used.
    Security(String),
    /// The broker was stopped during startup.
    Stopped,
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path, error) => write!(
                f,
                "the data directory {path} cannot be used: {error}; make it writable for this \
                 user, or choose another with --data DIR"
            ),
            Self::InUse(path, holder) => {
                write!(f, "the data directory {path} is in use by another broker")?;
                if let Some(pid) = holder {
                    write!(f, ", process {pid}")?;
                }
                f.write_str(": stop that one, or choose another directory with --data DIR")
            }
            Self::Address(address, error) => {
                if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) {
                    return write!(f, "cannot listen on {address}: {}", Refusal::of(error));
                }
                let why = match error.kind() {
                    io::ErrorKind::AddrInUse => "another process listens there: stop that one",
                    io::ErrorKind::PermissionDenied => "ports below 1024 need privileges: get them",
                    io::ErrorKind::AddrNotAvailable => "the address is not this machine's: mend it",
                    _ => return write!(f, "cannot listen on {address}: {error}"),
                };
                write!(f, "cannot listen on {address}: {why}, or choose another address with ")?;
                f.write_str("--listen HOST:PORT")
            }
            Self::Core(error) => write!(f, "{}", Refusal::of(error)),
            Self::Data(reason) | Self::Security(reason) => f.write_str(reason),
            Self::Stopped => f.write_str("stopped before it had started"),
        }
    }
}

impl std::error::Error for StartError {}

/// Reports the end of the thread that drops it, also after a panic.
struct EndNotice(Sender<ThreadId>);

impl Drop for EndNotice {
    fn drop(&mut self) {
        // Sending fails only if the broker was dropped without a wait.
        let _ = self.0.send(thread::current().id());
    }
}

/// A running broker.
pub struct Broker {
    cores: Vec<JoinHandle<io::Result<(Exit, Pulse)>>>,
    /// The final counts of the cores that have stopped.
    stopped: Vec<(Pulse, u64)>,
    counts: CountsFile,
    budgets: DiskBudgets,
    stop: Arc<AtomicBool>,
    wakers: Vec<Waker>,
    observer: Observer,
    serving: Receiver<DriverChoice>,
    ends: Receiver<ThreadId>,
    /// The data directory's lock, held as long as the broker runs.
    lock: File,
}

impl Broker {
    /// Starts one shard per configuration, using the lock and sockets in `claim`.
    ///
    /// # Errors
    ///
    /// Fails if a key store cannot be used, or if a thread or an eventfd cannot be created.
    ///
    /// # Panics
    ///
    /// Panics if the claim was made for a different number of shards.
    pub fn start(
        configs: Vec<ShardConfig>,
        claim: Claim,
        placement: &ThreadPlacement,
    ) -> Result<Self, StartError> {
        let Claim { lock, sockets, .. } = claim;
        assert_eq!(configs.len(), sockets.len(), "each shard has its sockets");
        let (paths, setting) = (DevicePaths::of(&configs[0]), configs[0].settings.threads.driver);
        let budget = divide_descriptors(&configs[0], &sockets, &paths)?;
        let security = start_security(&configs[0])?;
        let wakers = configs.iter().map(|_| Waker::new()).collect::<io::Result<Vec<_>>>();
        let wakers = wakers.map_err(StartError::Core)?;
        let drivers = Arc::new(Drivers::new(setting, configs.len(), paths.count()));
        let workers = Workers::start(paths, budget.device_files, security.has_logins());
        let (workers, closer) = workers.map_err(StartError::Core)?;
        let bucket = start_bucket(&configs[0], closer, budget.cache_files)?;
        let stop = Arc::new(AtomicBool::new(false));
        let ((serving_sender, serving), (end_sender, ends)) = (channel(), channel());
        let numa_nodes: Arc<[u16]> = placement.numa_nodes.as_slice().into();
        let slots = Arc::new(Slots::new(budget.clients));
        let loads: Arc<[PublishedLoad]> =
            configs.iter().map(|_| PublishedLoad::default()).collect();
        let (budgets, mut cores, stopped) = (DiskBudgets::of(&configs[0]), Vec::new(), Vec::new());
        let (meshes, totals) = (Mesh::new(&wakers), LimitTotals::default());
        let (client_metrics, pushed) = ClientMetrics::start().map_err(StartError::Core)?;
        let (observer, questions) = Observer::new(&wakers, client_metrics, Arc::clone(&security));
        let counts = CountsFile::new(&configs[0].root);
        observer.history().carried = counts.load().map_err(StartError::Data)?;
        let figures = crate::figures::start(observer.clone()).map_err(StartError::Core)?;
        for (index, (((config, mesh), listeners), questions)) in
            configs.into_iter().zip(meshes).zip(sockets).zip(questions).enumerate()
        {
            let registry = Arc::clone(observer.registry_link());
            let (waker, door) = (wakers[index].clone(), workers.door(wakers[index].clone()));
            let (stop, serving, budgets) =
                (Arc::clone(&stop), serving_sender.clone(), budgets.clone());
            let (client_metrics, security) = (pushed.clone(), Arc::clone(&security));
            let (slots, loads, figures) = (Arc::clone(&slots), Arc::clone(&loads), figures.clone());
            let (cpus, bucket) = (placement.shards[index].clone(), bucket.clone());
            let (drivers, totals) = (Arc::clone(&drivers), totals.clone());
            let config = ShardConfig { numa_nodes: Arc::clone(&numa_nodes), ..config };
            let end_sender = end_sender.clone();
            let run = move || {
                let _notice = EndNotice(end_sender);
                bind(&cpus);
                let (limits, shard) = (SendLimits::of(&config), Shard::new(config));
                let core = Core {
                    shard,
                    listeners,
                    slots,
                    drivers,
                    loads,
                    budgets,
                    totals,
                    mesh,
                    waker,
                    door,
                    stop,
                    serving,
                    questions,
                    registry,
                    client_metrics,
                    figures,
                    bucket,
                    security,
                };
                pump::run(core, limits)
            };
            let name = format!("shard-{index}");
            let core = thread::Builder::new().name(name).spawn(run).map_err(StartError::Core)?;
            cores.push(core);
        }
        Ok(Self { cores, stopped, counts, budgets, stop, wakers, observer, serving, ends, lock })
    }

    /// Waits until every shard accepts connections. Returns the slowest of their drivers, which
    /// differ only if there was lockable memory for some of the rings.
    ///
    /// # Errors
    ///
    /// Fails if a shard exits first.
    pub fn wait_until_serving(&mut self) -> Result<DriverChoice, StartError> {
        let mut slowest = self.next_serving()?;
        for _ in 1..self.cores.len() {
            slowest = std::cmp::max_by_key(slowest, self.next_serving()?, |it| it.kind);
        }
        self.counts.remove();
        find_rates(&self.budgets, &self.observer);
        Ok(slowest)
    }

    fn next_serving(&mut self) -> Result<DriverChoice, StartError> {
        loop {
            if let Ok(choice) = self.serving.recv_timeout(std::time::Duration::from_millis(20)) {
                return Ok(choice);
            }
            if let Some(ended) = self.cores.iter().position(JoinHandle::is_finished) {
                return Err(self.why_ended(ended));
            }
        }
    }

    fn why_ended(&mut self, core: usize) -> StartError {
        match self.cores.swap_remove(core).join() {
            Ok(Ok((Exit::Failed(reason), _))) => StartError::Data(reason),
            Ok(Ok((Exit::Stopped, pulse))) => {
                self.stopped.push((pulse, 0));
                StartError::Stopped
            }
            Ok(Err(error)) => StartError::Core(error),
            Err(_) => StartError::Data("a core panicked".to_owned()),
        }
    }

    /// A handle for querying the broker's state from any thread.
    pub fn observer(&self) -> Observer {
        self.observer.clone()
    }

    /// A handle for stopping the broker from any thread.
    pub fn stopper(&self) -> Stopper {
        Stopper { stop: Arc::clone(&self.stop), wakers: self.wakers.clone() }
    }

    /// Waits until the broker has stopped.
    ///
    /// # Errors
    ///
    /// Fails if a shard did not stop cleanly. The process should then exit at once, which is safe
    /// because only durable data has been acknowledged.
    pub fn wait(mut self) -> Result<(), StartError> {
        while let Ok(id) = self.ends.recv() {
            // A core that ended during startup has been joined already.
            let Some(ended) = self.cores.iter().position(|it| it.thread().id() == id) else {
                continue;
            };
            match self.why_ended(ended) {
                StartError::Stopped => {}
                error => return Err(error),
            }
        }
        let last = BrokerPulse::of(crate::clock::now(), self.stopped);
        let carried = self.observer.history().to_carry(&last);
        self.counts.save(&carried);
        self.observer.security.finish();
        drop(self.lock);
        Ok(())
    }
}

/// Asks a broker to stop.
#[derive(Clone, Debug)]
pub struct Stopper {
    stop: Arc<AtomicBool>,
    wakers: Vec<Waker>,
}

impl Stopper {
    /// Begins a graceful shutdown.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::SeqCst);
        self.wakers.iter().for_each(Waker::wake);
    }
}

fn start_security(config: &ShardConfig) -> Result<Arc<Security>, StartError> {
    let root = Some(config.root.to_string().into());
    Security::start_in(&config.settings, root).map_err(|it| StartError::Security(it.0))
}

/// Starts the threads of tiered storage, if it is on.
fn start_bucket(
    config: &ShardConfig,
    closer: Closer,
    files_max: usize,
) -> Result<Option<Bucket>, StartError> {
    let Some(settings) = &config.settings.tiering else { return Ok(None) };
    let open = PermitCount::default();
    let adopt = move |descriptor| {
        let permit = open.take(files_max)?;
        Some(RuntimeFile::counted(descriptor, closer.clone(), FileSystem::Other, Some(permit)))
    };
    let files = CacheFiles {
        directory: config.root.to_string().into(),
        // The rest is for files that the cache has dropped, but that responses still hold.
        kept_max: files_max / 4 * 3,
        adopt: Box::new(adopt),
        descriptor: RuntimeFile::of,
    };
    // mimalloc keeps freed memory for a second, in which these threads go through tens of megabytes.
    Bucket::start(
        settings,
        config.identity.node.get(),
        config.shards.into(),
        files,
        release_free_memory,
    )
    .map(Some)
    .map_err(StartError::Security)
}

fn divide_descriptors(
    config: &ShardConfig,
    sockets: &[Vec<ListeningSocket>],
    paths: &DevicePaths,
) -> Result<DescriptorBudget, StartError> {
    let users = DescriptorUsers::of(config, sockets.iter().map(Vec::len).sum(), paths.count());
    DescriptorBudget::divide(descriptor_limit(), users)
        .ok_or_else(|| StartError::Core(io::Error::from_raw_os_error(libc::EMFILE)))
}
