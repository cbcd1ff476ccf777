//! Carries messages between cores, in the order of each sender. A core has one inbox, into which
//! the others put a batch for each turn. Memory and time are spent only on messages in flight, so
//! neither grows with the number of pairs of cores.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use hashbrown::hash_map::Entry;

use super::socket::Socket;
use super::wake::Waker;
use crate::shard::{Message, TransferredConnection};
use crate::types::{Map, ShardId};

/// A core keeps emptied batches for its own sends, with room for this many messages in total.
const SPARE_MESSAGES_MAX: usize = 512;

/// A receiver adds to a sender's count of handled messages at least this often.
const UNCOUNTED_MESSAGES_MAX: u64 = 32;

/// An item sent from one core to another.
#[derive(Debug)]
pub(super) enum Mail {
    Message(Message),
    Connection(Box<Socket>, Box<TransferredConnection>),
}

type MailBatch = VecDeque<Mail>;

/// The number of one core's messages that other cores have handled.
#[derive(Debug, Default)]
#[repr(align(64))]
struct HandledCount(AtomicU64);

#[derive(Debug)]
struct Inbox {
    batches: Sender<(ShardId, MailBatch)>,
    waker: Waker,
    handled: HandledCount,
}

#[derive(Debug, Default)]
struct SpareBatches {
    batches: Vec<MailBatch>,
    capacity: usize,
}

impl SpareBatches {
    fn take(&mut self) -> MailBatch {
        let batch = self.batches.pop().unwrap_or_default();
        self.capacity -= batch.capacity();
        batch
    }

    fn give(&mut self, batch: MailBatch) {
        if self.capacity + batch.capacity() <= SPARE_MESSAGES_MAX {
            self.capacity += batch.capacity();
            self.batches.push(batch);
        }
    }
}

/// A core's connection to all others.
#[derive(Debug)]
pub(super) struct Mesh {
    shard: ShardId,
    inboxes: Arc<[Inbox]>,
    inbox: Receiver<(ShardId, MailBatch)>,
    /// The messages of this turn, by receiver.
    outgoing: Map<ShardId, MailBatch>,
    /// The messages taken from the inbox, by sender. No batch is empty. Each comes with the number
    /// of handled messages that the sender's count still lacks.
    arrived: Map<ShardId, (MailBatch, u64)>,
    /// The keys of `arrived`. They rotate for fairness, since a turn may end before all messages are
    /// handled.
    senders: VecDeque<ShardId>,
    spare: SpareBatches,
    /// Counts of messages sent to other cores, and of wakeups of those cores.
    pub(super) messages: u64,
    pub(super) wakeups: u64,
}

impl Mesh {
    /// Creates one `Mesh` per waker.
    pub(super) fn new(wakers: &[Waker]) -> Vec<Self> {
        let (senders, receivers): (Vec<_>, Vec<_>) = wakers.iter().map(|_| channel()).unzip();
        let ends = senders.into_iter().zip(wakers.iter().cloned());
        let inboxes: Arc<[Inbox]> = ends
            .map(|(batches, waker)| Inbox { batches, waker, handled: HandledCount::default() })
            .collect();
        let mesh = |(index, inbox)| Self {
            shard: ShardId::new(index),
            inboxes: Arc::clone(&inboxes),
            inbox,
            outgoing: Map::default(),
            arrived: Map::default(),
            senders: VecDeque::new(),
            spare: SpareBatches::default(),
            messages: 0,
            wakeups: 0,
        };
        (0..).zip(receivers).map(mesh).collect()
    }

    /// Buffers a message until [`Mesh::flush`].
    pub(super) fn send(&mut self, to: ShardId, message: Mail) {
        if to == self.shard {
            let mut batch = self.spare.take();
            batch.push_back(message);
            return self.arrive(to, batch);
        }
        self.messages += 1;
        self.outgoing.entry(to).or_insert_with(|| self.spare.take()).push_back(message);
    }

    /// The memory of this core's messages that other cores have not handled yet.
    pub(super) fn queued_bytes(&self) -> usize {
        let handled = self.inboxes[self.shard.index()].handled.0.load(Ordering::Relaxed);
        (self.messages - handled) as usize * size_of::<Mail>()
    }

