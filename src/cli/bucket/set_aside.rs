//! `millstream bucket set-aside`.

use core::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;

use super::{folder, read_manifest};
use crate::cli::bucket_access::BucketAccess;
use crate::cli::json::Json;
use crate::cli::output::print_rows;
use crate::cli::{CliError, timestamp};
use crate::tier::{
    BucketDone, ChunkedObject, FolderSurvey, GivenUpRecords, ObjectStore, PartitionKeys,
    RemoteSegment, SegmentMeta,
};
use crate::types::{ColdSort as _, Uuid};

/// List the uploaded segments that are not served, and bring them back
///
/// A segment that begins in a hole of its log can be served again. The offsets of any other segment belong to
/// other records now: download it, and produce its records again.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bucket set-aside --config server.properties
  millstream bucket set-aside --config server.properties --bring-back
  millstream bucket set-aside --config server.properties --download ./segments")]
pub(super) struct SetAsideArgs {
    /// Only this partition's folder: CLUSTER_ID/TOPIC_ID/PARTITION
    #[arg(long, value_parser = folder, allow_hyphen_values = true)]
    folder: Option<PartitionKeys>,
    #[command(flatten)]
    access: BucketAccess,
    /// Serve the segments again that begin in a hole
    #[arg(long)]
    bring_back: bool,
    /// Copy the segments to this directory, in the format of Kafka's log files
    #[arg(long, value_name = "DIR")]
    download: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &SetAsideArgs) -> Result<(), CliError> {
    let store = millstream_bucket::open_store(&args.access.settings()?.tiering.location);
    let (store, mut rows) = (store.map_err(CliError::Message)?, Vec::new());
    let folders = args.folder.clone().map_or_else(|| all_folders(&*store), |it| Ok(vec![it]));
    for keys in folders.map_err(CliError::Message)? {
        rows.extend(visit(&*store, &keys, args).map_err(CliError::Message)?);
    }
    print_rows(rows, args.json, "no segment is set aside")
}

fn list(store: &dyn ObjectStore, folder: &str) -> Result<Vec<String>, String> {
    let mut names =
        store.list(folder).map_err(|error| format!("cannot list the bucket: {error}"))?;
    names.sort_unstable();
    Ok(names)
}

fn all_folders(store: &dyn ObjectStore) -> Result<Vec<PartitionKeys>, String> {
    let is_id = |name: &String| name.strip_suffix('/').is_some_and(|it| it.parse::<Uuid>().is_ok());
    let mut all = Vec::new();
    for cluster in list(store, "")?.into_iter().filter(is_id) {
        for topic in list(store, &cluster)?.into_iter().filter(is_id) {
            let folder = format!("{cluster}{topic}");
            let names = list(store, &folder)?;
            all.extend(
                names.iter().filter_map(|it| PartitionKeys::parse(&format!("{folder}{it}"))),
            );
        }
    }
    match all.is_empty() {
        true => Err("the bucket has no tiered partition: check remote.log.storage.url".to_owned()),
        false => Ok(all),
    }
}

/// Returns a row for each of a partition's segments that is set aside, or unnamed and in a hole.
fn visit(
    store: &dyn ObjectStore,
    keys: &PartitionKeys,
    args: &SetAsideArgs,
) -> Result<Vec<Json>, String> {
    let (folder, missing) = (keys.folder(), format!("the object {} is missing", keys.manifest()));
    let (current, version) = read_manifest(store, keys)?.ok_or(missing)?;
    let now = crate::cli::timestamp::now();
    let listing = list(store, &folder)?;
    let survey = FolderSurvey::run(store, keys, &listing, &current, now);
    let mut segments = survey.map_err(|error| format!("cannot read {folder}: {error}"))?.complete;
    segments.extend_from_slice(&current.set_aside);
    segments.cold_sort_by_key(|it| (it.name.base_offset, Reverse((it.name, it.end_offset))));
    segments.dedup_by_key(|it| it.name);
    let (mut next, mut rows, mut brought_back) = (current.clone(), Vec::new(), Vec::new());
    for segment in &segments {
        let state = match next.bring_back(segment) {
            true if args.bring_back => {
                brought_back.push(segment);
                "brought back"
            }
            true => "in a hole",
            false if current.set_aside.contains(segment) => "offsets reused",
            false => continue,
        };
        if let Some(directory) = &args.download {
            download(store, keys, segment, directory)?;
        }
        let newest = Some(segment.largest_timestamp).filter(|it| it.get() >= 0);
        rows.push(Json::object([
            ("folder", Json::text(&folder)),
            ("segment", Json::text(segment.name)),
            ("start_offset", segment.name.base_offset.get().into()),
            ("end_offset", segment.end_offset.get().into()),
            ("size", Json::size(segment.bytes.cast_signed())),
            ("newest_record", newest.map_or(Json::Null, |it| Json::text(timestamp::format(it)))),
            ("state", Json::text(state)),
        ]));
    }
    // This comes first, because a leader cuts a manifest that serves records which are given up.
    for segment in brought_back {
        GivenUpRecords::revoke(store, keys, &listing, segment, &next)
            .map_err(|error| format!("cannot change {folder}: {error}"))?;
    }
    if args.bring_back && next != current {
        next.replace(store, keys, Some(version))?;
    }
    Ok(rows)
}

/// Writes `FOLDER/SEGMENT/BASE.log`: Kafka's tools take the base offset from the file's name.
fn download(
    store: &dyn ObjectStore,
    keys: &PartitionKeys,
    segment: &RemoteSegment,
    directory: &Path,
) -> Result<(), String> {
    let [key, meta_key] = keys.segment(segment.name);
    let meta = store.get(&meta_key).map(BucketDone::Object);
    let meta = SegmentMeta::of_result(meta, &meta_key, segment)?;
    let (bytes, chunk_bytes) = (meta.bytes, meta.chunk_bytes.into());
    let object = ChunkedObject { key, bytes, chunk_bytes, crcs: meta.chunk_crcs };
    let directory = directory.join(keys.folder()).join(segment.name.to_string());
    let path = directory.join(format!("{:020}.log", segment.name.base_offset.get()));
    let partial = path.with_extension("partial");
    let failed = |error: io::Error| format!("cannot write {}: {error}", path.display());
    let mut file =
        fs::create_dir_all(directory).and_then(|()| File::create(&partial)).map_err(failed)?;
    for index in 0..object.crcs.len() {
        let mut chunk = Ok(Vec::new());
        object.download(store, index..index + 1, &mut |_, result| chunk = result);
        file.write_all(&chunk.map_err(|error| error.to_string())?).map_err(failed)?;
    }
    file.sync_all().and_then(|()| fs::rename(&partial, &path)).map_err(failed)
}
