//! Reads and writes the JSON file of `kafka-reassign-partitions.sh`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cli::{CliError, moves, text, units};
use crate::client::groups::NamedPartition;
use crate::client::reassignments::ReplicaMove;
use crate::client::{Cluster, TopicInfo};

const VERSION: u32 = 1;

/// The replicas that each partition is to have.
pub(super) type WantedReplicas = BTreeMap<NamedPartition, Vec<i32>>;

#[derive(Deserialize, Serialize)]
struct PlanFile {
    version: Option<u32>,
    partitions: Vec<PlanEntry>,
}

#[derive(Deserialize, Serialize)]
struct PlanEntry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default, skip_serializing)]
    log_dirs: Vec<String>,
}

pub(super) fn read(path: &Path) -> Result<WantedReplicas, CliError> {
    parse(&text::read_file(path)?).map_err(|problem| failure!("{}: {problem}", path.display()))
}

fn parse(text: &str) -> Result<WantedReplicas, String> {
    let file: PlanFile = serde_json::from_str(text).map_err(|error| {
        format!(
            "{error}. A plan looks like {}",
            r#"{"version":1,"partitions":[{"topic":"visits","partition":0,"replicas":[1,2]}]}"#
        )
    })?;
    if let Some(version) = file.version.filter(|version| *version != VERSION) {
        return Err(format!("the plan has version {version}, and only {VERSION} is known"));
    }
    let mut wanted = BTreeMap::new();
    for PlanEntry { topic, partition, replicas, log_dirs } in file.partitions {
        let name = format!("{}-{partition}", topic.escape_debug());
        if replicas.is_empty() {
            return Err(format!("{name} has no replicas"));
        } else if BTreeSet::from_iter(&replicas).len() < replicas.len() {
            return Err(format!(
                "{name} has the replicas {}: name each once",
                units::ids(&replicas)
            ));
        } else if log_dirs.iter().any(|path| path != "any") {
            return Err(format!(
                "{name} names log directories: write \"any\" for them, and use `millstream log-dirs \
                 move` afterwards"
            ));
        } else if wanted.insert((topic, partition), replicas).is_some() {
            return Err(format!("{name} is listed twice"));
        }
    }
    Ok(wanted)
}

pub(super) fn save_plan(path: &Path, moves: &[ReplicaMove]) -> Result<(), CliError> {
    fs::write(path, render(moves, |it| &it.to))
        .map_err(|error| CliError::io(path.display(), &error))
}

/// Never replaces an earlier file: a command that is run again no longer knows the old replicas.
pub(super) fn save_rollback(path: &Path, moves: &[ReplicaMove]) -> Result<(), CliError> {
    let text = render(moves, |it| &it.from);
    let earlier = if path.is_file() { fs::read(path).unwrap_or_default() } else { Vec::new() };
    if earlier.is_empty() {
        fs::write(path, text).map_err(|error| CliError::io(path.display(), &error))
    } else if moves.is_empty() || earlier == text.as_bytes() {
        Ok(())
    } else {
        let path = path.display();
        Err(failure!("{path} undoes other moves: remove it, or name another file"))
    }
}

fn render(moves: &[ReplicaMove], replicas: impl Fn(&ReplicaMove) -> &Vec<i32>) -> String {
    let entry = |it: &ReplicaMove| PlanEntry {
        topic: it.partition.0.clone(),
        partition: it.partition.1,
        replicas: replicas(it).clone(),
        log_dirs: Vec::new(),
    };
    let file = PlanFile { version: Some(VERSION), partitions: moves.iter().map(entry).collect() };
    let json = serde_json::to_string(&file).expect("numbers and texts");
    // One line for each partition, so that the file can be edited.
    json.replace(r#"{"topic":"#, "\n  {\"topic\":") + "\n"
}

/// Keeps the partitions that the plan names. Fails if one of them does not exist.
pub(super) fn select(
    wanted: &WantedReplicas,
    mut topics: Vec<TopicInfo>,
) -> Result<Vec<TopicInfo>, CliError> {
    for TopicInfo { name, partitions, .. } in &mut topics {
        partitions.retain(|info| wanted.contains_key(&(name.clone(), info.index)));
    }
    topics.retain(|topic| !topic.partitions.is_empty());
    let found = moves::by_name(topics.clone());
    match wanted.keys().find(|partition| !found.contains_key(partition)) {
        None => Ok(topics),
        Some((topic, index)) => {
            Err(failure!("the plan names {}-{index}, which does not exist", topic.escape_debug()))
        }
    }
}

/// Returns the moves that are left to do. Fails if a replica would be copied to a broker that is
/// down.
pub(super) fn moves(
    cluster: &mut Cluster,
    wanted: &WantedReplicas,
    topics: Vec<TopicInfo>,
) -> Result<Vec<ReplicaMove>, CliError> {
    let mut planned = Vec::new();
    for (partition, info) in moves::by_name(moves::settled(cluster, topics)?) {
        let to = wanted[&partition].clone();
        planned.push(ReplicaMove { partition, from: info.replicas, to });
    }
    planned.retain(|it| it.from != it.to);
    let running = cluster.brokers()?;
    for it in &planned {
        if let Some(node) = it.adding().find(|node| !running.contains_key(node)) {
            let ((topic, index), running) = (&it.partition, units::ids(running.keys()));
            bail!(
                "the plan copies {topic}-{index} to broker {node}, which is unknown or down: choose \
                 from {running}"
            );
        }
    }
    Ok(planned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_plans_are_read_and_faulty_ones_name_their_fault() {
        let of = |entries: &str| parse(&format!(r#"{{"version":1,"partitions":[{entries}]}}"#));
        let entry = r#"{"topic":"t","partition":0,"replicas":[2,1],"log_dirs":["any","any"]}"#;
        assert_eq!(of(entry).unwrap(), [(("t".to_owned(), 0), vec![2, 1])].into());
        for (parsed, fault) in [
            (of(&format!("{entry},{entry}")), "t-0 is listed twice"),
            (of(&entry.replace("2,1", "1,1")), "name each once"),
            (of(&entry.replace("2,1", "")), "has no replicas"),
            (of(&entry.replace("any", "/disk")), "log-dirs move"),
            (parse(r#"{"version":2,"partitions":[]}"#), "version 2"),
            (parse(r#"{"version":1,"topics":[{"topic":"t"}]}"#), "A plan looks like"),
        ] {
            assert!(parsed.unwrap_err().contains(fault), "{fault}");
        }
    }
}
