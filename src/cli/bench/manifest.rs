//! The setup of a benchmark run (machine, brokers, load), recorded to explain differences between
//! results.

use std::collections::BTreeMap;
use std::fs;
use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};

use rustix::system::{sysinfo, uname};

use crate::cli::acknowledgement::{acknowledgement, value};
use crate::cli::units;
use crate::client::configs::{self, Resource, Setting};
use crate::client::load::{BrokerProcesses, Threads};
use crate::client::{Cluster, TopicInfo, host_of, log_directories, nodes};
use crate::load::report::Manifest;
use crate::load::{Pace, Rate, Spacing, Workload};

type Subject = BTreeMap<String, String>;

/// Describes this machine and the brokers. Details that cannot be determined are omitted.
pub(super) fn of_cluster(cluster: &Cluster) -> Manifest {
    let (cluster, mut manifest) = (&mut nodes::impatient(cluster), Manifest::new());
    manifest.insert("machine".to_owned(), machine());
    let directories = log_directories::describe(cluster, |_, _| ()).unwrap_or_default();
    let brokers = cluster.brokers().cloned().unwrap_or_default();
    let addresses: Vec<_> =
        brokers.values().filter_map(|address| address.to_socket_addrs().ok()?.next()).collect();
    let mut subject = Subject::new();
    subject.insert("brokers".to_owned(), brokers.len().to_string());
    if let Some(pid) = BrokerProcesses::find(&addresses).pids().next() {
        let exe = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        subject.insert("program".to_owned(), exe.display().to_string());
        subject.extend(commit(&exe).map(|commit| ("commit".to_owned(), commit)));
        if let Some(directory) = directories.first() {
            let mount = mount(&directory.path);
            subject.extend(mount.map(|mount| ("file system".to_owned(), mount)));
        }
    }
    manifest.insert("broker".to_owned(), subject);
    let mut nodes =
        Subject::from_iter(cluster.identity().ok().and_then(|it| Some(("id".to_owned(), it.0?))));
    for (node, address) in &brokers {
        let resource = Resource::Broker(*node);
        let settings = configs::describe(cluster, &resource).unwrap_or_default();
        manifest.entry("broker settings".to_owned()).or_insert_with(|| own(&settings, &resource));
        let software = nodes::software(cluster, *node, address).ok();
        let mut facts = Vec::from_iter(software.map(|it| {
            it.millstream_version
                .map_or("Kafka or compatible".to_owned(), |it| format!("Millstream {it}"))
        }));
        facts.push(host_of(address).to_owned());
        let sizes = ["cores", "memory.bytes", "broker.rack"].into_iter();
        facts.extend(sizes.filter_map(|name| Some(format!("{name}={}", value(&settings, name)?))));
        let disks =
            directories.iter().filter(|it| it.node == *node).filter_map(|it| it.total_bytes);
        facts
            .extend(disks.map(|bytes| format!("a disk of {}", units::bytes(bytes.unsigned_abs()))));
        nodes.insert(format!("node {node}"), facts.join(", "));
    }
    manifest.insert("cluster".to_owned(), nodes);
    manifest
}

/// Describes a load and its topics. Only the loads of a scenario have a `name`.
pub(super) fn add_load(
    manifest: &mut Manifest,
    cluster: &mut Cluster,
    name: Option<&str>,
    (topics, workload, threads): (&[String], &Workload, &Threads),
) {
    let infos = Vec::from_iter(topics.iter().filter_map(|name| cluster.topic(name, false).ok()));
    let titled = |title: &str| name.map_or(title.to_owned(), |name| format!("{title}: {name}"));
    manifest.insert(titled("load"), load(workload, threads, &infos));
    let Some(topic) = infos.first() else { return };
    let resource = Resource::Topic(topic.name.clone());
    let settings = configs::describe(cluster, &resource).unwrap_or_default();
    manifest.insert(titled("topic settings"), own(&settings, &resource));
    if workload.producers > 0 {
        let meaning = acknowledgement(workload.acks, topic.partitions[0].replicas.len(), &settings);
        let all = manifest.entry("acknowledgement".to_owned()).or_default();
        all.insert(name.unwrap_or("load").to_owned(), meaning);
    }
}

fn own(settings: &[Setting], resource: &Resource) -> Subject {
    let own = settings.iter().filter(|setting| setting.is_own(resource));
    own.map(|it| (it.name.clone(), it.value.clone().unwrap_or_default())).collect()
}

