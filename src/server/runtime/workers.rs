//! Threads beside the cores, for what may wait or takes long: cold disk requests, jobs, and pages
//! that have to come from the disk before they can be sent.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use super::blocking::perform;
use super::cached_pages::counting_device_reads;
use super::connect::{connect, look_up};
use super::file::{Closer, RuntimeFile};
use super::slots::Slots;
use super::socket::Socket;
use super::wake::Waker;
use crate::io::{DiskOp, DiskResult, FileHandle};
use crate::partitions::{Job, JobResult};
use crate::peers::NameLookup;
use crate::protocol::CallFailure;
use crate::store::Reply;
use crate::types::TopicPartition;

/// Threads for all cores together, of each kind.
const THREADS: usize = 4;

/// A piece of work.
#[derive(Debug)]
pub(super) enum Work {
    /// A cold disk request.
    Disk { owner: u32, token: u32, op: DiskOp },
    /// A computation.
    Job(Box<Job>),
    /// Bring a part of a file into the page cache, for a connection that is to be sent it.
    Warm { connection: u64, file: FileHandle, position: u64, len: u64 },
}

/// What came of it.
#[derive(Debug)]
pub(super) enum Done {
    Disk { owner: u32, token: u32, result: DiskResult },
    Job { id: TopicPartition, reply: Reply, result: JobResult },
    Warm { connection: u64, device_bytes: u64 },
    Connected { connection: u64, result: Result<Socket, CallFailure> },
    Resolved(Arc<NameLookup>),
}

type Order = (Work, Sender<Done>, Waker);

/// The lookups of all cores. A name has one at a time, and every core gets its result: a core can then
/// reach a node that it has never called, also while the name server is down.
#[derive(Debug, Default)]
struct Lookups {
    pending: BTreeSet<String>,
    cores: Vec<(Sender<Done>, Waker)>,
}

fn finish(lookups: &Mutex<Lookups>, lookup: NameLookup) {
    let (mut lookups, lookup) =
        (lookups.lock().expect("no thread panics with it"), Arc::new(lookup));
    lookups.pending.remove(&lookup.host);
    for (results, waker) in &lookups.cores {
        if results.send(Done::Resolved(Arc::clone(&lookup))).is_ok() {
            waker.wake();
        }
    }
}

/// All threads: those for the disk and for what is sent, and those that compute. Clients can order as
/// much computation as they like, and the disk must not wait for that.
#[derive(Clone, Debug)]
pub(super) struct Workers {
    disk: Sender<Order>,
    jobs: Sender<Order>,
    lookups: Arc<Mutex<Lookups>>,
}

impl Workers {
    /// Starts the threads; they end when every handle is gone.
    pub(super) fn start(closer: &Closer) -> Self {
        let start = |kind: &str| {
            let (sender, receiver) = channel::<Order>();
            let receiver = Arc::new(Mutex::new(receiver));
            for index in 0..THREADS {
                let (receiver, closer) = (Arc::clone(&receiver), closer.clone());
                thread::Builder::new()
                    .name(format!("{kind}-{index}"))
                    .spawn(move || serve(&receiver, &closer))
                    .expect("a thread can be started");
            }
            sender
        };
        Self { disk: start("disk"), jobs: start("job"), lookups: Arc::default() }
    }

    /// One core's door to the threads.
    pub(super) fn door(&self, waker: Waker) -> Door {
        let (results, done) = channel();
        let mut lookups = self.lookups.lock().expect("no thread panics with it");
        lookups.cores.push((results.clone(), waker.clone()));
        Door { workers: self.clone(), results, done, found: None, waker }
    }
}

fn serve(orders: &Mutex<Receiver<Order>>, closer: &Closer) {
    loop {
        let order = orders.lock().expect("no thread panics with it").recv();
        let Ok((work, results, waker)) = order else { return };
        let done = match work {
            Work::Disk { owner, token, op } => {
                Done::Disk { owner, token, result: perform(op, closer) }
            }
            Work::Job(job) => {
                let (id, reply) = (job.id, job.reply);
                Done::Job { id, reply, result: job.run() }
            }
            Work::Warm { connection, file, position, len } => {
                let bring =
                    || RuntimeFile::cached(&file).bring(RuntimeFile::of(&file), position, len);
                Done::Warm { connection, device_bytes: counting_device_reads(bring).1 }
            }
        };
        // The core may have ended meanwhile.
        if results.send(done).is_ok() {
            waker.wake();
        }
    }
}

/// Where one core hands work in and takes results out.
#[derive(Debug)]
pub(super) struct Door {
    workers: Workers,
    results: Sender<Done>,
    done: Receiver<Done>,
    /// A result that was found while looking whether there is one.
    found: Option<Done>,
    waker: Waker,
}

impl Door {
    pub(super) fn order(&self, work: Work) {
        let orders = match &work {
            Work::Job(_) => &self.workers.jobs,
            Work::Disk { .. } | Work::Warm { .. } => &self.workers.disk,
        };
        let order = (work, self.results.clone(), self.waker.clone());
        orders.send(order).expect("the threads live as long as the cores");
    }

    /// Each attempt has a thread of its own: a silent host must not delay the way to the others.
    pub(super) fn connect(&self, connection: u64, address: SocketAddr, slots: &Arc<Slots>) {
        let (results, waker) = (self.results.clone(), self.waker.clone());
        let spawned = slots.take_outgoing().and_then(|slot| {
            let attempt = move || {
                let result = connect(address).map(|descriptor| Socket::opened(descriptor, slot));
                if results.send(Done::Connected { connection, result }).is_ok() {
                    waker.wake();
                }
            };
            thread::Builder::new().name("connect".to_owned()).spawn(attempt).ok()
        });
        if spawned.is_none() {
            let result = Err(CallFailure::Exhausted);
            let _ = self.results.send(Done::Connected { connection, result });
        }
    }

    /// Each lookup has a thread of its own: a silent name server must delay neither disks nor other names.
    pub(super) fn resolve(&self, host: String) {
        let lookups = &self.workers.lookups;
        if !lookups.lock().expect("no thread panics with it").pending.insert(host.clone()) {
            return;
        }
        let (shared, name) = (Arc::clone(lookups), host.clone());
        let run = move || finish(&shared, NameLookup { result: look_up(&name), host: name });
        if let Err(error) = thread::Builder::new().name("lookup".to_owned()).spawn(run) {
            finish(lookups, NameLookup { host, result: Err(error.to_string()) });
        }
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
