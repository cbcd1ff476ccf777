//! `millstream cluster bundle`.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::examination::{AdminPorts, NodeFigures, gather};
use super::status;
use crate::cli::json::Json;
use crate::cli::output::print;
use crate::cli::{Bootstrap, CliError, timestamp, units};
use crate::client::configs::{self, Resource, Setting};
use crate::client::groups::{self, ListedGroup};
use crate::client::{Cluster, nodes};
use crate::insight::doctor::{self, Evidence};

/// The number of bytes that are taken from the end of a log file.
const LOG_BYTES_MAX: u64 = 16 << 20;

/// Pack the facts that a bug report needs into one file
///
/// The bundle has the cluster's status, the findings of `cluster doctor`, settings, partitions, sizes, groups
/// and metrics. It has no records, passwords or keys, but names hosts, topics, groups and clients.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster bundle
  millstream cluster bundle --output report.tar.gz --log node1.log --log node2.log")]
pub(super) struct BundleArgs {
    /// The file to create [default: millstream-bundle-TIME.tar.gz]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Add the last 16 MiB of this log file, unchanged; may be given several times
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    #[command(flatten)]
    ports: AdminPorts,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// The content of each file, by its path in the archive.
#[derive(Default)]
struct BundleFiles(BTreeMap<String, Vec<u8>>);

pub(super) fn run(args: &BundleArgs) -> Result<(), CliError> {
    let mut files = BundleFiles::default();
    for (at, path) in (1..).zip(&args.log) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let end = read_end(path).map_err(|error| CliError::io(path.display(), &error))?;
        files.0.insert(format!("logs/{at}-{name}"), end);
    }
    let (evidence, figures) = gather(&args.bootstrap, &args.ports, true)?;
    let mut missing = evidence.unchecked.clone();
    files.add_evidence(&evidence, &figures, &mut missing);
    let cluster = &mut nodes::impatient(&args.bootstrap.cluster()?);
    files.add_topics(cluster, &evidence, &mut missing);
    match groups::list(cluster) {
        Ok(groups) => files.add_json("groups.json", &Json::list(groups.iter().map(group_json))),
        Err(error) => missing.push(format!("groups: {}", error.cause())),
    }
    let (time, version) = (timestamp::format(timestamp::now()), env!("CARGO_PKG_VERSION"));
    let missing: String = missing.iter().map(|gap| format!("missing: {gap}\n")).collect();
    files.add_text("about.txt", format!("made at {time} by millstream {version}\n{missing}"));
    let name = format!("millstream-bundle-{}", time[..19].replace([':', '-'], ""));
    let path = args.output.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let size = files.write(&path, &name).map_err(|error| CliError::io(path.display(), &error))?;
    eprint!("{missing}");
    let count = units::count(files.0.len() as u64, "file");
    print(format!("wrote {} with {count}, {}\n", path.display(), units::bytes(size)))
}

fn read_end(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    // A pipe has no length, and cannot seek.
    if let Some(start) = file.metadata()?.len().checked_sub(LOG_BYTES_MAX) {
        file.seek(SeekFrom::Start(start))?;
    }
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Brokers withhold the values of passwords and of unknown settings.
fn settings_json<'a>(settings: impl Iterator<Item = &'a Setting>) -> Json {
    let field = |it: &Setting| {
        let value = it.value.as_deref().filter(|_| !it.is_sensitive).map_or(Json::Null, Json::text);
        (
            it.name.clone(),
            Json::object([("value", value), ("source", Json::text(it.source_name()))]),
        )
    };
    Json::Object(settings.map(field).collect())
}

fn group_json(group: &ListedGroup) -> Json {
    Json::object([
        ("group", Json::text(&group.id)),
        ("type", Json::text(&group.kind)),
        ("protocol_type", Json::text(&group.protocol_type)),
        ("state", Json::text(&group.state)),
    ])
}

