//! The stored broker settings that Millstream accepts, but that Kafka rejects at its start.
//!
//! Kafka applies the settings for all brokers and those of the node as two reconfigurations, in no
//! fixed order (`DynamicBrokerConfig`). One objection drops a whole reconfiguration, with any
//! retention that it sets.

use super::{NodeLayers, SettingValues, StoredLayer, of_listener};
use crate::config::broker_setting;
use crate::{Obstacle, ObstacleKind};

/// Thread pools that one reconfiguration can at most halve or double.
const POOLS: [&str; 10] = [
    "background.threads",
    "log.cleaner.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.reader.threads",
];
/// A change of these makes Kafka compare each listener's own settings with the previous ones.
const OF_SOCKETS: [&str; 3] =
    ["max.connections", "max.connection.creation.rate", "num.network.threads"];
/// Parts of the names of a listener's settings that may differ in that comparison.
const OF_STORES: [&str; 3] = ["ssl.keystore.", "ssl.key.password", "ssl.truststore."];
const CLEANER_BUFFER: &str = "log.cleaner.dedupe.buffer.size";
const CLEANER_BYTES_PER_THREAD_MIN: i64 = 1 << 20;
const JMX_REPORTER: &str = "org.apache.kafka.common.metrics.JmxReporter";

/// Layers of settings, in ascending precedence.
#[derive(Clone, Copy)]
struct Stacked<'a>(&'a [&'a SettingValues]);

impl<'a> Stacked<'a> {
    fn text(self, name: &str) -> Option<&'a str> {
        let given = |name: &str| self.0.iter().rev().find_map(|it| Some(it.get(name)?.trim()));
        given(name).or_else(|| given(of_listener(name)?)).or_else(|| broker_setting(name)?.default)
    }

    fn number(self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }

    fn list(self, name: &str) -> Vec<&'a str> {
        let items = self.text(name).unwrap_or_default().split(',');
        items.map(str::trim).filter(|it| !it.is_empty()).collect()
    }

    fn retention_millis(self) -> Option<i64> {
        let units = [("ms", 1), ("minutes", 60_000), ("hours", 3_600_000)];
        units.into_iter().find_map(|(unit, factor)| {
            Some(self.number(&format!("log.retention.{unit}"))?.saturating_mul(factor))
        })
    }
}

impl NodeLayers {
    /// The settings for which Kafka would drop other stored settings too.
    pub fn obstacles_for_kafka(&self) -> Vec<Obstacle> {
        let Self { fixed, for_all, for_this, .. } = self;
        let steps: [(&[&SettingValues], &[&SettingValues]); 4] = [
            (&[fixed], &[fixed, for_all]),
            (&[fixed], &[fixed, for_this]),
            (&[fixed, for_all], &[fixed, for_all, for_this]),
            (&[fixed, for_this], &[fixed, for_all, for_this]),
        ];
        let is_controller = Stacked(&[fixed]).list("process.roles") == ["controller"];
        let mut obstacles: Vec<Obstacle> = Vec::new();
        for ((before, after), applied) in
            steps.into_iter().zip([for_all, for_this, for_this, for_all])
        {
            let mut found = rejections(Stacked(before), Stacked(after), applied);
            found.retain(|(name, _)| !is_controller || concerns_controllers(name));
            for (name, reason) in found {
                let values = after.iter().rfind(|it| it.contains_key(name));
                let is_source = |it: &StoredLayer<'_>| values == Some(&it.values);
                let obstacle =
                    self.obstacle(self.stored().into_iter().rfind(is_source), name, &reason);
                if obstacles.iter().all(|other| other.cure != obstacle.cure) {
                    obstacles.push(obstacle);
                }
            }
        }
        obstacles
    }

    /// The obstacle if a stored setting cannot be judged without the file that Kafka will use.
    pub fn need_of_file(&self) -> Option<Obstacle> {
        let mut names = self.for_all.keys().chain(self.for_this.keys()).map(String::as_str);
        let name = names.find(|&name| POOLS.contains(&of_listener(name).unwrap_or(name)))?;
        Some(Obstacle::new(
            ObstacleKind::Setting,
            format!("{name} is stored, and Kafka accepts only half to twice the value of its file"),
            "add --config FILE, with the file that Kafka will use",
        ))
    }

