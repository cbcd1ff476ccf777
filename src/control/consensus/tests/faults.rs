//! One random history: founding, faults and voter changes, then healing and a power cut on all
//! nodes. Some histories end with the loss of the majority and a recovery.

use super::node::{DISK_BYTES, ms};
use super::old_voters::PeerRelease;
use super::world::QuorumWorld;
use crate::consensus::InheritedImage;
use crate::consensus::layout::{COMMITTED_FILE, decode_committed};
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use crate::protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use crate::protocol::{Array, Call};
use crate::record::{Batches, HEADER_BYTES};
use crate::types::{Offset, Uuid};

pub(super) fn run_history(seed: u64) {
    let controllers = [3, 5, 3, 2, 4, 3, 1][(seed % 7) as usize];
    let mut world = QuorumWorld::new(seed, controllers, usize::from(seed.is_multiple_of(3)));
    world.vary();
    // A history either changes voters or loses disks: both together could destroy the majority.
    let changes_voters = world.prng.percent(55);
    if seed % 10 == 4 {
        world.make_static();
        world.mix_in(PeerRelease::Kafka37);
    } else if seed % 10 == 8 {
        world.mix_in(PeerRelease::Kafka39);
    }
    for _ in 0..120 {
        for index in 0..world.nodes.len() {
            let failure = world.nodes[index].failure.as_deref();
            assert!(failure.is_none_or(|text| text.contains("errno 5")), "{failure:?}");
            if world.prng.percent(30) {
                world.start(index);
            }
        }
        world.append();
        if world.prng.percent(35) {
            world.disturb(changes_voters);
        }
        let limit = world.choose(&[2, 50, 400]);
        let time = ms(world.prng.below(limit));
        world.run(time);
    }
    world.heal();
    world.settle(ms(15_000));
    (0..world.nodes.len()).for_each(|index| world.cut_power(index));
    world.start_all();
    world.settle(ms(5000));
    if seed % 4 == 1 {
        world.lose_majority();
    }
}