impl BundleFiles {
    fn add_text(&mut self, name: &str, text: String) {
        self.0.insert(name.to_owned(), text.into_bytes());
    }

    fn add_json(&mut self, name: &str, json: &Json) {
        let mut bytes = Vec::new();
        json.write(&mut bytes);
        bytes.push(b'\n');
        self.0.insert(name.to_owned(), bytes);
    }

    fn add_evidence(
        &mut self,
        evidence: &Evidence,
        figures: &[NodeFigures],
        missing: &mut Vec<String>,
    ) {
        self.add_json("status.json", &status::as_json(&evidence.overview));
        self.add_text("doctor.txt", doctor::text(evidence));
        for (node, settings) in &evidence.settings {
            let settings =
                settings_json(settings.iter().filter(|it| it.source_name() != "default"));
            self.add_json(&format!("node{node}/settings.json"), &settings);
        }
        for of_node in evidence.directories.chunk_by(|one, other| one.node == other.node) {
            let directories = of_node.iter().map(|it| {
                let sizes = it.replicas.iter();
                let sizes = sizes
                    .map(|it| (format!("{}-{}", it.topic, it.partition), it.size_bytes.into()));
                Json::object([
                    ("path", Json::text(&it.path)),
                    ("total_bytes", it.total_bytes.into()),
                    ("usable_bytes", it.usable_bytes.into()),
                    ("replica_bytes", Json::Object(sizes.collect())),
                ])
            });
            self.add_json(
                &format!("node{}/log-dirs.json", of_node[0].node),
                &Json::list(directories),
            );
        }
        for NodeFigures { node, port, status } in figures {
            let status = serde_json::to_string(status).expect("numbers and texts");
            self.add_text(&format!("node{node}/status.json"), status);
            match port.page("/metrics") {
                Ok(metrics) => self.add_text(&format!("node{node}/metrics.txt"), metrics),
                Err(error) => missing.push(format!("the metrics of node {node}: {error}")),
            }
        }
    }

    fn add_topics(
        &mut self,
        cluster: &mut Cluster,
        evidence: &Evidence,
        missing: &mut Vec<String>,
    ) {
        let mut topics: BTreeMap<&String, Vec<Json>> = BTreeMap::new();
        for ((topic, index), info) in &evidence.overview.partitions {
            topics.entry(topic).or_default().push(Json::object([
                ("partition", (*index).into()),
                ("leader", info.leader.into()),
                ("leader_epoch", info.leader_epoch.into()),
                ("replicas", Json::ids(&info.replicas)),
                ("in_sync_replicas", Json::ids(&info.in_sync_replicas)),
            ]));
        }
        let mut failure = None;
        let topics = topics.into_iter().map(|(name, partitions)| {
            let resource = Resource::Topic(name.clone());
            // After one failure, the other topics would only add their timeouts.
            let described = failure.is_none().then(|| configs::describe(cluster, &resource));
            let settings = described.and_then(|it| it.map_err(|error| failure = Some(error)).ok());
            let own =
                |all: Vec<Setting>| settings_json(all.iter().filter(|it| it.is_own(&resource)));
            let fields =
                [("settings", settings.map(own).into()), ("partitions", Json::List(partitions))];
            (name.clone(), Json::object(fields))
        });
        self.add_json("topics.json", &Json::Object(topics.collect()));
        missing.extend(failure.map(|error| format!("the settings of topics: {}", error.cause())));
    }

    /// Creates the archive, readable by its owner only, and returns its size.
    fn write(&self, path: &Path, folder: &str) -> io::Result<u64> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, bytes) in &self.0 {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(timestamp::now().get().unsigned_abs() / 1000);
            archive.append_data(&mut header, format!("{folder}/{name}"), &bytes[..])?;
        }
        let bytes = archive.into_inner()?.finish()?;
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?
            .write_all(&bytes)?;
        Ok(bytes.len() as u64)
    }
}