    /// Without a `layer`, the setting is in the file.
    fn obstacle(&self, layer: Option<StoredLayer<'_>>, name: &str, reason: &str) -> Obstacle {
        let node = self.node;
        let cure = match &layer {
            None => format!("remove {name} from the file of node {node}"),
            // Without such a value, a listener could admit more clients.
            Some(_) if name.contains("ssl.") || name.contains("sasl.") => {
                format!("put the stored value of {name} into the file of node {node}")
            }
            Some(layer) => format!("while the cluster runs, run {}", layer.deletion(name)),
        };
        let owner = layer.map_or("its file".to_owned(), |layer| layer.owner);
        let problem = format!(
            "Kafka on node {node} would reject {name} of {owner} ({reason}), and drop other stored \
             settings with it, also those of retention"
        );
        Obstacle::new(ObstacleKind::Setting, problem, cure)
    }
}

fn concerns_controllers(name: &str) -> bool {
    let plain = of_listener(name).unwrap_or(name);
    OF_SOCKETS.contains(&plain) || ["num.io.threads", "metric.reporters"].contains(&plain)
}

/// The settings for which Kafka rejects the layer `applied`, each with the reason.
fn rejections<'a>(
    before: Stacked<'_>,
    after: Stacked<'_>,
    applied: &'a SettingValues,
) -> Vec<(&'a str, String)> {
    let changed = applied.keys().filter(|name| before.text(name) != after.text(name));
    let rejected = changed.filter_map(|name| Some((&**name, rejection(name, before, after)?)));
    let mut found: Vec<_> = rejected.collect();
    // The local limit is blamed, because it has no effect without tiered topics.
    for (name, lag_name, total) in [
        ("log.local.retention.ms", "log.remote.copy.lag.ms", after.retention_millis()),
        (
            "log.local.retention.bytes",
            "log.remote.copy.lag.bytes",
            after.number("log.retention.bytes"),
        ),
    ] {
        if let (Some(local), Some(total @ 0..)) = (after.number(name), total)
            && (local == -1 || local > total)
            && !applied.is_empty()
        {
            found.push((name, format!("it exceeds the total retention of {total}")));
        }
        if let Some(local @ 0..) = after.number(name).filter(|local| *local != -2).or(total)
            && after.number(lag_name) > Some(local)
            && !applied.is_empty()
        {
            found.push((lag_name, format!("it exceeds the local retention of {local}")));
        }
    }
    found
}

/// The reason why Kafka rejects the change of one setting.
fn rejection(name: &str, before: Stacked<'_>, after: Stacked<'_>) -> Option<String> {
    let plain = of_listener(name).unwrap_or(name);
    if let Some((old, new)) = before.number(name).zip(after.number(name)) {
        let (min, max) = ((old / 2).max(1), old.saturating_mul(2));
        if POOLS.contains(&plain) && !(min..=max).contains(&new) {
            return Some(format!("{new} is outside of {min} to {max}: half to twice of {old}"));
        }
    }
    // The release of Kafka that will start is unknown.
    if name == "num.recovery.threads.per.data.dir"
        && before.0.iter().all(|layer| !layer.contains_key(name))
        && after.number(name)? > 2
    {
        return Some("before Kafka 4.0 it may be at most 2, unless the file sets it".to_owned());
    }
    let is_among = |known: &[&str], other: &str| {
        after.list(name).iter().all(|item| known.contains(item) || *item == other)
    };
    let (is_rejected, reason) = match plain {
        _ if OF_SOCKETS.contains(&plain) => (after.number(name)? < 1, "it must be at least 1"),
        CLEANER_BUFFER | "log.cleaner.threads" => {
            let share = after.number(CLEANER_BUFFER)? / after.number("log.cleaner.threads")?.max(1);
            (share < CLEANER_BYTES_PER_THREAD_MIN, "each cleaner thread needs a buffer of 1 MiB")
        }
        "metric.reporters" => (
            !is_among(&before.list(name), JMX_REPORTER),
            "it may lack a class that its file does not name",
        ),
        "cordoned.log.dirs" => (
            !is_among(&[after.list("log.dirs"), after.list("log.dir")].concat(), "*"),
            "each path must be spelled as in log.dirs",
        ),
        _ => (
            plain != name
                && !OF_STORES.iter().any(|part| plain.starts_with(part))
                && OF_SOCKETS.iter().any(|it| before.text(it) != after.text(it)),
            "of a listener's settings, only the stores and limits can change",
        ),
    };
    is_rejected.then(|| reason.to_owned())
}
