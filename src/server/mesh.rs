//! One wait-free queue for each pair of cores.

use std::collections::VecDeque;

use rtrb::{Consumer, Producer, RingBuffer};

use super::socket::Socket;
use super::wake::Waker;
use crate::shard::{Message, TransferredConnection};
use crate::types::ShardId;

/// Capacity of each queue. Further messages wait at the sender.
const QUEUE_LEN: usize = 1024;

/// An item sent from one core to another.
#[derive(Debug)]
pub(super) enum Mail {
    Message(Message),
    Connection(Box<Socket>, Box<TransferredConnection>),
}

/// A core's ends of all its queues.
#[derive(Debug)]
pub(super) struct Mesh {
    shard: ShardId,
    outgoing: Vec<Producer<Mail>>,
    incoming: Vec<Consumer<Mail>>,
    /// Buffered messages, indexed by receiving core: messages not yet pushed to that core's queue,
    /// and messages from this core to itself.
    waiting: Vec<VecDeque<Mail>>,
    wakers: Vec<Waker>,
    /// The sending core whose queue is polled first. This rotates for fairness, since an event loop
    /// turn may end before all queues are empty.
    next_sender: usize,
    /// Counts of messages sent to other cores, and of wakeups of those cores.
    pub(super) messages: u64,
    pub(super) wakeups: u64,
}

impl Mesh {
    /// Creates the queues of all cores, one `Mesh` per waker.
    pub(super) fn new(wakers: &[Waker]) -> Vec<Self> {
        let count = wakers.len();
        let mut meshes: Vec<Self> = (0..count)
            .map(|index| Self {
                shard: ShardId::new(u16::try_from(index).expect("few cores")),
                outgoing: Vec::new(),
                incoming: Vec::new(),
                waiting: (0..count).map(|_| VecDeque::new()).collect(),
                wakers: wakers.to_vec(),
                next_sender: 0,
                messages: 0,
                wakeups: 0,
            })
            .collect();
        for from in 0..count {
            for to in 0..count {
                let (producer, consumer) = RingBuffer::new(QUEUE_LEN);
                meshes[from].outgoing.push(producer);
                meshes[to].incoming.push(consumer);
            }
        }
        meshes
    }

    /// Buffers a message until [`Mesh::flush`].
    pub(super) fn send(&mut self, to: ShardId, message: Mail) {
        self.messages += u64::from(to != self.shard);
        self.waiting[to.index()].push_back(message);
    }

    /// Pushes buffered messages to their queues and wakes the receivers.
    pub(super) fn flush(&mut self) {
        for (to, waiting) in self.waiting.iter_mut().enumerate() {
            if waiting.is_empty() || to == self.shard.index() {
                continue;
            }
            while let Some(message) = waiting.pop_front() {
                if let Err(rtrb::PushError::Full(message)) = self.outgoing[to].push(message) {
                    waiting.push_front(message);
                    break;
                }
            }
            self.wakeups += u64::from(self.wakers[to].wake_sleeper());
        }
    }

    /// The next message and its sender.
    pub(super) fn receive(&mut self) -> Option<(ShardId, Mail)> {
        let own = self.shard.index();
        for from in (self.next_sender..self.incoming.len()).chain(0..self.next_sender) {
            let message = match from == own {
                true => self.waiting[own].pop_front(),
                false => self.incoming[from].pop().ok(),
            };
            if let Some(message) = message {
                self.next_sender = from + 1;
                return Some((ShardId::new(u16::try_from(from).expect("few cores")), message));
            }
        }
        None
    }

    /// Whether any message is waiting to be received or flushed.
    pub(super) fn has_work(&self) -> bool {
        self.waiting.iter().any(|waiting| !waiting.is_empty())
            || self.incoming.iter().any(|queue| !queue.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_sender_does_not_starve_the_others() {
        let mut meshes = Mesh::new(&[(); 3].map(|()| Waker::new().unwrap()));
        for mesh in &mut meshes {
            (0..2).for_each(|_| mesh.send(ShardId::new(1), Mail::Message(Message::Serve)));
            mesh.flush();
        }
        let senders = core::iter::from_fn(|| meshes[1].receive()).map(|(from, _)| from.index());
        assert_eq!(senders.collect::<Vec<_>>(), [0, 1, 2, 0, 1, 2]);
    }
}
