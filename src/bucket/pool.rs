//! A fixed number of threads that run tasks in their order of arrival.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

type Task = Box<dyn FnOnce() + Send>;

/// The threads end when the last handle is gone.
#[derive(Clone, Debug)]
pub(crate) struct TaskPool(Sender<Task>);

impl TaskPool {
    pub(crate) fn start(name: &str, threads: usize) -> io::Result<Self> {
        Self::start_with(name, threads, || {})
    }

    /// A thread calls `after_task` at the end of each of its tasks.
    pub(crate) fn start_with(name: &str, threads: usize, after_task: fn()) -> io::Result<Self> {
        let (sender, receiver) = channel::<Task>();
        let receiver = Arc::new(Mutex::new(receiver));
        for index in 0..threads {
            let receiver = Arc::clone(&receiver);
            let next = move || receiver.lock().expect("no thread panics with it").recv().ok();
            let serve = move || {
                // Checksums, signatures and TLS take the time that the cores leave.
                let _ = rustix::process::nice(10);
                for task in core::iter::from_fn(next) {
                    task();
                    after_task();
                }
            };
            thread::Builder::new().name(format!("{name}-{index}")).spawn(serve)?;
        }
        Ok(Self(sender))
    }

    pub(crate) fn run(&self, task: impl FnOnce() + Send + 'static) {
        self.0.send(Box::new(task)).expect("the threads outlive the handles");
    }
}