impl QuorumWorld {
    fn choose<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.prng.below(options.len() as u64) as usize]
    }

    fn vary(&mut self) {
        self.loss_percent = self.choose(&[0, 0, 1, 5]);
        self.delay_percent = self.choose(&[0, 0, 3, 20]);
        self.ambush_percent = self.choose(&[0, 10, 30]);
        let (slow, failures) = (self.choose(&[0, 0, 2, 10]), self.choose(&[0, 0, 0, 3000]));
        let snapshot_bytes = self.choose(&[1, 1500, 8000, 100_000]);
        let fetch_bytes_max = self.choose(&[1, 1000, 1 << 20]);
        // Without a back-off, voters run for election at the same moment.
        let backoff_max = self.choose(&[0, 200]);
        for node in &mut self.nodes {
            (node.disk.faults.slow, node.disk.faults.sync_failures) = (slow, failures);
            let settings = &mut node.settings;
            (settings.snapshot_bytes, settings.fetch_bytes_max) = (snapshot_bytes, fetch_bytes_max);
            (settings.fetch_timeout, settings.request_timeout) = (ms(400), ms(400));
            (settings.election_timeout, settings.election_backoff_max) = (ms(200), ms(backoff_max));
        }
        if self.prng.percent(15) {
            self.inherit(self.nodes.iter().rposition(|node| node.settings.is_controller).unwrap());
        }
    }

    /// Gives a node the data of a standalone broker.
    pub(super) fn inherit(&mut self, index: usize) {
        let image = InheritedImage { end: Offset::new(40), epoch: 6, records: vec![vec![9; 4]] };
        self.nodes[index].inherited = Some(image);
        self.nodes[index].cluster_id = Some(Uuid::from_halves(7, 7).into());
    }

    fn disturb(&mut self, changes_voters: bool) {
        let count = self.nodes.len();
        let [any, other] = [(); 2].map(|()| self.prng.below(count as u64) as usize);
        let index = self.leader().filter(|_| self.prng.percent(40)).unwrap_or(any);
        match self.prng.below(20) {
            0 => self.kill(index),
            1 => self.cut_power(index),
            2 => self.stop(index),
            3 | 4 => self.nodes[index].run.fuse = Some(self.prng.below(12)),
            5 => self.nodes[index].run.paused_until = self.now.after(ms(self.prng.below(1200))),
            6 => self.isolate(index),
            7 => self.blocked.extend((0..count).map(|from| (from, index))),
            8 => self.blocked.extend([(index, other)]),
            9 => self.nodes[index].disk.set_capacity(0),
            10..15 => self.reconnect(),
            _ if changes_voters => {
                self.toggle_voter(index);
                if self.prng.percent(30) {
                    self.toggle_voter(other);
                }
            }
            _ if !self.may_lose_disk() => {}
            15 | 16 => self.replace_disk(index),
            _ => self.rot(index),
        }
    }

    pub(super) fn isolate(&mut self, index: usize) {
        self.blocked
            .extend((0..self.nodes.len()).flat_map(|other| [(index, other), (other, index)]));
    }

    pub(super) fn reconnect(&mut self) {
        self.blocked.clear();
        self.nodes.iter_mut().for_each(|node| node.disk.set_capacity(DISK_BYTES));
    }

    fn heal(&mut self) {
        self.reconnect();
        (self.loss_percent, self.delay_percent, self.ambush_percent) = (0, 0, 0);
        for node in &mut self.nodes {
            node.disk.stop_failing();
            node.run.fuse = None;
        }
        // Let pending stops and pauses finish.
        self.run(ms(1800));
        self.start_all();
    }

    pub(super) fn add_call(&self, index: usize) -> Call {
        let node = &self.nodes[index];
        let listeners = [Listener { name: "CONTROLLER", host: &node.address.host, port: 9093 }];
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: 30_000,
            voter_id: node.key.node.get(),
            voter_directory_id: node.key.directory,
            listeners: Array::new(&listeners),
            ack_when_committed: true,
        };
        Call::new(1..=1, &request)
    }

    pub(super) fn remove_call(&self, index: usize) -> Call {
        let key = self.nodes[index].key;
        let (voter_id, voter_directory_id) = (key.node.get(), key.directory);
        Call::new(0..=0, &RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id })
    }

    fn toggle_voter(&mut self, index: usize) {
        let node = &self.nodes[index];
        let Some(leader) = self.leader().filter(|_| node.settings.is_controller) else { return };
        let is_voter = self.nodes[leader].run.voters.contains(node.key);
        self.submit(leader, if is_voter { self.remove_call(index) } else { self.add_call(index) });
    }

    fn may_lose_disk(&self) -> bool {
        let Some((_, voters)) = self.ledger.voter_sets.last_key_value() else { return false };
        let mut controllers = self.nodes.iter().filter(|node| node.settings.is_controller);
        voters.keys().count() >= 3
            && controllers.all(|node| voters.contains(node.key) && !node.promises.is_incomplete)
    }

    /// Flips a bit of a snapshot, or of a batch that the node has marked as committed.
    fn rot(&mut self, index: usize) {
        self.kill(index);
        let (node, prng) = (&mut self.nodes[index], &mut self.prng);
        node.disk.stop_failing();
        let is_snapshot = prng.percent(40);
        let Some(name) = node.files(if is_snapshot { ".checkpoint" } else { ".log" }).pop() else {
            return;
        };
        let (marked, bytes) = (decode_committed(&node.read(COMMITTED_FILE)), node.read(&name));
        let lengths: Vec<_> = Batches::new(&bytes)
            .take_while(|batch| is_snapshot || Some(batch.header().next_offset().get()) <= marked)
            .map(|batch| batch.bytes().len())
            .collect();
        if !lengths.is_empty() {
            let start: usize = lengths[..prng.below(lengths.len() as u64) as usize].iter().sum();
            // One byte position each in the batch's offset, length, magic byte, checksum and first
            // record.
            let field = [7, 10, 16, 18, HEADER_BYTES][prng.below(5) as usize];
            node.flip(&name, start + field);
        }
    }
}
