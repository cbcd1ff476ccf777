//! The options by which a command finds the bucket of tiered storage.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;

use super::serve::surroundings::Process;
use super::text::read_properties;
use super::{CliError, serve};
use crate::config::{
    BrokerSettings, Machine, Properties, Sources, TIERING_SYSTEM, TieringSettings, broker_setting,
};
use crate::types::NodeId;

#[derive(Debug, Args)]
pub(super) struct BucketAccess {
    /// A broker's file of settings, for those that name the bucket
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A setting that wins over the file; may be given several times
    #[arg(long, short, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// The settings that a command takes from the user. The others may describe a lost cluster.
pub(super) struct AccessSettings {
    /// As a file of settings. They may be secret.
    pub(super) text: String,
    pub(super) node: NodeId,
    pub(super) tiering: TieringSettings,
}

impl BucketAccess {
    pub(super) fn settings(&self) -> Result<AccessSettings, CliError> {
        const TAKEN: [&str; 5] =
            ["remote.log.", "config.providers", "node.id", "broker.id", "offsets.topic.num."];
        let mut pairs = BTreeMap::new();
        if let Some(path) = &self.config {
            let file = read_properties(path)?;
            pairs.extend(file.counting().map(|it| (it.name.to_string(), it.value.to_string())));
        }
        pairs.retain(|name, _| TAKEN.iter().any(|prefix| name.starts_with(prefix)));
        for pair in &self.set {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if broker_setting(name).is_none() && !name.starts_with("config.providers") {
                let name = crate::config::shown_argument(name);
                bail!("--set {name}: unknown setting");
            }
            pairs.insert(name.to_owned(), value.to_owned());
        }
        pairs.insert(TIERING_SYSTEM.to_owned(), "true".to_owned());
        let line = |(name, value): (&String, &String)| {
            format!("{name}={}\n", value.replace('\\', "\\\\").replace('\n', "\\n"))
        };
        let text: String = pairs.iter().map(line).collect();
        let file = Properties::parse_bytes("the settings", text.as_bytes())
            .map_err(|error| failure!("{error}"))?;
        let machine = Machine { memory_bytes: serve::memory_bytes(), cores: serve::cores() };
        let sources = Sources { file: Some(&file), overrides: &[], machine, strict: false };
        let resolved = BrokerSettings::resolve_in(&sources, &Process);
        let settings = resolved.map_err(|errors| CliError::Message(errors.to_string()))?.settings;
        let tiering = TieringSettings::clone(settings.tiering.as_ref().expect("it is turned on"));
        Ok(AccessSettings { text, node: settings.node_id, tiering })
    }
}
