//! Groups whose members consume, commit, leave and rejoin until standard input is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use millstream::client::groups::{commit, committed};
use millstream::client::{ClientError, Cluster, Fetcher, Flow, Member, Patience, Span, TopicInfo};
use millstream::prng::Prng;
use millstream::protocol::ErrorCode;
use millstream::types::Offset;

use super::subscriber::Subscriber;
use crate::Result;
use crate::figures::Figures;

const PATIENCE: Duration = Duration::from_secs(60);
/// How long a fetch waits for records.
const WAIT: Duration = Duration::from_millis(500);
/// Longest time between a member leaving and rejoining.
const AWAY_MAX: Duration = Duration::from_secs(10);
/// A group that reads nothing for this long is stuck, since its topic always gets new records.
const STILL_MAX: Duration = Duration::from_secs(120);
/// Delay between the starts of members, which are staggered as in a real service.
const ARRIVALS: Duration = Duration::from_millis(10);

/// Consume topics with many groups until the standard input ends
#[derive(Debug, Args)]
pub(crate) struct ConsumersArgs {
    #[arg(long)]
    bootstrap: String,
    /// Groups choose one in turn
    #[arg(long, value_delimiter = ',', required = true)]
    topic: Vec<String>,
    /// Every other one speaks the classic protocol, the rest that of KIP-848
    #[arg(long, default_value_t = 1)]
    groups: usize,
    /// Of each group
    #[arg(long, default_value_t = 2)]
    members: usize,
    /// Seconds after which a member leaves, on average
    #[arg(long, default_value_t = 60)]
    stay: u64,
    /// Milliseconds that a member works on what it has fetched
    #[arg(long, default_value_t = 1000)]
    pause: u64,
}

/// State shared by all members.
struct World<'a> {
    args: &'a ConsumersArgs,
    topics: Vec<TopicInfo>,
    begun: Instant,
    is_over: AtomicBool,
    records: AtomicU64,
    joined: AtomicU64,
    failures: AtomicU64,
    /// When each group last read a record, in seconds since `begun`.
    read_at: Vec<AtomicU64>,
}

