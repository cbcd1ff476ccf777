//! Log directories that fail while the broker runs.

use super::{Effect, Message, Shard};
use crate::io::DiskError;
use crate::log::LogDirectory;
use crate::metadata::Image;
use crate::node::with_replacement_step;
use crate::trace::Event;
use crate::types::{Now, ShardId, Uuid};

impl Shard {
    /// Handles a log directory failure on this shard. The first shard informs the others.
    pub(super) fn directory_failed(
        &mut self,
        now: Now,
        directory: &LogDirectory,
        error: DiskError,
    ) {
        let LogDirectory { id, path, .. } = directory;
        let partitions = self.parts.image.partitions_by_directory().get(id).copied().unwrap_or(0);
        let (directory, problem) =
            (path.to_string(), with_replacement_step(&error.to_string(), path));
        self.effects.push(Effect::Log(Event::DirectoryOffline { directory, partitions, problem }));
        self.uncoordinate_lost(now);
        self.send(ShardId::FIRST, Message::DirectoryFailed { id: *id });
    }

    /// Stops serving the partitions in directories that `image` marks as offline.
    pub(super) fn leave_directories(&mut self, now: Now, image: &Image) {
        let broker = image.brokers.get(&self.parts.identity.node);
        let directories = broker.iter().flat_map(|broker| &broker.log_directories);
        let offline: Vec<Uuid> = directories.filter(|it| !it.is_online).map(|it| it.id).collect();
        for id in offline {
            if self.parts.store.log_directory(id).is_some() {
                self.parts.store.set_offline(id, now);
                self.uncoordinate_lost(now);
            }
        }
    }
}
