//! Topic and group arguments, and shell completion of their names.

use core::time::Duration;
use std::collections::BTreeSet;
use std::ffi::OsStr;

use clap::Args;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use regex::Regex;

use super::{Bootstrap, CliError};
use crate::client::{Cluster, TopicInfo, groups, transactions};
use crate::config;

/// Timeout for broker requests made during shell completion.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);

/// One topic, by its place or by an option.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct TopicArg {
    /// The topic
    #[arg(value_name = "TOPIC", add = ArgValueCompleter::new(complete_topic))]
    name: Option<String>,
    /// The topic, as an option like in Kafka's tools and kcat
    #[arg(id = "topic", long = "topic", short = 't', value_name = "TOPIC",
        add = ArgValueCompleter::new(complete_topic))]
    option: Option<String>,
}

impl TopicArg {
    pub(super) fn name(&self) -> &str {
        self.name.as_ref().or(self.option.as_ref()).expect("clap requires one of them")
    }
}

/// Several topics, by their names or by patterns.
#[derive(Clone, Debug, Args)]
pub(super) struct TopicsArg {
    /// Topics; a pattern such as 'visits-*' or '^(visits|clicks)$' names all that match
    #[arg(value_name = "TOPIC", add = ArgValueCompleter::new(complete_topic))]
    names: Vec<String>,
    /// A topic or pattern, as an option like in Kafka's tools and kcat; may be given several times
    #[arg(id = "topic", long = "topic", short = 't', value_name = "TOPIC",
        add = ArgValueCompleter::new(complete_topic))]
    options: Vec<String>,
}

impl TopicsArg {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.names.iter().chain(&self.options)
    }

    /// Fails if no topic is named.
    pub(super) fn required(&self) -> Result<&Self, CliError> {
        let missing = || failure!("which topic? `millstream topics list` shows those that exist");
        self.names().next().map(|_| self).ok_or_else(missing)
    }

    /// Resolves names and patterns to topics, in command-line order and without duplicates. `find`
    /// looks up a literal name.
    ///
    /// # Errors
    ///
    /// Fails if a topic does not exist or a pattern matches no topic.
    pub(super) fn resolve(
        &self,
        cluster: &mut Cluster,
        mut find: impl FnMut(&mut Cluster, &str) -> Result<TopicInfo, CliError>,
    ) -> Result<Vec<TopicInfo>, CliError> {
        let (mut found, mut names) = (Vec::new(), BTreeSet::new());
        for name in self.names() {
            let topics = match pattern(name)? {
                None => vec![find(cluster, name)?],
                Some(pattern) => {
                    let mut topics = cluster.topics()?;
                    topics.retain(|topic| !topic.is_internal && pattern.is_match(&topic.name));
                    topics
                }
            };
            if topics.is_empty() {
                let words = "`millstream topics list` shows those that exist";
                bail!("no topic matches {name}; {words}");
            }
            found.extend(topics.into_iter().filter(|topic| names.insert(topic.name.clone())));
        }
        Ok(found)
    }
}

/// One group, by its place or by an option.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct GroupArg {
    /// The group
    #[arg(value_name = "GROUP", add = ArgValueCompleter::new(complete_group))]
    name: Option<String>,
    /// The group, as an option like in Kafka's tools
    #[arg(id = "group", long = "group", short = 'g', value_name = "GROUP",
        add = ArgValueCompleter::new(complete_group))]
    option: Option<String>,
}

impl GroupArg {
    pub(super) fn name(&self) -> &str {
        self.name.as_ref().or(self.option.as_ref()).expect("clap requires one of them")
    }
}

/// Several groups.
#[derive(Clone, Debug, Args)]
pub(super) struct GroupsArg {
    /// The groups
    #[arg(value_name = "GROUP", add = ArgValueCompleter::new(complete_group))]
    names: Vec<String>,
    /// A group, as an option like in Kafka's tools; may be given several times
    #[arg(id = "group", long = "group", short = 'g', value_name = "GROUP",
        add = ArgValueCompleter::new(complete_group))]
    options: Vec<String>,
}

