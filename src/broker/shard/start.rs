//! Starts and stops a shard. `recovery.rs` has the replay and the recovery themselves.

use std::sync::Arc;

use super::{Effect, Exit, Message, Shard, moves, tiering};
use crate::metadata::Image;
use crate::node::FoundDirectory;
use crate::store::Sources;
use crate::trace::Event;
use crate::types::{Lsn, Now, ShardId, Uuid};

impl Shard {
    /// Takes the first image, and recovers the partitions that this shard owns.
    pub(super) fn recover(
        &mut self,
        now: Now,
        image: Arc<Image>,
        sources: Sources,
        fences: &[(u64, Lsn)],
        directories: &[FoundDirectory],
    ) {
        let ids: Vec<Uuid> = image.topics().map(|topic| topic.id).collect();
        self.alter_settings(&image);
        self.view.topics.update(&image, &ids, &self.view.settings);
        self.take_quotas(&image);
        self.view.image = image;
        if let Some(problem) = tiering::obstacle_to_start(&self.view) {
            return self.effects.fail(problem);
        }
        // The journal lacks the ACLs that were created while this broker was down.
        self.request_state.authorizer.is_loading = true;
        let (view, store) = (&self.view, self.service.store_mut());
        if let Err(fault) = self.startup.recover(now, sources, fences, directories, view, store) {
            self.effects.fail(fault);
        }
    }

    /// Makes each replica a leader or follower, and starts accepting connections.
    pub(super) fn serve(&mut self, now: Now) {
        self.view.serving = true;
        self.service.store_mut().set_frugal(false);
        // In a cluster, the image now has this run's registration, and so all ACLs before it.
        self.request_state.authorizer.is_loading = false;
        let topics: Vec<Uuid> = self.view.image.topics().map(|topic| topic.id).collect();
        if self.view.cluster.is_member {
            self.roles().take_all(now, &topics);
            self.replica_host().begin_scrubbing(now);
        }
        self.with_tiering(now, |host| host.begin());
        self.with_mirroring(now, |host| host.metadata_changed(&topics));
        moves::resume(&self.view, self.service.store_mut());
        self.start_coordinators();
        self.effects.push(Effect::Listen);
        self.effects.log(Event::Serving);
    }

    /// Begins the shutdown. The other shards keep serving until the first shard sends
    /// [`Message::Stop`].
    pub(super) fn leave_cluster(&mut self, now: Now) {
        if self.node.as_ref().is_some_and(|node| node.has_membership()) {
            self.with_membership(now, |it, parts| it.leave(now, parts));
        } else if self.director.is_some() {
            self.stop_all();
        }
    }

    /// On the first shard: stops all shards as soon as no transfer is in progress.
    pub(super) fn stop_all(&mut self) {
        self.balancing.end_transfers();
        if !self.balancing.is_transferring() {
            self.effects.send_to_all(|| Message::Stop);
        }
    }

    /// Begins this shard's shutdown.
    pub(super) fn stop(&mut self, now: Now) {
        if self.view.stopping {
            return;
        }
        self.view.stopping = true;
        self.effects.log(Event::Stopping);
        self.effects.push(Effect::StopListening);
        if !self.view.serving {
            // Exit at once: nothing was acknowledged yet, so there is nothing to write to disk.
            return self.effects.push(Effect::Exit(Exit::Stopped));
        }
        // A stopping shard leads nothing, so this drops all share partitions.
        self.with_delivery(now, |host| host.metadata_changed(false));
        self.with_tiering(now, |host| host.stop());
        self.with_coordinators(now, |host| host.unload_all());
        if self.director.is_none() {
            return self.service.store_mut().stop(now);
        }
        self.with_journal(now, |journal, _| journal.close());
    }

    /// Handles the end of the store's shutdown: all its data is on disk.
    pub(super) fn store_stopped(&mut self, now: Now) {
        if self.view.shard == ShardId::FIRST {
            return self.with_boot(now, |boot, _| boot.shard_stopped());
        }
        self.effects.send(ShardId::FIRST, Message::Stopped);
        self.effects.push(Effect::Exit(Exit::Stopped));
    }
}
