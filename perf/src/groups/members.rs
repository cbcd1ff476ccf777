//! Measures the rebalance time and heartbeat latency of one large group.

use std::process::exit;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use millstream::client::{ClientError, Cluster, Patience, TopicInfo};
use millstream::load::Latencies;

use super::classic::Classic;
use super::subscriber::Subscriber;
use super::{ANSWER_MAX, GROUP};
use crate::Result;
use crate::figures::{Figures, Spread};

/// Polling interval of a member that waits for the others to settle.
const LOOK: Duration = Duration::from_millis(20);

/// Rebalance one group again and again, then send heartbeats for all its members
#[derive(Debug, Args)]
pub(crate) struct MembersArgs {
    #[arg(long)]
    bootstrap: String,
    /// With a partition for each member
    #[arg(long)]
    topic: String,
    #[arg(long, value_enum)]
    protocol: Protocol,
    #[arg(long, default_value_t = 5)]
    rebalances: usize,
    /// Milliseconds between two heartbeats of a member
    #[arg(long, default_value_t = 100)]
    every: u64,
    /// Seconds of heartbeats that are measured
    #[arg(long)]
    duration: u64,
    /// Seconds of heartbeats before that
    #[arg(long)]
    warm_up: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Protocol {
    /// Members wait for each other
    Classic,
    /// KIP-848: the broker tells each what to do
    Consumer,
}

/// When a member learnt of a rebalance, and when it received its partition.
type Times = (Instant, Instant);

/// State shared by all members.
struct Group {
    topic: TopicInfo,
    barrier: Barrier,
    /// Members that have exactly one partition.
    settled: AtomicUsize,
}

enum Seat {
    Classic(Classic),
    Consumer(Subscriber),
}

/// Runs the group.
///
/// # Errors
/// The topic does not exist.
pub(crate) fn run(args: &MembersArgs) -> Result<()> {
    let mut cluster = Cluster::new(&args.bootstrap)?;
    let topic = cluster.await_topic(&args.topic, false, Patience::new(ANSWER_MAX))?;
    let members = topic.partitions.len();
    let group = Group { topic, barrier: Barrier::new(members), settled: AtomicUsize::new(0) };
    let lives: Vec<(Vec<Times>, Latencies)> = thread::scope(|scope| {
        let member = |number| {
            let group = &group;
            // Exit on an error, or the others would wait at the barrier forever.
            scope.spawn(move || group.belong(args, number).unwrap_or_else(|error| fail(&error)))
        };
        let threads: Vec<_> = (0..members).map(member).collect();
        threads.into_iter().map(|thread| thread.join().expect("a member does not panic")).collect()
    });
    let took = (0..args.rebalances).filter_map(|round| {
        let times = lives.iter().map(|(times, _)| times[round]);
        let (told, ready): (Vec<_>, Vec<_>) = times.unzip();
        Some(ready.into_iter().max()?.duration_since(told.into_iter().min()?).as_secs_f64() * 1e3)
    });
    let took = Spread::over(took.collect()).ok_or("no rebalance was asked for")?;
    let mut beats = Latencies::default();
    lives.iter().for_each(|(_, latencies)| beats.add(latencies));
    let figures: Figures = [
        ("rebalance ms", took.median),
        ("slowest rebalance ms", took.most),
        ("heartbeat p50 ms", beats.quantile(0.5).as_secs_f64() * 1e3),
        ("heartbeat p99 ms", beats.quantile(0.99).as_secs_f64() * 1e3),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    println!("{}", serde_json::to_string(&figures)?);
    Ok(())
}

fn fail(error: &ClientError) -> ! {
    eprintln!("perf: {error}");
    exit(1)
}

impl Group {
    fn belong(
        &self,
        args: &MembersArgs,
        number: usize,
    ) -> std::result::Result<(Vec<Times>, Latencies), ClientError> {
        let address = &args.bootstrap;
        let mut seat = match args.protocol {
            Protocol::Classic => Seat::Classic(Classic::new(address, GROUP, &self.topic.name)?),
            Protocol::Consumer => {
                let id = format!("member-{number}");
                Seat::Consumer(Subscriber::new(address, GROUP, &self.topic, id)?)
            }
        };
        let mut times = Vec::new();
        for _ in 0..args.rebalances {
            times.push(self.rebalance(&mut seat, times.is_empty())?);
        }
        Ok((times, beat(&mut seat, args, number)?))
    }

    /// All members join at once.
    fn rebalance(
        &self,
        seat: &mut Seat,
        is_first: bool,
    ) -> std::result::Result<Times, ClientError> {
        match seat {
            Seat::Classic(member) => {
                self.barrier.wait();
                let begun = Instant::now();
                let (told, ready) = member.rebalance()?;
                // Exclude a new group's initial rebalance delay, which is configured.
                Ok((if is_first { told } else { begun }, ready))
            }
            Seat::Consumer(member) => {
                if !is_first {
                    member.leave()?;
                }
                self.settled.store(0, SeqCst);
                self.barrier.wait();
                let begun = Instant::now();
                let mut ready = begun;
                while self.settled.load(SeqCst) < self.topic.partitions.len() {
                    if member.next_beat > Instant::now() {
                        thread::sleep(LOOK);
                    } else if let Some(assigned) = member.beat()? {
                        let (was, is) = (member.owned.len() == 1, assigned.len() == 1);
                        member.owned = assigned;
                        ready = Instant::now();
                        match (was, is) {
                            (false, true) => drop(self.settled.fetch_add(1, SeqCst)),
                            (true, false) => drop(self.settled.fetch_sub(1, SeqCst)),
                            _ => {}
                        }
                    }
                }
                // No member leaves until all have seen that the group is settled.
                self.barrier.wait();
                Ok((begun, ready))
            }
        }
    }
}

/// Sends heartbeats on a fixed schedule, regardless of how long earlier ones took.
fn beat(
    seat: &mut Seat,
    args: &MembersArgs,
    number: usize,
) -> std::result::Result<Latencies, ClientError> {
    let every = Duration::from_millis(args.every);
    let mut due = Instant::now() + every.mul_f64((number as f64 * 0.618).fract());
    let from = Instant::now() + Duration::from_secs(args.warm_up);
    let until = from + Duration::from_secs(args.duration);
    let mut latencies = Latencies::default();
    while due < until {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        match seat {
            Seat::Classic(member) => member.beat()?,
            Seat::Consumer(member) => drop(member.beat()?),
        }
        if due >= from {
            latencies.record(due.elapsed(), 1);
        }
        due += every;
    }
    Ok(latencies)
}