/// Runs the groups.
///
/// # Errors
///
/// Fails if a topic does not exist.
pub(crate) fn run(args: &ConsumersArgs) -> Result<()> {
    let mut cluster = Cluster::new(&args.bootstrap)?;
    let topics = args.topic.iter();
    let topics = topics.map(|name| cluster.await_topic(name, false, Patience::new(PATIENCE)));
    let world = World {
        args,
        topics: topics.collect::<std::result::Result<_, _>>()?,
        begun: Instant::now(),
        is_over: AtomicBool::new(false),
        records: AtomicU64::new(0),
        joined: AtomicU64::new(0),
        failures: AtomicU64::new(0),
        read_at: (0..args.groups).map(|_| AtomicU64::new(0)).collect(),
    };
    thread::scope(|scope| {
        for number in 0..args.groups * args.members {
            let world = &world;
            scope.spawn(move || world.belong(number));
            thread::sleep(ARRIVALS);
        }
        scope.spawn(|| world.look_for_the_stuck());
        let ended = std::io::stdin().read_to_end(&mut Vec::new());
        world.is_over.store(true, Relaxed);
        ended
    })?;
    let seconds = world.begun.elapsed().as_secs_f64();
    let figures: Figures = [
        ("records consumed a second", world.records.load(Relaxed) as f64 / seconds),
        ("members joined a second", world.joined.load(Relaxed) as f64 / seconds),
        ("failures", world.failures.load(Relaxed) as f64),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    println!("{}", serde_json::to_string(&figures)?);
    Ok(())
}

impl World<'_> {
    /// Runs one member, which repeatedly joins, consumes and leaves.
    fn belong(&self, number: usize) {
        let group = number % self.args.groups;
        let mut prng = Prng::new(number as u64);
        for life in 0.. {
            let stay = Duration::from_millis(prng.below(self.args.stay * 2_000));
            let until = Instant::now() + stay;
            let name = format!("group-{group}");
            let topic = &self.topics[group % self.topics.len()];
            self.joined.fetch_add(1, Relaxed);
            let lived = match group % 2 {
                0 => self.live_classic(group, &name, topic, until),
                _ => self.live(group, &name, topic, until, format!("member-{number}-{life}")),
            };
            if let Err(error) = lived {
                self.fail(&format!("member {number} of {name}: {error}"));
            }
            let back =
                Instant::now() + Duration::from_millis(prng.below(AWAY_MAX.as_millis() as u64));
            while Instant::now() < back {
                if self.is_over.load(Relaxed) {
                    return;
                }
                thread::sleep(WAIT);
            }
        }
    }

    fn fail(&self, what: &str) {
        let seconds = self.begun.elapsed().as_secs();
        eprintln!("{seconds} s: {what}");
        self.failures.fetch_add(1, Relaxed);
    }

    fn goes_on(&self, until: Instant) -> bool {
        Instant::now() < until && !self.is_over.load(Relaxed)
    }

    fn count(&self, group: usize, records: u64) {
        if records > 0 {
            self.records.fetch_add(records, Relaxed);
            self.read_at[group].store(self.begun.elapsed().as_secs(), Relaxed);
        }
        thread::sleep(Duration::from_millis(self.args.pause));
    }

    /// Consumes until `until` with the classic protocol, like `millstream consume --group`.
    fn live_classic(
        &self,
        group: usize,
        name: &str,
        topic: &TopicInfo,
        until: Instant,
    ) -> std::result::Result<(), ClientError> {
        let spans = topic.partitions.iter().map(|it| from(it.index, Offset::ZERO)).collect();
        let cluster = Cluster::new(&self.args.bootstrap)?;
        let mut member = Member::new(name, cluster, vec![topic.clone()], spans, PATIENCE);
        while self.goes_on(until) {
            let mut records = 0;
            member.poll(WAIT, |_, _| {
                records += 1;
                Flow::More
            })?;
            self.count(group, records);
        }
        member.leave()
    }

    /// Consumes until `until` with the consumer protocol (KIP-848).
    fn live(
        &self,
        group: usize,
        name: &str,
        topic: &TopicInfo,
        until: Instant,
        id: String,
    ) -> std::result::Result<(), ClientError> {
        let address = &self.args.bootstrap;
        let mut subscriber = Subscriber::new(address, name, topic, id)?;
        let mut cluster = Cluster::new(address)?;
        let mut fetcher = Fetcher::new(cluster.apart(), vec![topic.clone()], Vec::new(), PATIENCE);
        while self.goes_on(until) {
            if subscriber.next_beat <= Instant::now() {
                if let Some(assigned) = subscriber.beat()? {
                    // Commit first, so that a partition's next owner resumes from here.
                    save(&mut cluster, name, &mut subscriber, &fetcher)?;
                    fetcher.assign(spans(&mut cluster, name, topic, &assigned)?);
                    subscriber.owned = assigned;
                }
                continue;
            }
            let mut records = 0;
            if !fetcher.spans().is_empty() {
                fetcher.poll(WAIT, |_, _| {
                    records += 1;
                    Flow::More
                })?;
                save(&mut cluster, name, &mut subscriber, &fetcher)?;
            }
            self.count(group, records);
        }
        save(&mut cluster, name, &mut subscriber, &fetcher)?;
        subscriber.leave()
    }

    fn look_for_the_stuck(&self) {
        while !self.is_over.load(Relaxed) {
            thread::sleep(WAIT);
            let now = self.begun.elapsed().as_secs();
            for (group, read_at) in self.read_at.iter().enumerate() {
                let still = now.saturating_sub(read_at.load(Relaxed));
                if still > STILL_MAX.as_secs() {
                    self.fail(&format!("group-{group} has read nothing for {still} s"));
                    read_at.store(now, Relaxed);
                }
            }
        }
    }
}

fn from(partition: i32, position: Offset) -> Span {
    Span { topic: 0, partition, position, end: None }
}

/// Commits the member's positions. A stale member epoch is harmless: the member commits again after
/// its next heartbeat.
fn save(
    cluster: &mut Cluster,
    group: &str,
    subscriber: &mut Subscriber,
    fetcher: &Fetcher,
) -> std::result::Result<(), ClientError> {
    let spans = fetcher.spans().iter();
    let offsets: BTreeMap<_, _> = spans
        .map(|span| ((subscriber.topic.name.clone(), span.partition), span.position))
        .collect();
    if offsets.is_empty() {
        return Ok(());
    }
    match commit(cluster, group, Some(&subscriber.membership), &offsets) {
        Err(error) if error.code() == Some(ErrorCode::StaleMemberEpoch) => {
            subscriber.next_beat = Instant::now();
            Ok(())
        }
        committed => committed,
    }
}

/// The assigned partitions, positioned at the group's committed offsets.
fn spans(
    cluster: &mut Cluster,
    group: &str,
    topic: &TopicInfo,
    assigned: &BTreeSet<i32>,
) -> std::result::Result<Vec<Span>, ClientError> {
    let committed = committed(cluster, group)?;
    let position = |index: &i32| committed.get(&(topic.name.clone(), *index)).copied();
    Ok(assigned.iter().map(|index| from(*index, position(index).unwrap_or_default())).collect())
}
