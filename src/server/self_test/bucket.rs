//! Measures the bucket with numbered objects in a folder that only this node's self-test uses.

use std::path::Path;
use std::time::{Duration, Instant};

use super::timing::{STREAMS, latency, noise, per_second, saturate};
use super::{SelfTestLimits, Speed, TestedNode, disk};
use crate::config::BucketLocation;
use crate::tier::{ClusterKeys, ObjectStore};

/// Less than a part of a multipart upload, whose remains no listing would show.
const OBJECT_BYTES_MAX: u64 = 4 << 20;
const SMALL_READ_BYTES: u64 = 4096;

pub(super) fn measure(node: &TestedNode, limits: SelfTestLimits) -> Result<Speed, String> {
    let location = node.bucket().ok_or("the node has no bucket that it may write to")?;
    let store = millstream_bucket::open_store(location)?;
    let cluster = ClusterKeys(node.image.cluster_id.digest()).folder();
    let folder = format!("{cluster}self-test-{}/", node.settings.node_id.get());
    // A node that was killed during a measurement has left objects.
    clear(&*store, &folder)?;
    let bytes = match location {
        BucketLocation::Directory(path) => disk::room(node, Path::new(path), limits.bytes)?,
        BucketLocation::Cloud(_) => limits.bytes,
    };
    let speed = exercise(&*store, &folder, bytes, limits.duration());
    clear(&*store, &folder).and(speed)
}

fn clear(store: &dyn ObjectStore, folder: &str) -> Result<(), String> {
    let names = store.list(folder).map_err(|error| format!("cannot list {folder}: {error}"))?;
    let own = names.iter().filter(|name| name.parse::<u64>().is_ok());
    let keys = Vec::from_iter(own.map(|name| format!("{folder}{name}")));
    store.delete(&keys).map_err(|error| format!("cannot delete the objects in {folder}: {error}"))
}

fn exercise(
    store: &(dyn ObjectStore + Sync),
    folder: &str,
    bytes: u64,
    duration: Duration,
) -> Result<Speed, String> {
    let object_bytes = bytes.min(OBJECT_BYTES_MAX);
    let (content, streams) = (noise(object_bytes as usize), &mut [(); STREAMS]);
    let upload = |key: &str| {
        // In a directory, another node's deletion may just have removed the empty parent folder.
        let mut writer = store.create(key).or_else(|_| store.create(key))?;
        writer.write(&content)?;
        writer.finish()
    };
    let begun = Instant::now();
    let objects = saturate(streams, duration / 2, bytes / object_bytes, |(), number| {
        upload(&format!("{folder}{number}")).map_err(|error| format!("cannot upload: {error}"))
    })?;
    let write_bytes_per_second = per_second(objects * object_bytes, begun);

    let download = |number: u64, len: u64| {
        let key = format!("{folder}{}", number % objects);
        let mut expected = Some(&content[..len as usize]);
        let mut compare =
            |piece: Vec<u8>| expected = expected.and_then(|it| it.strip_prefix(&*piece));
        let read = store.stream(&key, 0..len, &mut compare);
        read.map_err(|error| format!("cannot download: {error}"))?;
        match expected {
            Some([]) => Ok(()),
            _ => Err(format!("the store has lost or changed the object {key}")),
        }
    };
    let speed = latency(duration / 4, |number| download(number, SMALL_READ_BYTES))?;
    let begun = Instant::now();
    let reads = saturate(streams, duration / 4, objects, |(), it| download(it, object_bytes))?;
    let read_bytes_per_second = Some(per_second(reads * object_bytes, begun));
    Ok(Speed { write_bytes_per_second, read_bytes_per_second, ..speed })
}
