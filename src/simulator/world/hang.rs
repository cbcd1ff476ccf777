//! One disk hangs or is very slow. One producer loads it, and another writes to a healthy disk. The
//! planned faults wait meanwhile. The disk then recovers, or the power fails.

use core::time::Duration;

use super::{CAPACITY, Event, World};
use crate::check::stands_alone;
use crate::client::{Client, FLEETING, Producer, TOPICS};
use crate::model::Key;
use crate::plan::Feature;
use crate::report::Violation;
use crate::shard::Shard;

/// Makes the broker notice a stall within 100 ms.
const STALL_INTERVAL: Duration = Duration::from_millis(10);
const STEP_NANOS: u64 = 5_000_000;
/// The producer of the sick disk works alone for these steps, to fill the broker's memory.
const LOADING_STEPS: u32 = 12;
/// A slow disk completes its requests once in these steps.
const SLOW_STEPS: u32 = 4;
const HANGS_MAX: u64 = 2;
/// The two producers' number in their records is this or the next.
const FIRST_PRODUCER: u32 = 90;

type AimedPartition = (&'static str, Key);

#[derive(Debug, Default)]
pub(super) struct Hangs {
    /// The indexes of the clients that write to the sick disk and to a healthy one.
    loader: usize,
    witness: usize,
    current: Option<Hang>,
}

#[derive(Debug, Default)]
struct Hang {
    device: usize,
    is_slow: bool,
    life: u32,
    /// The completions of the sick disk's requests.
    held: Vec<Event>,
    steps: u32,
    healthy: Option<AimedPartition>,
    acknowledged_bytes: usize,
    last_progress: u64,
}

impl World {
    pub(super) fn make_hang_clients(&mut self) {
        (self.hangs.loader, self.hangs.witness) = (self.clients.len(), self.clients.len() + 1);
        for number in FIRST_PRODUCER..FIRST_PRODUCER + 2 {
            let segment_bytes = self.settings.topic_defaults.segments.bytes_max;
            let mut producer = Producer::new(number, false, segment_bytes, &mut self.view());
            producer.aim_at(None);
            self.add_client(Client::Producer(Box::new(producer)));
        }
    }

    pub(super) fn expect_hangs(&mut self) {
        if self.config.plan.has(Feature::HungDisk) {
            let shards = self.broker.iter_mut().flat_map(|it| it.shards.iter_mut().flatten());
            shards.for_each(|shard| shard.store_mut().set_stall_interval(STALL_INTERVAL));
        }
    }

    fn running_shards(&self) -> impl Iterator<Item = &Shard> {
        self.broker.iter().flat_map(|broker| broker.shards.iter().flatten())
    }

    /// May begin a hang in place of the next fault. Returns whether a disk hangs.
    pub(super) fn hangs_instead(&mut self) -> bool {
        let has_lanes = |shard: &Shard| {
            let store = shard.store();
            let ready = store.wals().filter(|wal| wal.is_ready()).count();
            ready == self.disks.devices() && store.wal().durable_lsn().get() > 0
        };
        if self.config.plan.has(Feature::HungDisk)
            && self.hangs.current.is_none()
            && self.report.hangs < HANGS_MAX
            && !self.planned.is_empty()
            && self.is_serving()
            && (0..self.disks.len()).all(|disk| self.disks.is_sound(disk))
            && self.running_shards().all(has_lanes)
            && self.prng.percent(30)
        {
            self.disks.mend(CAPACITY);
            let device = self.prng.below(self.disks.devices() as u64) as usize;
            let (is_slow, life) = (self.prng.percent(20), self.life);
            self.hangs.current = Some(Hang { device, is_slow, life, ..Hang::default() });
            self.after(0, Event::HangStep);
        }
        self.hangs.current.is_some()
    }

    /// Schedules the completion of a disk request, unless its disk is sick.
    pub(super) fn plan_completion(&mut self, number: u64, nanos: u64, event: Event) {
        let (device, life) = (self.disks.device_of_request(number), self.life);
        match self.hangs.current.as_mut().filter(|it| Some(it.device) == device && it.life == life)
        {
            Some(hang) => hang.held.push(event),
            None => self.after(nanos, event),
        }
    }

    /// The partitions on the chosen devices, except those whose move may wait for the sick disk.
    fn partitions_on(&self, is_chosen: impl Fn(usize) -> bool) -> Vec<AimedPartition> {
        let mut found = Vec::new();
        for (shard, name) in self.running_shards().flat_map(|it| TOPICS.map(|name| (it, name))) {
            let topic = shard.image().topic_named(name).filter(|_| name != FLEETING);
            for (id, _) in topic.iter().flat_map(|topic| topic.states()) {
                let store = shard.store();
                let slot = store.slot(id).filter(|slot| !store.is_ending_move(*slot));
                let root = slot.map(|slot| &store.partition(slot).log.log_directory().path);
                let disk = root.and_then(|root| self.disks.number_of_root(root));
                if disk.is_some_and(|disk| is_chosen(self.disks.device_of(disk))) {
                    found.push((name, (id.topic, id.partition.get())));
                }
            }
        }
        found
    }

    fn producer(&mut self, client: usize) -> &mut Producer {
        let Client::Producer(producer) = &mut self.clients[client] else {
            unreachable!("it is one")
        };
        producer
    }

    /// Also ends the producer's connection, whose responses may wait for the sick disk.
    fn aim(&mut self, client: usize, target: Option<AimedPartition>) {
        self.producer(client).aim_at(target);
        self.connections[client].into_iter().for_each(|connection| self.disconnect(connection));
    }

    pub(super) fn step_hang(&mut self) -> Result<(), Violation> {
        let mut hang = self.hangs.current.take().expect("it planned the step");
        let Hangs { loader, witness, .. } = self.hangs;
        let healthy = self.partitions_on(|device| device != hang.device);
        let is_shown = hang.acknowledged_bytes >= stands_alone::BYTES;
        if is_shown || healthy.is_empty() || hang.life != self.life {
            self.report.hangs += u64::from(is_shown);
            self.end_hang(hang);
            return Ok(());
        }
        if hang.steps <= LOADING_STEPS {
            let sick = self.partitions_on(|device| device == hang.device);
            let target = sick.iter().cycle().nth(hang.steps as usize);
            self.aim(loader, target.copied().filter(|_| hang.steps < LOADING_STEPS));
        } else if !hang.healthy.is_some_and(|it| healthy.contains(&it)) {
            hang.healthy = healthy.first().copied();
            self.aim(witness, hang.healthy);
        }
        let bytes = std::mem::take(&mut self.producer(witness).acknowledged_bytes);
        if bytes > 0 || hang.healthy.is_none() {
            hang.last_progress = self.now;
        }
        (hang.steps, hang.acknowledged_bytes) = (hang.steps + 1, hang.acknowledged_bytes + bytes);
        stands_alone::check(hang.device, hang.acknowledged_bytes, self.now - hang.last_progress)
            .map_err(Violation::of("stands_alone"))?;
        if hang.is_slow && hang.steps.is_multiple_of(SLOW_STEPS) {
            self.complete_held(&mut hang);
        }
        self.hangs.current = Some(hang);
        self.after(STEP_NANOS, Event::HangStep);
        Ok(())
    }

    fn complete_held(&mut self, hang: &mut Hang) {
        for event in hang.held.drain(..) {
            let nanos = self.prng.below(1_000_000);
            self.after(nanos, event);
        }
    }

    fn end_hang(&mut self, mut hang: Hang) {
        self.aim(self.hangs.loader, None);
        self.aim(self.hangs.witness, None);
        if self.is_serving() && !self.config.plan.has(Feature::MemoryAcks) && self.prng.percent(50)
        {
            return self.cut();
        }
        self.complete_held(&mut hang);
        self.plan_next_fault();
    }
}