    /// Delivers the buffered messages and wakes their receivers.
    pub(super) fn flush(&mut self) {
        if self.outgoing.is_empty() {
            return;
        }
        for (to, batch) in self.outgoing.drain() {
            let Inbox { batches, waker, .. } = &self.inboxes[to.index()];
            // Sending fails only if that core has exited.
            let _ = batches.send((self.shard, batch));
            self.wakeups += u64::from(waker.wake_sleeper());
        }
    }

    fn arrive(&mut self, from: ShardId, mut batch: MailBatch) {
        match self.arrived.entry(from) {
            Entry::Occupied(earlier) => {
                earlier.into_mut().0.append(&mut batch);
                self.spare.give(batch);
            }
            Entry::Vacant(first) => {
                first.insert((batch, 0));
                self.senders.push_back(from);
            }
        }
    }

    /// Takes batches from the inbox. The limit keeps fast senders from holding the core here.
    fn collect(&mut self) {
        for _ in 0..self.inboxes.len() {
            let Ok((from, batch)) = self.inbox.try_recv() else { return };
            self.arrive(from, batch);
        }
    }

    /// The next message and its sender.
    pub(super) fn receive(&mut self) -> Option<(ShardId, Mail)> {
        if self.senders.is_empty() {
            self.collect();
        }
        let from = self.senders.pop_front()?;
        let Entry::Occupied(mut batch) = self.arrived.entry(from) else {
            unreachable!("each listed sender has a batch")
        };
        let (rest, handled) = batch.get_mut();
        let message = rest.pop_front().expect("no batch is empty");
        *handled += 1;
        if from != self.shard && (rest.is_empty() || *handled == UNCOUNTED_MESSAGES_MAX) {
            self.inboxes[from.index()]
                .handled
                .0
                .fetch_add(core::mem::take(handled), Ordering::Relaxed);
        }
        match rest.is_empty() {
            true => self.spare.give(batch.remove().0),
            false => self.senders.push_back(from),
        }
        Some((from, message))
    }

    /// Whether any message is waiting to be received or flushed. Call it in each turn, so that new
    /// senders join the rotation.
    pub(super) fn has_work(&mut self) -> bool {
        self.collect();
        !self.senders.is_empty() || !self.outgoing.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meshes(count: usize) -> Vec<Mesh> {
        Mesh::new(&vec![Waker::new().unwrap(); count])
    }

    fn senders(mesh: &mut Mesh) -> Vec<usize> {
        assert!(mesh.has_work());
        core::iter::from_fn(|| mesh.receive()).map(|(from, _)| from.index()).collect()
    }

    #[test]
    fn a_busy_sender_does_not_starve_the_others() {
        let mut meshes = meshes(3);
        for mesh in &mut meshes {
            (0..2).for_each(|_| mesh.send(ShardId::new(1), Mail::Message(Message::Serve)));
            mesh.flush();
        }
        assert_eq!(senders(&mut meshes[1]), [1, 0, 2, 1, 0, 2]);
    }

    #[test]
    fn an_idle_core_keeps_a_bounded_amount_after_traffic_with_all_others() {
        let mut meshes = meshes(64);
        for _ in 0..3 {
            for mesh in &mut meshes {
                let receivers = (0..64 * 5).map(|it| ShardId::new(it % 64));
                receivers.for_each(|to| mesh.send(to, Mail::Message(Message::Serve)));
                mesh.flush();
            }
        }
        assert!(meshes.iter().all(|it| it.queued_bytes() == 63 * 15 * size_of::<Mail>()));
        for mesh in &mut meshes {
            assert_eq!(senders(mesh).len(), 64 * 15);
            assert!(!mesh.has_work() && mesh.arrived.is_empty());
            let kept: usize = mesh.spare.batches.iter().map(VecDeque::capacity).sum();
            assert!(kept <= SPARE_MESSAGES_MAX, "{kept}");
        }
        assert!(meshes.iter().all(|it| it.queued_bytes() == 0));
    }
}
