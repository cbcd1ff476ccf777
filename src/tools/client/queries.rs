//! Asks a broker by DescribeNode. One that does not list that API is asked by names of settings, which
//! Kafka ignores.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::configs::{self, Resource};
use super::{Answer, ClientError, Cluster};
use crate::config::{MirrorState, TopicMirror};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use crate::protocol::messages::describe_node::DescribeNodeResponse;
use crate::protocol::{
    Array, ErrorCode, FIGURES, FigureQuery, HIDDEN_TOPICS, ID_SHORTAGE, NodeQuery, Request,
};

/// A broker's id and address, or `None` for any broker.
type Addressee<'a> = Option<(i32, &'a str)>;

#[derive(Deserialize)]
pub(super) struct ShortageCounts {
    pub(super) expired_early: u64,
    pub(super) refused: u64,
}

#[derive(Deserialize)]
pub(super) struct HiddenCount {
    pub(super) count: u64,
}

/// Returns the query's document, or `None` from Kafka and from releases that lack the query.
///
/// # Errors
///
/// Fails if the broker does not respond, or refuses the query.
pub fn ask<T: DeserializeOwned>(
    cluster: &mut Cluster,
    node: Addressee<'_>,
    query: &NodeQuery,
) -> Result<Option<T>, ClientError> {
    let document = match send(cluster, node, &query.request(node.map_or(-1, |it| it.0))) {
        Err(ClientError::Unsupported { .. }) => by_settings(cluster, node, query)?.into_bytes(),
        answer => {
            let answer = answer?;
            let response: DescribeNodeResponse<'_> = answer.decode()?;
            check(node, response.error_code, response.error_message)?;
            response.document.to_vec()
        }
    };
    let malformed = |error| ClientError::Malformed {
        address: node.map_or("a broker", |it| it.1).to_owned(),
        reason: format!("figures: {error}"),
    };
    (!document.is_empty()).then(|| serde_json::from_slice(&document).map_err(malformed)).transpose()
}

/// Whether a topic's records and transactions come from a mirror's source. False for a client that
/// may read neither the topic's settings nor the cluster's figures.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn is_mirror_copy(cluster: &mut Cluster, topic: &str) -> Result<bool, ClientError> {
    let settings = match configs::describe(cluster, &Resource::Topic(topic.to_owned())) {
        Ok(all) => Ok(all.into_iter().filter_map(|it| Some((it.name, it.value?))).collect()),
        Err(error) if error.is_denial() => mirror_settings_in_figures(cluster, topic),
        Err(error) => Err(error),
    };
    match settings {
        Err(error) if error.code().is_some() => Ok(false),
        settings => Ok(TopicMirror::read(&settings?)
            .is_some_and(|it| !matches!(it.state, MirrorState::Switched | MirrorState::Draining))),
    }
}

fn mirror_settings_in_figures(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<BTreeMap<String, String>, ClientError> {
    let query = NodeQuery::Figures(FigureQuery::Mirrors);
    let document: serde_json::Value = ask(cluster, None, &query)?.unwrap_or_default();
    let mut mirrors = document["mirrors"].as_object().into_iter().flat_map(|it| it.values());
    let found = mirrors.find_map(|it| BTreeMap::deserialize(&it["topics"][topic]["settings"]).ok());
    Ok(found.unwrap_or_default())
}

fn send<'a>(
    cluster: &mut Cluster,
    node: Addressee<'_>,
    request: &impl Request<'a>,
) -> Result<Answer, ClientError> {
    match node {
        Some((_, address)) => cluster.ask_at_most(address, i16::MAX, request),
        None => cluster.ask_any(request),
    }
}

fn check(node: Addressee<'_>, code: i16, message: Option<&str>) -> Result<(), ClientError> {
    let whose = node.map_or("a broker".to_owned(), |(id, _)| format!("node {id}"));
    let what = format!("could not read the figures of {whose}");
    if code == 0 { Ok(()) } else { Err(ClientError::refused(what, code, message)) }
}

fn by_settings(
    cluster: &mut Cluster,
    node: Addressee<'_>,
    query: &NodeQuery,
) -> Result<String, ClientError> {
    let names: &[&str] = match query {
        NodeQuery::Figures(query) => &[&query.setting()],
        NodeQuery::IdShortage => &ID_SHORTAGE,
        NodeQuery::HiddenTopics => &[HIDDEN_TOPICS],
    };
    let resources = [DescribeConfigsResource {
        resource_type: Resource::Broker(0).kind(),
        resource_name: &node.map(|it| it.0.to_string()).unwrap_or_default(),
        configuration_keys: Some(Array::new(names)),
    }];
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    let answer = send(cluster, node, &request)?;
    let results = answer.decode::<DescribeConfigsResponse<'_>>()?.results;
    // Kafka denies the settings of all brokers, and that says nothing about hidden topics.
    for result in results.iter().filter(|_| *query != NodeQuery::HiddenTopics) {
        check(node, result.error_code, result.error_message)?;
    }
    let values =
        Vec::from_iter(results.iter().flat_map(|it| it.configs).map(|it| (it.name, it.value)));
    Ok(match values[..] {
        [(HIDDEN_TOPICS, Some(count))] => format!(r#"{{"count":{count}}}"#),
        [(HIDDEN_TOPICS, None)] => {
            return check(node, ErrorCode::ClusterAuthorizationFailed.code(), None)
                .map(|()| String::new());
        }
        [(first, Some(early)), (second, Some(refused))] if [first, second] == ID_SHORTAGE => {
            format!(r#"{{"expired_early":{early},"refused":{refused}}}"#)
        }
        _ => values.iter().filter(|it| it.0 == FIGURES).filter_map(|it| it.1).collect(),
    })
}
