//! Asks a running cluster for the settings that a stopped node has in its file and its metadata.

use crate::client::{ClientError, Cluster, TopicInfo};
use crate::metadata::resource_type;
use crate::migration::{NodeLayers, SettingValues};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::NodeId;

/// Keeps a response at a few MiB.
const TOPICS_PER_REQUEST: usize = 1000;
// Kafka's codes for the source of a value.
const OF_TOPIC: i8 = 1;
const OF_BROKER: i8 = 2;
const OF_ALL_BROKERS: i8 = 3;
const OF_FILE: i8 = 4;

fn resource(resource_type: i8, resource_name: &str) -> DescribeConfigsResource<'_> {
    DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }
}

/// A node's settings by their source, without the sensitive ones.
pub(super) fn layers(
    cluster: &mut Cluster,
    (node, address): (i32, &str),
) -> Result<NodeLayers, ClientError> {
    let name = node.to_string();
    let resources = [resource(resource_type::BROKER, &name)];
    let request = DescribeConfigsRequest {
        resources: Array::new(&resources),
        include_synonyms: true,
        include_documentation: false,
    };
    let answer = cluster.ask_at_most(address, i16::MAX, &request)?;
    let mut layers = NodeLayers::new(NodeId::new(node), SettingValues::new(), None);
    for result in answer.decode::<DescribeConfigsResponse<'_>>()?.results {
        answer.check(result.error_code, || format!("could not describe node {node}"))?;
        for synonym in result.configs.iter().flat_map(|config| config.synonyms) {
            let layer = match synonym.source {
                OF_BROKER => &mut layers.for_this,
                OF_ALL_BROKERS => &mut layers.for_all,
                OF_FILE => &mut layers.fixed,
                _ => continue,
            };
            layer.extend(synonym.value.map(|value| (synonym.name.to_owned(), value.to_owned())));
        }
    }
    Ok(layers)
}

/// Calls `visit` with each topic's own settings, or with `None` if the broker withholds them.
pub(super) fn topic_settings(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    mut visit: impl FnMut(&str, Option<&SettingValues>),
) -> Result<(), ClientError> {
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources: Vec<_> =
            topics.iter().map(|topic| resource(resource_type::TOPIC, &topic.name)).collect();
        let request =
            DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
        let answer = cluster.ask_any(&request)?;
        for result in answer.decode::<DescribeConfigsResponse<'_>>()?.results {
            if result.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                let what = format!("could not read the settings of topic {}", result.resource_name);
                return Err(answer.refused(what, result.error_code, None));
            }
            let own = result.configs.iter().filter(|it| it.config_source == OF_TOPIC);
            let mut values = SettingValues::new();
            values.extend(own.filter_map(|it| Some((it.name.to_owned(), it.value?.to_owned()))));
            visit(result.resource_name, (result.error_code == 0).then_some(&values));
        }
    }
    Ok(())
}
