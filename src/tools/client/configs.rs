//! Reads and changes the settings of topics, brokers, groups and client metrics.

use std::collections::BTreeMap;

use super::admin::{outcome, persist};
use super::{Answer, ClientError, Cluster, TopicInfo};
use crate::config::NO_EFFECT;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use crate::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::{ColdSort as _, CollectTree as _};

/// The IncrementalAlterConfigs operation that sets a value.
const SET: i8 = 0;
/// The IncrementalAlterConfigs operation that removes a value, restoring the inherited one.
const DELETE: i8 = 1;
/// Limit on one request. The settings of a topic take about 20 KB with their documentation.
const DESCRIBED_TOPICS_MAX: usize = 100;

/// A resource that has settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Resource {
    Topic(String),
    /// One broker.
    Broker(i32),
    /// The cluster-wide defaults for brokers.
    Brokers,
    Group(String),
    /// A client metrics subscription.
    ClientMetrics(String),
}

impl Resource {
    pub(super) fn kind(&self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Broker(_) | Self::Brokers => 4,
            Self::ClientMetrics(_) => 16,
            Self::Group(_) => 32,
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Topic(name) | Self::Group(name) | Self::ClientMetrics(name) => name.clone(),
            Self::Broker(node) => node.to_string(),
            Self::Brokers => String::new(),
        }
    }
}

impl core::fmt::Display for Resource {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Broker(node) => write!(f, "broker {node}"),
            Self::Brokers => f.write_str("all brokers"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::ClientMetrics(name) => write!(f, "client metrics {name}"),
        }
    }
}

/// A setting as reported by DescribeConfigs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    pub name: String,
    /// The value, or `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// Origin of the value, as Kafka's `ConfigSource` number.
    pub source: i8,
    /// True if changing the setting requires a restart.
    pub read_only: bool,
    /// True if brokers never reveal the value.
    pub is_sensitive: bool,
    /// The reason why the broker accepts but ignores the setting. Only Millstream brokers report
    /// one.
    pub no_effect: Option<String>,
}

/// The `config_source` of a value that is set on a topic.
const TOPIC_SOURCE: i8 = 1;

impl Setting {
    /// Returns true if the value was set on this resource rather than inherited or defaulted.
    pub fn is_own(&self, resource: &Resource) -> bool {
        match resource {
            Resource::Topic(_) => self.source == TOPIC_SOURCE,
            // For one broker, cluster-wide values and values from its configuration file count too.
            Resource::Broker(_) => matches!(self.source, 2..=4),
            Resource::Brokers => self.source == 3,
            Resource::ClientMetrics(_) => self.source == 7,
            Resource::Group(_) => self.source == 8,
        }
    }

    /// Returns a readable name for the value's origin.
    pub fn source_name(&self) -> &'static str {
        match self.source {
            1 => "topic",
            2 => "broker",
            3 => "all brokers",
            4 => "file",
            5 => "default",
            7 => "client metrics",
            8 => "group",
            _ => "unknown",
        }
    }
}

/// Returns all settings of a resource, sorted by name.
///
/// # Errors
///
/// Fails if the resource does not exist or no broker responds.
pub fn describe(cluster: &mut Cluster, resource: &Resource) -> Result<Vec<Setting>, ClientError> {
    let mut all = describe_alike(cluster, core::slice::from_ref(resource))?;
    Ok(all.pop_first().unwrap_or_default().1)
}

/// Like [`describe`], for many topics.
///
/// # Errors
///
/// Fails if a topic does not exist or no broker responds.
pub fn describe_topics(
    cluster: &mut Cluster,
    names: &[&str],
) -> Result<BTreeMap<String, Vec<Setting>>, ClientError> {
    let mut all = BTreeMap::new();
    for some in names.chunks(DESCRIBED_TOPICS_MAX) {
        let resources = Vec::from_iter(some.iter().map(|it| Resource::Topic((*it).to_owned())));
        all.extend(describe_alike(cluster, &resources)?);
    }
    Ok(all)
}

/// Describes one broker, or any resources of another kind.
fn describe_alike(
    cluster: &mut Cluster,
    resources: &[Resource],
) -> Result<BTreeMap<String, Vec<Setting>>, ClientError> {
    let named: BTreeMap<_, _> = resources.iter().map(|it| (it.name(), it)).collect_tree();
    let asked = Vec::from_iter(named.iter().map(|(name, resource)| DescribeConfigsResource {
        resource_type: resource.kind(),
        resource_name: name,
        configuration_keys: None,
    }));
    let request = DescribeConfigsRequest {
        resources: Array::new(&asked),
        include_synonyms: false,
        include_documentation: true,
    };
    let answer = match &resources[0] {
        // Only the broker itself knows the values from its configuration file.
        Resource::Broker(node) => {
            let address = address_of(cluster, *node)?;
            cluster.ask_at_most(&address, i16::MAX, &request)?
        }
        _ => cluster.ask_any(&request)?,
    };
    let response: DescribeConfigsResponse<'_> = answer.decode()?;
    let mut all = BTreeMap::new();
    for result in response.results {
        let Some(resource) = named.get(result.resource_name) else { continue };
        let what = || format!("could not read the settings of {resource}");
        answer.check_all([(result.error_code, result.error_message)], what)?;
        let mut settings = Vec::from_iter(result.configs.iter().map(|config| Setting {
            name: config.name.to_owned(),
            value: config.value.map(str::to_owned),
            source: config.config_source,
            read_only: config.read_only,
            is_sensitive: config.is_sensitive,
            no_effect: config.documentation.and_then(|it| Some(it.split_once(NO_EFFECT)?.1.into())),
        }));
        settings.cold_sort_by(|one, other| one.name.cmp(&other.name));
        all.insert(result.resource_name.to_owned(), settings);
    }
    Ok(all)
}