impl GroupsArg {
    /// Returns the group names from the command line.
    ///
    /// # Errors
    ///
    /// Fails if no group is named.
    pub(super) fn names(&self) -> Result<Vec<String>, CliError> {
        let names: Vec<String> = self.names.iter().chain(&self.options).cloned().collect();
        if names.is_empty() {
            bail!("which group? `millstream groups list` shows those that exist");
        }
        Ok(names)
    }
}

/// Compiles `name` if it is a pattern: a regular expression that starts with `^`, or a glob with
/// `*` or `?`. Topic names cannot contain these characters.
fn pattern(name: &str) -> Result<Option<Regex>, CliError> {
    let expression = match name {
        _ if name.starts_with('^') => name.to_owned(),
        _ if name.contains(['*', '?']) => {
            let escaped = regex::escape(name).replace("\\*", ".*").replace("\\?", ".");
            format!("^{escaped}$")
        }
        _ => return Ok(None),
    };
    let failed = |_| failure!("{name} is not a regular expression");
    Regex::new(&expression).map(Some).map_err(failed)
}

/// Returns the existing group with the most similar name, if `name` could be a typo for it.
pub(super) fn nearest_group(cluster: &mut Cluster, name: &str) -> Option<String> {
    let groups = groups::list(cluster).ok()?;
    config::nearest(name, groups.iter().map(|group| group.id.as_str())).map(str::to_owned)
}

/// Creates a client for the connection options on the command line being completed.
fn cluster() -> Option<Cluster> {
    let mut cluster = Bootstrap::cluster_for_completion(std::env::args())?;
    cluster.set_timeout(COMPLETION_TIMEOUT);
    Some(cluster)
}

fn matching(current: &OsStr, names: impl Iterator<Item = String>) -> Vec<CompletionCandidate> {
    let current = current.to_string_lossy();
    names.filter(|name| name.starts_with(&*current)).map(CompletionCandidate::new).collect()
}

/// Completes topic names. Returns no candidates if no broker responds.
pub(super) fn complete_topic(current: &OsStr) -> Vec<CompletionCandidate> {
    let topics = cluster().and_then(|mut cluster| cluster.topics().ok()).unwrap_or_default();
    matching(current, topics.into_iter().map(|topic| topic.name))
}

/// Completes the names of topic settings, each followed by `=`.
pub(super) fn complete_topic_setting(current: &OsStr) -> Vec<CompletionCandidate> {
    matching(current, config::topic_settings().map(|setting| format!("{}=", setting.name)))
}

/// Completes group names. Returns no candidates if no broker responds.
pub(super) fn complete_group(current: &OsStr) -> Vec<CompletionCandidate> {
    let groups = cluster().and_then(|mut cluster| groups::list(&mut cluster).ok());
    matching(current, groups.unwrap_or_default().into_iter().map(|group| group.id))
}

/// Completes transactional ids. Returns no candidates if no broker responds.
pub(super) fn complete_transactional_id(current: &OsStr) -> Vec<CompletionCandidate> {
    let all = cluster().and_then(|mut cluster| transactions::list(&mut cluster, &[], &[]).ok());
    matching(current, all.unwrap_or_default().into_iter().map(|info| info.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_other_characters_is_a_pattern() {
        let matches = |name, topic| pattern(name).unwrap().map(|it| it.is_match(topic));
        assert_eq!(matches("visits.de", "visits.de"), None);
        assert_eq!(matches("visits.*", "visits.de"), Some(true));
        assert_eq!(matches("visits.*", "visits-de"), Some(false));
        assert_eq!(matches("v?s*", "visits"), Some(true));
        assert_eq!(matches("^vis", "visits"), Some(true));
        assert!(pattern("^(").is_err());
    }
}
