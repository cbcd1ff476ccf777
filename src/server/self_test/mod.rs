//! A node's part of `millstream cluster self-test`. Each order is one measurement, which runs on
//! threads of its own and ends by itself, so a command that disappears leaves no state.

mod bucket;
mod disk;
mod documents;
mod network;
mod timing;

use std::path::{self, Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

pub(crate) use self::disk::measure_rates;
pub use self::documents::{
    NodeEquipment, SelfTestAnswer, SelfTestLimits, SelfTestOrder, SelfTestSubject, Speed,
    TestedDirectory,
};
pub use self::network::{PayloadSender, connect_by};
use crate::config::{BrokerSettings, BucketLocation};
use crate::metadata::Image;
use crate::observer::Observer;
use crate::shard::Input;
use crate::store::Reply;
use crate::workers::{Done, Doorbell};

/// Timeout for a core's reply.
const PATIENCE: Duration = Duration::from_secs(20);

/// Starts one order at a time. A hung disk therefore holds the threads of only one measurement.
#[derive(Default)]
pub(crate) struct SelfTester {
    /// The start of the last order. Its thread holds a second reference while it works.
    begun: Option<Arc<Instant>>,
}

impl SelfTester {
    /// Returns at once. The shard gets a [`SelfTestAnswer`] through `doorbell`.
    pub(crate) fn start(
        &mut self,
        observer: &Observer,
        order: &str,
        reply: Reply,
        doorbell: Doorbell,
    ) {
        let respond = move |answer: SelfTestAnswer| {
            let document = serde_json::to_string(&answer).ok().map(Arc::from);
            doorbell.ring(Done::ForShard(Input::Figures { reply, document }));
        };
        let refuse = |problem| respond(SelfTestAnswer::Problem(problem));
        let Ok(order) = serde_json::from_str(order) else {
            return refuse("the node does not know this measurement".to_owned());
        };
        if let Some(begun) = self.begun.as_ref().filter(|it| Arc::strong_count(it) > 1) {
            let seconds = begun.elapsed().as_secs();
            return refuse(format!("another measurement has run on the node for {seconds} s"));
        }
        let running = Arc::clone(self.begun.insert(Arc::new(Instant::now())));
        let (observer, done) = (observer.clone(), respond.clone());
        let work = move || {
            let answer = perform(&observer, order).unwrap_or_else(SelfTestAnswer::Problem);
            // The next order may follow the answer immediately.
            drop(running);
            done(answer);
        };
        if let Err(error) = thread::Builder::new().name("self-test".to_owned()).spawn(work) {
            refuse(format!("cannot start a thread: {error}"));
        }
    }
}

/// The first shard's state at the start of an order.
struct TestedNode {
    settings: Arc<BrokerSettings>,
    image: Arc<Image>,
    online_directories: Vec<PathBuf>,
}

impl TestedNode {
    fn read(observer: &Observer) -> Option<Self> {
        let all = observer.read(PATIENCE, |core| {
            let online = core.shard.store().directories().map(|it| &*it.directory.path);
            Self {
                settings: Arc::clone(core.shard.settings()),
                image: Arc::clone(core.shard.image()),
                online_directories: online.map(PathBuf::from).collect(),
            }
        });
        all?.into_iter().next()
    }

    fn directories(&self) -> Vec<TestedDirectory> {
        let tested = |path: &str, holds_partitions| {
            let path = path::absolute(path).unwrap_or_else(|_| path.into());
            TestedDirectory { path: path.display().to_string(), holds_partitions }
        };
        let settings = &self.settings;
        let mut all = Vec::from_iter(settings.log_directories.iter().map(|it| tested(it, true)));
        let metadata = settings.metadata_log_directory().filter(|_| settings.cluster.is_some());
        let is_new = |new: &TestedDirectory| {
            all.iter().all(|it| Path::new(&it.path) != Path::new(&new.path))
        };
        let metadata = metadata.map(|it| tested(it, false)).filter(is_new);
        all.extend(metadata);
        all
    }

    /// `None` also for a read-only copy, which must not write to its source's bucket.
    fn bucket(&self) -> Option<&BucketLocation> {
        let tiering = self.settings.tiering.as_ref()?;
        self.image.bucket_source().is_none().then_some(&tiering.location)
    }
}

fn perform(observer: &Observer, order: SelfTestOrder) -> Result<SelfTestAnswer, String> {
    let node = TestedNode::read(observer).ok_or("a core of the node does not respond")?;
    let SelfTestOrder::Measure { subject, limits } = order else {
        let (directories, has_bucket) = (node.directories(), node.bucket().is_some());
        return Ok(SelfTestAnswer::Equipment(NodeEquipment { directories, has_bucket }));
    };
    if !SelfTestLimits::MILLIS.contains(&limits.millis)
        || !SelfTestLimits::BYTES.contains(&limits.bytes)
    {
        return Err("the duration or the size is outside of the node's limits".to_owned());
    }
    let speed = match subject {
        SelfTestSubject::Disk(directory) => disk::measure(&node, &directory, limits),
        SelfTestSubject::Link(peer) => network::measure(&node, observer.security(), peer, limits),
        SelfTestSubject::Bucket => bucket::measure(&node, limits),
    };
    speed.map(SelfTestAnswer::Speed)
}