/// Returns the value of one setting for each of these topics that still exists.
///
/// # Errors
///
/// Fails if no broker responds, or the client may not read the settings of a topic.
pub fn topic_values(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    name: &str,
) -> Result<BTreeMap<String, String>, ClientError> {
    let settings = topic_settings(cluster, topics, name)?;
    Ok(settings.into_iter().map(|(topic, (value, _))| (topic, value)).collect_tree())
}

/// Like [`topic_values`], and also says whether each value is set on the topic itself.
///
/// # Errors
///
/// Fails if no broker responds, or the client may not read the settings of a topic.
pub fn topic_settings(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    name: &str,
) -> Result<BTreeMap<String, (String, bool)>, ClientError> {
    let answer = ask_topics(cluster, topics, name)?;
    let response: DescribeConfigsResponse<'_> = answer.decode()?;
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    if let Some(result) = response.results.iter().find(|it| it.error_code == denied) {
        let what = format!("could not read {name} of topic {}", result.resource_name);
        return Err(answer.refused(what, denied, None));
    }
    Ok(settings_in(&response, name))
}

/// Like [`topic_values`], but leaves out the topics whose settings the client may not read.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn readable_topic_values(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    name: &str,
) -> Result<BTreeMap<String, String>, ClientError> {
    let settings = settings_in(&ask_topics(cluster, topics, name)?.decode()?, name);
    Ok(settings.into_iter().map(|(topic, (value, _))| (topic, value)).collect_tree())
}

fn ask_topics(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    name: &str,
) -> Result<Answer, ClientError> {
    let (names, resource_type) = ([name], Resource::Topic(String::new()).kind());
    let resources = topics.iter().map(|topic| DescribeConfigsResource {
        resource_type,
        resource_name: &topic.name,
        configuration_keys: Some(Array::new(&names)),
    });
    let resources: Vec<_> = resources.collect();
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    cluster.ask_any(&request)
}

fn settings_in(
    response: &DescribeConfigsResponse<'_>,
    name: &str,
) -> BTreeMap<String, (String, bool)> {
    let values = response.results.iter().filter_map(|result| {
        let config = result.configs.iter().find(|config| config.name == name)?;
        let value = (config.value?.to_owned(), config.config_source == TOPIC_SOURCE);
        Some((result.resource_name.to_owned(), value))
    });
    values.collect_tree()
}

/// Returns `min.insync.replicas` for each of these topics whose settings the client may read.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn in_sync_minimums(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
) -> Result<BTreeMap<String, usize>, ClientError> {
    let values = readable_topic_values(cluster, topics, "min.insync.replicas")?.into_iter();
    Ok(values.filter_map(|(topic, value)| Some((topic, value.parse().ok()?))).collect_tree())
}

fn address_of(cluster: &mut Cluster, node: i32) -> Result<String, ClientError> {
    let brokers = cluster.brokers()?;
    brokers.get(&node).cloned().ok_or_else(|| {
        let known: Vec<String> = brokers.keys().map(i32::to_string).collect();
        let known = known.join(", ");
        ClientError::Invalid(format!("there is no broker {node}: the cluster has {known}"))
    })
}

/// Sets a resource's settings. A value of `None` removes the setting.
///
/// # Errors
///
/// Fails if the controller rejects the request, in which case no setting changes.
pub fn alter(
    cluster: &mut Cluster,
    resource: &Resource,
    changes: &[(String, Option<String>)],
    validate_only: bool,
) -> Result<(), ClientError> {
    let configs: Vec<AlterableConfig<'_>> = changes
        .iter()
        .map(|(name, value)| AlterableConfig {
            name,
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.as_deref(),
        })
        .collect();
    let resource_name = resource.name();
    let resources = [AlterConfigsResource {
        resource_type: resource.kind(),
        resource_name: &resource_name,
        configs: Array::new(&configs),
    }];
    let request =
        IncrementalAlterConfigsRequest { resources: Array::new(&resources), validate_only };
    persist(cluster, |cluster| {
        let answer = match resource {
            // Send to the broker itself, which validates its own settings before forwarding them.
            Resource::Broker(node) if cluster.brokers()?.contains_key(node) => {
                cluster.ask_node(*node, &request)?
            }
            _ => cluster.ask_controller(&request)?,
        };
        let response: IncrementalAlterConfigsResponse<'_> = answer.decode()?;
        let result = response.responses.iter().next();
        let (code, message) = result.map_or((-1, None), |it| (it.error_code, it.error_message));
        let failure = format!("could not change the settings of {resource}");
        outcome(cluster, &answer, failure, code, message)
    })
}
