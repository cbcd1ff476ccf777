//! Worker threads for blocking or long-running work: blocking disk requests, CPU-bound jobs, and
//! loading file ranges into the page cache before they are sent.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::{io, thread};

use super::blocking::allocate;
use super::cached_pages::counting_device_reads;
use super::connect::{ConnectFailure, OpenedSocket, Securing, connect, look_up};
use super::descriptors::{FilePool, FileUse, ReopenableFile};
use super::devices::DevicePaths;
use super::file::{Closer, RuntimeFile, run_closer};
use super::processors::join_workers;
use super::pump::{LoginDone, LoginPool, LoginWork};
use super::ring::{RingOp, errno_of};
use super::security::Security;
use super::shared_sync::{serve_calls, sync_file_system};
use super::slots::Slots;
use super::wake::Waker;
use crate::io::{DiskOp, DiskRequest, FileHandle};
use crate::partitions::Job;
use crate::peers::NameLookup;
use crate::protocol::CallFailure;
use crate::shard::{Input, SecurityTrial};
use crate::store::Owner;
use crate::types::ConnectionId;

/// Minimum number of threads in a pool, which all cores share.
const THREADS: usize = 4;
/// The pool for CPU-bound jobs has a thread for this many of the workers' processors.
const PROCESSORS_PER_JOB: usize = 4;
/// The idle files that each disk closes when the kernel has no descriptor for a connection.
const YIELDED_FILES: usize = 64;

#[derive(Debug)]
pub(super) enum Work {
    /// A blocking disk request, or one whose file has to be reopened.
    Disk { owner: u32, token: u32, op: DiskOp },
    /// Close some idle files of the device with this index.
    CloseIdleFiles(usize),
    /// A CPU-bound job.
    Job(Box<Job>),
    /// Load a file range into the page cache before it is sent on `connection`.
    Warm { connection: u64, file: FileHandle, position: u64, len: u64 },
    /// A step of a TLS handshake or a SASL login.
    Login(Box<LoginWork>),
    /// The trial of a change of TLS or SASL.
    Try { connection: ConnectionId, trial: Box<SecurityTrial>, security: Arc<Security> },
}

/// The result of work done on another thread.
#[derive(Debug)]
pub(super) enum Done {
    ForShard(Input),
    Warm {
        connection: u64,
        device_bytes: u64,
        /// Keeps the file open until the core has tried to send.
        borrowed: FileHandle,
    },
    /// The file of a [`Work::Warm`] cannot be reopened.
    FileLost {
        connection: u64,
        /// The file, the position and the `errno`, unless the broker has removed the file itself.
        failure: Option<(FileHandle, u64, i32)>,
    },
    /// A request for the driver, with its file's descriptor borrowed.
    Reopened(DiskRequest),
    Connected {
        connection: u64,
        result: Result<OpenedSocket, ConnectFailure>,
    },
    Login {
        connection: u64,
        done: LoginDone,
    },
    /// An allocation that the file system does not support. The driver writes zeros instead.
    ForRing {
        owner: u32,
        token: u32,
        op: RingOp,
    },
    FileSystemSynced {
        device: u64,
        result: Option<rustix::io::Result<()>>,
    },
    BucketProbed,
    /// The core's end of a connection from the schema registry of this process.
    RegistryConnected(std::os::fd::OwnedFd),
    /// The job of an `Effect::AwaitSchemas` is ready to run.
    SchemasAwaited(Box<Job>),
}

/// Brings a result to a core from another thread.
#[derive(Clone, Debug)]
pub(super) struct Doorbell(Sender<Done>, Waker);

impl Doorbell {
    /// The result is dropped if the core has exited.
    pub(super) fn ring(&self, done: Done) {
        if self.0.send(done).is_ok() {
            self.1.wake();
        }
    }
}

type Order = (Work, Doorbell);
/// A device number, a file on that device, and the doorbell of the core that wants it synced.
type SyncOrder = (u64, (FileHandle, Doorbell));

/// The DNS lookups of all cores. At most one lookup per name is in flight. Every result goes to
/// every core. During a name server outage, a core can thus still reach a node that only other
/// cores have looked up.
#[derive(Debug, Default)]
struct Lookups {
    pending: BTreeSet<String>,
    cores: Vec<Doorbell>,
}

fn finish(lookups: &Mutex<Lookups>, lookup: NameLookup) {
    let (mut lookups, lookup) =
        (lookups.lock().expect("no thread panics with it"), Arc::new(lookup));
    lookups.pending.remove(&lookup.host);
    for bell in &lookups.cores {
        bell.ring(Done::ForShard(Input::Resolved(Arc::clone(&lookup))));
    }
}

