//! Reads the figures that Millstream brokers offer through DescribeNode.

use serde::de::DeserializeOwned;

use crate::client::{ClientError, Cluster, nodes, queries};
use crate::protocol::NodeQuery;
use crate::runtime::FigureQuery;

/// The answers of all running brokers to one query.
#[derive(Debug)]
pub struct NodeAnswers<T> {
    pub answers: Vec<(i32, T)>,
    /// A sentence for each broker that has not answered.
    pub gaps: Vec<String>,
}

/// Returns `None` for Kafka and for releases without figures.
///
/// # Errors
///
/// Fails if the node does not respond, or refuses the query.
pub fn ask<T: DeserializeOwned>(
    cluster: &mut Cluster,
    node: (i32, &str),
    query: &FigureQuery,
) -> Result<Option<T>, ClientError> {
    queries::ask(cluster, Some(node), &NodeQuery::Figures(query.clone()))
}

/// # Errors
///
/// Fails if no broker responds, or the client may not describe the cluster.
pub fn ask_all<T: DeserializeOwned>(
    cluster: &mut Cluster,
    query: &FigureQuery,
) -> Result<NodeAnswers<T>, ClientError> {
    let brokers = cluster.brokers()?.clone();
    let mut all = NodeAnswers { answers: Vec::new(), gaps: Vec::new() };
    nodes::briefly(cluster, |cluster| {
        for (node, address) in brokers {
            match ask(cluster, (node, &address), query) {
                Ok(Some(answer)) => all.answers.push((node, answer)),
                Ok(None) => all.gaps.push(format!(
                    "node {node} runs Kafka or an earlier release, and has no figures"
                )),
                Err(error) if error.is_denial() => return Err(error),
                Err(error) => all.gaps.push(format!("node {node} is left out: {}", error.cause())),
            }
        }
        Ok(all)
    })
}