fn machine() -> Subject {
    let (system, memory) = (uname(), sysinfo());
    let processors = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let mut models = processors.lines().filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        (name.trim() == "model name").then(|| value.trim().to_owned())
    });
    let model = models.next().unwrap_or_else(|| system.machine().to_string_lossy().into_owned());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = memory.totalram.saturating_mul(u64::from(memory.mem_unit)) >> 20;
    [
        ("host", system.nodename().to_string_lossy().into_owned()),
        ("kernel", system.release().to_string_lossy().into_owned()),
        ("processor", model),
        ("cores", cores.to_string()),
        ("memory", format!("{memory} MiB")),
        ("millstream", env!("CARGO_PKG_VERSION").to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

fn load(workload: &Workload, threads: &Threads, topics: &[TopicInfo]) -> Subject {
    let records = &workload.records;
    let partitions: usize =
        topics.iter().map(|topic| workload.partitions.part.share_of(topic.partitions.len())).sum();
    let arrivals = match workload.pace {
        Pace::Unlimited => "as fast as possible",
        Pace::Rate(Rate { spacing: Spacing::Even, .. }) => "even",
        Pace::Rate(Rate { spacing: Spacing::Poisson, .. }) => "poisson",
    };
    let mut subject: Subject = [
        ("record bytes", records.sizes.to_string()),
        ("payload", records.payload.to_string()),
        ("keys", workload.keys.to_string()),
        ("compression", records.compression.codec().name().to_owned()),
        ("arrivals", arrivals.to_owned()),
        ("batch bytes", records.batch_bytes.to_string()),
        ("producers", workload.producers.to_string()),
        ("acks", workload.acks.to_string()),
        ("idempotence", workload.idempotent.to_string()),
        ("linger", format!("{} ms", workload.linger.as_secs_f64() * 1e3)),
        ("requests in flight", workload.in_flight_max.to_string()),
        ("groups", workload.groups.to_string()),
        ("consumers", workload.consumers.to_string()),
        ("fetch bytes", workload.fetch.partition_bytes_max.to_string()),
        ("topics", topics.len().to_string()),
        ("partitions", partitions.to_string()),
        ("threads", threads.count.to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    if let Some(shape) = workload.transactions {
        subject.insert("transaction records".to_owned(), shape.records.to_string());
        subject.insert("transaction version".to_owned(), (shape.protocol as u8).to_string());
    }
    if let Some(records) = workload.share_records {
        subject.insert("share records".to_owned(), records.to_string());
    }
    if !threads.cpus.is_empty() {
        let cpus: Vec<String> = threads.cpus.iter().map(usize::to_string).collect();
        subject.insert("cores of the threads".to_owned(), cpus.join(","));
    }
    subject
}

/// Returns the checked-out commit of the Git repository that contains `program`, if any.
fn commit(program: &Path) -> Option<String> {
    let git = program.ancestors().map(|directory| directory.join(".git")).find(|it| it.exists())?;
    // In a worktree, `.git` is a file that holds the path of the Git directory.
    let git = match fs::read_to_string(&git) {
        Ok(text) => PathBuf::from(text.strip_prefix("gitdir: ")?.trim()),
        Err(_) => git,
    };
    let head = fs::read_to_string(git.join("HEAD")).ok()?;
    let Some(reference) = head.trim().strip_prefix("ref: ") else {
        return Some(head.trim().to_owned());
    };
    let common = fs::read_to_string(git.join("commondir"));
    let common = common.map_or_else(|_| git.clone(), |path| git.join(path.trim()));
    let found = fs::read_to_string(common.join(reference)).ok();
    let packed = || {
        let packed = fs::read_to_string(common.join("packed-refs")).ok()?;
        packed.lines().find_map(|line| line.strip_suffix(reference).map(str::to_owned))
    };
    found.or_else(packed).map(|commit| commit.trim().to_owned())
}

/// Returns the type and device of the file system that holds `directory`.
fn mount(directory: &str) -> Option<String> {
    let mounts = fs::read_to_string("/proc/mounts").ok()?;
    let on = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let (device, at, kind) = (fields.next()?, fields.next()?, fields.next()?);
        Path::new(directory).starts_with(at).then(|| (at.len(), format!("{kind} on {device}")))
    });
    on.max_by_key(|(length, _)| *length).map(|(_, mount)| mount)
}