/// The thread pools. They are separate because clients can cause unlimited computation, which must
/// not delay disk work, and strangers can cause logins, which must not delay the clients' jobs.
#[derive(Clone, Debug)]
pub(super) struct Workers {
    paths: Arc<DevicePaths>,
    /// One pool for each device.
    disks: Vec<Sender<Order>>,
    /// One thread for each device. An abandoned call may occupy it for minutes.
    syncs: Vec<Sender<SyncOrder>>,
    jobs: Sender<Order>,
    /// Indexed by `LoginPool`. `None` if no listener has logins.
    logins: Option<[Sender<Order>; 3]>,
    lookups: Arc<Mutex<Lookups>>,
}

impl Workers {
    /// Starts the threads; they end when every handle is gone. Also returns the first device's closer.
    pub(super) fn start(
        paths: DevicePaths,
        device_files: usize,
        has_logins: bool,
    ) -> io::Result<(Self, Closer)> {
        let (mut disks, mut syncs, mut closers) = (Vec::new(), Vec::new(), Vec::new());
        for device in 0..paths.count() {
            let (closer, closing) = Closer::of_device(device);
            thread::Builder::new().name("closer".to_owned()).spawn(move || run_closer(&closing))?;
            let files = Arc::new(FilePool::new(device_files, closer.clone()));
            disks.push(start_pool("disk", THREADS, &files)?);
            syncs.push(start_sync_thread()?);
            closers.push((closer, files));
        }
        let (closer, files) = closers.swap_remove(0);
        let start = |kind, threads| start_pool(kind, threads, &files);
        let processors = thread::available_parallelism().map_or(1, usize::from);
        // Logins may take half of the processors, so that the cores keep running during a flood.
        let half = processors.div_ceil(2);
        let logins = match has_logins {
            true => {
                Some([start("login", half)?, start("identity", THREADS)?, start("node-login", 2)?])
            }
            false => None,
        };
        let (paths, jobs) =
            (Arc::new(paths), start("job", THREADS.max(processors / PROCESSORS_PER_JOB))?);
        Ok((Self { paths, disks, syncs, jobs, logins, lookups: Arc::default() }, closer))
    }

    /// Creates one core's handle to the worker threads.
    pub(super) fn door(&self, waker: Waker) -> Door {
        let (results, done) = channel();
        let bell = Doorbell(results, waker);
        self.lookups.lock().expect("no thread panics with it").cores.push(bell.clone());
        Door { workers: self.clone(), bell, done, found: None }
    }
}

fn start_pool(kind: &str, threads: usize, files: &Arc<FilePool>) -> io::Result<Sender<Order>> {
    let (sender, receiver) = channel();
    let receiver = Arc::new(Mutex::new(receiver));
    for index in 0..threads {
        let (receiver, files) = (Arc::clone(&receiver), Arc::clone(files));
        thread::Builder::new()
            .name(format!("{kind}-{index}"))
            .spawn(move || serve(&receiver, &files))?;
    }
    Ok(sender)
}

fn start_sync_thread() -> io::Result<Sender<SyncOrder>> {
    let (sender, orders) = channel::<SyncOrder>();
    thread::Builder::new().name("sync-0".to_owned()).spawn(move || {
        serve_calls(
            &orders,
            |(file, _)| sync_file_system(RuntimeFile::of(file)),
            |device, (_, bell), result| bell.ring(Done::FileSystemSynced { device, result }),
        );
    })?;
    Ok(sender)
}

fn serve_disk(DiskRequest { owner, token, mut op }: DiskRequest, files: &FilePool) -> Done {
    let answer = |result| Done::ForShard(Input::Disk { owner, token, result });
    if let Some((file, usage)) = FileUse::of(&mut op) {
        match files.borrow(file, usage) {
            Ok(borrowed) => *file = borrowed,
            Err(error) => return answer(Err(error)),
        }
    }
    match op {
        DiskOp::Write { .. } | DiskOp::Read { .. } | DiskOp::Sync { .. } => {
            Done::Reopened(DiskRequest { owner, token, op })
        }
        DiskOp::Allocate { file, position, len } => match allocate(&file, position, len) {
            Some(result) => answer(result),
            None => Done::ForRing { owner, token, op: RingOp::Allocate { file, position, len } },
        },
        op => answer(files.perform(Owner::decode(owner), &op)),
    }
}

