//! The address, the login and the other settings that a command gives a mirror.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::checks::check_source;
use super::mirrored::{SettingChanges, set};
use super::plan::MirrorPlan;
use crate::cli::CliError;
use crate::cli::client_settings::MirrorFile;
use crate::client::{ClientError, Cluster, TopicInfo};
use crate::config::{
    MirrorSettings, StoredMirror, check_mirror_value, is_mirror_client_property, mirror_setting,
    mirror_settings, split_mirror_setting,
};
use crate::insight::mirrors::MirrorStatus;
use crate::registry::client::printable;

pub(super) const CLUSTER_ID: &str = "source.cluster.id";

#[derive(Debug)]
pub(super) struct MirrorSides {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
}

/// Omits the usual advice, which names the target's options.
pub(super) fn at_source(error: ClientError) -> CliError {
    at_side("source", error)
}

fn at_side(side: &str, error: ClientError) -> CliError {
    let cause = match error {
        ClientError::TimedOut { last, .. } => last.cause(),
        error => error.cause(),
    };
    let cause = cause.split_once(": add --").map_or(&*cause, |it| it.0);
    failure!("the {side}: {}", printable(cause))
}

/// Empty if the cluster has none.
pub(super) fn cluster_id(cluster: &mut Cluster) -> Result<String, ClientError> {
    Ok(cluster.through_failover(Cluster::identity)?.0.unwrap_or_default())
}

/// The settings from `--source` and `--source-config`, or from `--target` and `--target-config`.
pub(super) struct MirrorDraft {
    /// `source` or `target`.
    side: &'static str,
    file: MirrorFile,
}

impl MirrorDraft {
    pub(super) fn read(
        side: &'static str,
        addresses: Option<&str>,
        path: Option<&Path>,
        plan: &mut MirrorPlan,
    ) -> Result<Self, CliError> {
        let option = format!("--{side}-config");
        let file = path.map(|it| MirrorFile::read(&option, it)).transpose()?.unwrap_or_default();
        plan.note_all(&format!("ignored in {option}"), &file.ignored);
        let mut draft = Self { side, file };
        if let Some(addresses) = addresses.or(draft.addresses()).map(plain_addresses) {
            draft.set(StoredMirror::BOOTSTRAP, addresses);
        }
        Ok(draft)
    }

    pub(super) fn addresses(&self) -> Option<&str> {
        self.file.values.get(StoredMirror::BOOTSTRAP).map(String::as_str)
    }

    pub(super) fn has_login(&self) -> bool {
        self.file.has_protocol()
    }

    pub(super) fn set(&mut self, key: &str, value: impl ToString) {
        self.file.values.insert(key.to_owned(), value.to_string());
    }

    pub(super) fn set_default(&mut self, key: &str, value: impl ToString) {
        self.file.values.entry(key.to_owned()).or_insert_with(|| value.to_string());
    }

    /// Takes the missing settings from a mirror, except for its login, its state and its source's id.
    pub(super) fn complete_from(&mut self, status: &MirrorStatus) {
        let mirror = &status.settings;
        self.set_default(StoredMirror::BOOTSTRAP, &status.source);
        self.set_default("acls", mirror.copies_acls);
        self.set_default("bytes.per.second", mirror.bytes_per_second.unwrap_or(0));
        self.set_default("offsets.interval.ms", mirror.offsets_interval.as_millis());
        self.set_default("topics.interval.ms", mirror.topics_interval.as_millis());
        self.set_default("truncation.wait.ms", mirror.truncation_wait.as_millis());
        for (key, pattern) in
            [("topics", mirror.topics_pattern()), ("groups", mirror.groups_pattern())]
        {
            pattern.into_iter().for_each(|it| self.set_default(key, it));
        }
    }

    /// Validates the values.
    pub(super) fn settings(&self, name: &str) -> Result<Arc<MirrorSettings>, CliError> {
        let mut all = BTreeMap::new();
        for (key, value) in &self.file.values {
            check_mirror_value(key, value).map_err(CliError::Message)?;
            all.insert(mirror_setting(name, key), value.clone());
        }
        MirrorSettings::read_all(&all)
            .remove(name)
            .ok_or_else(|| failure!("add --{} HOST:PORT", self.side))
    }

    /// A new login replaces every client property.
    pub(super) fn changes(&self) -> SettingChanges {
        let keys = mirror_settings().filter_map(|it| Some(split_mirror_setting(it.name)?.1));
        let stale = keys.filter(|it| {
            self.has_login() && is_mirror_client_property(it) && !self.file.values.contains_key(*it)
        });
        let values = self.file.values.iter().map(|(key, value)| set(key, value));
        values.chain(stale.map(|it| (it.to_owned(), None))).collect()
    }

    /// Connects from this machine, with the timeout of `other`. Also returns the cluster's id.
    pub(super) fn connect(&self, other: &Cluster) -> Result<(Cluster, String), CliError> {
        let side = self.side;
        let mut cluster =
            Cluster::secured(self.addresses().unwrap_or_default(), self.file.connector()?)?;
        cluster.set_timeout(other.timeout());
        let id = cluster_id(&mut cluster).map_err(|error| {
            failure!(
                "{}; check --{side}, and give TLS settings and a login in --{side}-config FILE",
                at_side(side, error)
            )
        })?;
        Ok((cluster, id))
    }

    /// Returns the topics that the mirror takes, if `source` permits all that it needs.
    pub(super) fn check(
        &self,
        name: &str,
        source: &mut Cluster,
        plan: &mut MirrorPlan,
    ) -> Result<Vec<TopicInfo>, CliError> {
        check_source(source, &*self.settings(name)?, plan).map_err(|it| at_side(self.side, it))
    }
}

/// Kafka's clients accept `SASL_SSL://host:port`, and librdkafka a host without a port.
fn plain_addresses(list: &str) -> String {
    let plain = |address: &str| match address.split_once("://").map_or(address, |it| it.1) {
        host if !host.contains(':') || host.ends_with(']') => format!("{host}:9092"),
        address => address.to_owned(),
    };
    Vec::from_iter(list.split([',', ' ']).filter(|it| !it.is_empty()).map(plain)).join(",")
}

pub(super) fn refuse_own_cluster(target: &mut Cluster, source_id: &str) -> Result<(), CliError> {
    if cluster_id(target)? == source_id {
        bail!(
            "the source has this cluster's own id, {}: a cluster cannot mirror itself",
            printable(source_id)
        );
    }
    Ok(())
}

/// The start of a message, if `id` is not that of the mirror's source.
pub(super) fn other_cluster(mirror: &MirrorSettings, id: &str) -> Option<String> {
    let expected = &mirror.source.cluster_id;
    (id != expected).then(|| {
        format!(
            "the source is another cluster: its id is {id:?}, and mirror {} copies {expected:?}",
            mirror.name
        )
    })
}