fn serve(orders: &Mutex<Receiver<Order>>, files: &FilePool) {
    loop {
        let order = orders.lock().expect("no thread panics with it").recv();
        let Ok((work, bell)) = order else { return };
        let done = match work {
            Work::Disk { owner, token, op } => serve_disk(DiskRequest { owner, token, op }, files),
            Work::CloseIdleFiles(_) => {
                (0..YIELDED_FILES).take_while(|_| files.give_way()).for_each(drop);
                continue;
            }
            Work::Job(job) => {
                let (id, reply) = (job.id, job.reply);
                Done::ForShard(Input::Computed { id, reply, result: job.run() })
            }
            Work::Login(work) => match work.run() {
                Some((connection, done)) => Done::Login { connection, done },
                None => continue,
            },
            Work::Try { connection, trial, security } => {
                Done::ForShard(Input::Tried { connection, problem: security.try_change(&trial) })
            }
            Work::Warm { connection, file, position, len } => {
                let borrowed = match files.borrow(&file, FileUse::Read) {
                    Ok(borrowed) => borrowed,
                    Err(error) => {
                        let is_failure = !ReopenableFile::is_removed(&file);
                        let failure = is_failure.then_some((file, position, errno_of(error)));
                        bell.ring(Done::FileLost { connection, failure });
                        continue;
                    }
                };
                let (pages, source) = (RuntimeFile::cached(&borrowed), RuntimeFile::of(&borrowed));
                let device_bytes = counting_device_reads(|| pages.bring(source, position, len)).1;
                Done::Warm { connection, device_bytes, borrowed }
            }
        };
        bell.ring(done);
    }
}

/// One core's handle for submitting work and receiving results.
#[derive(Debug)]
pub(super) struct Door {
    workers: Workers,
    bell: Doorbell,
    done: Receiver<Done>,
    /// A result that `has_work` has already taken from the channel.
    found: Option<Done>,
}

impl Door {
    pub(super) fn devices(&self) -> usize {
        self.workers.disks.len()
    }

    pub(super) fn order(&self, work: Work) {
        let orders = match &work {
            Work::Job(_) => &self.workers.jobs,
            Work::Login(work) => {
                let pools = self.workers.logins.as_ref().expect("a listener has logins");
                &pools[work.pool() as usize]
            }
            Work::Try { .. } => match &self.workers.logins {
                Some(pools) => &pools[LoginPool::Blocking as usize],
                None => &self.workers.jobs,
            },
            Work::Disk { op, .. } => &self.workers.disks[self.workers.paths.device_of(op)],
            Work::CloseIdleFiles(device) => &self.workers.disks[*device],
            Work::Warm { file, .. } => &self.workers.disks[RuntimeFile::device(file)],
        };
        orders.send((work, self.bell())).expect("the threads live as long as the cores");
    }

    /// Makes the disks give up descriptors that they do not use now.
    pub(super) fn close_idle_files(&self) {
        (0..self.devices()).for_each(|device| self.order(Work::CloseIdleFiles(device)));
    }

    /// Orders a shared sync of the file system that has `file`.
    pub(super) fn order_shared_sync(&self, device: u64, file: FileHandle) {
        let orders = &self.workers.syncs[RuntimeFile::device(&file)];
        orders.send((device, (file, self.bell()))).expect("the threads live as long as the cores");
    }

    /// Connects on a new thread, so that an unresponsive host does not delay other connections.
    pub(super) fn connect(
        &self,
        connection: u64,
        address: SocketAddr,
        securing: Securing,
        slots: &Arc<Slots>,
    ) {
        let bell = self.bell();
        let spawned = slots.take_outgoing().and_then(|slot| {
            let attempt = move || {
                join_workers();
                let result = connect(address, &securing, slot);
                bell.ring(Done::Connected { connection, result });
            };
            thread::Builder::new().name("connect".to_owned()).spawn(attempt).ok()
        });
        if spawned.is_none() {
            let result = Err(CallFailure::Exhausted.into());
            let _ = self.bell.0.send(Done::Connected { connection, result });
        }
    }

    /// Resolves a name on a new thread, so that an unresponsive name server delays neither disk
    /// work nor other lookups.
    pub(super) fn resolve(&self, host: String) {
        let lookups = &self.workers.lookups;
        if !lookups.lock().expect("no thread panics with it").pending.insert(host.clone()) {
            return;
        }
        let (shared, name) = (Arc::clone(lookups), host.clone());
        let run = move || {
            join_workers();
            finish(&shared, NameLookup { result: look_up(&name), host: name });
        };
        if let Err(error) = thread::Builder::new().name("lookup".to_owned()).spawn(run) {
            finish(lookups, NameLookup { host, result: Err(error.to_string()) });
        }
    }

    pub(super) fn bell(&self) -> Doorbell {
        self.bell.clone()
    }

    pub(super) fn done(&mut self) -> Option<Done> {
        self.found.take().or_else(|| self.done.try_recv().ok())
    }

    pub(super) fn has_work(&mut self) -> bool {
        if self.found.is_none() {
            self.found = self.done.try_recv().ok();
        }
        self.found.is_some()
    }
}
