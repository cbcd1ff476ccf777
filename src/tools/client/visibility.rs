//! Finds out whether ACLs filter a list. Brokers leave out the resources that a client may not describe,
//! without any sign, so an action or a verdict on all of them needs this check.

use core::fmt;
use std::collections::BTreeSet;

use super::queries::{self, HiddenCount};
use super::{ClientError, Cluster, TopicInfo, acls, denial};
use crate::acl::{AclPattern, AclResource};
use crate::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::{Array, ErrorCode, NodeQuery};
use crate::types::Uuid;

/// Stands for all names that no ACL mentions. It is not a valid topic name, so it creates no topic.
const OTHER_NAME: &str = "?millstream-probe";
/// The names in one request.
const PROBES_MAX: usize = 1000;

/// The reason why a list cannot be taken as complete. Its text has the remedy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListGap {
    /// The client may not describe the cluster, which also hides voters, disks, moves and groups.
    NoClusterAccess,
    HiddenTopics(u64),
    /// The client may not describe some names, whether or not they are in use.
    DeniedNames(AclResource),
}

impl fmt::Display for ListGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (problem, resource) = match self {
            Self::NoClusterAccess => ("may hide parts of the cluster".to_owned(), "--cluster"),
            Self::HiddenTopics(1) => ("hide 1 topic".to_owned(), "--topic '*'"),
            Self::HiddenTopics(count) => (format!("hide {count} topics"), "--topic '*'"),
            Self::DeniedNames(AclResource::Topic) => ("may hide topics".to_owned(), "--topic '*'"),
            Self::DeniedNames(_) => ("may hide transactions".to_owned(), "--transactional-id '*'"),
        };
        write!(
            f,
            "ACLs {problem} from this user: use a super user, or run `millstream acls create \
             --principal USER --operation describe {resource}` and remove any DENY of it"
        )
    }
}

/// # Errors
///
/// Fails if there is a gap.
pub fn require_complete(gap: Option<ListGap>) -> Result<(), ClientError> {
    let refusal = |gap| ClientError::Invalid(format!("this needs a complete list, but {gap}"));
    gap.map(refusal).map_or(Ok(()), Err)
}

/// Like [`Cluster::topics`], for a caller that relies on having all topics.
///
/// # Errors
///
/// Fails if ACLs may have filtered the list, or no broker responds.
pub fn all_topics(cluster: &mut Cluster) -> Result<Vec<TopicInfo>, ClientError> {
    require_complete(topic_gap(cluster)?)?;
    let topics = cluster.topics()?;
    // The ACLs or the answering broker may have changed meanwhile.
    require_complete(topic_gap(cluster)?)?;
    Ok(topics)
}

/// Returns `None` if the client may describe the cluster and all its topics.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn topic_gap(cluster: &mut Cluster) -> Result<Option<ListGap>, ClientError> {
    match queries::ask(cluster, None, &NodeQuery::HiddenTopics) {
        Ok(Some(HiddenCount { count })) => Ok((count > 0).then_some(ListGap::HiddenTopics(count))),
        // Kafka and earlier releases do not count hidden topics.
        Ok(None) => probe_topics(cluster),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Ok(Some(ListGap::NoClusterAccess))
        }
        Err(error) => Err(error),
    }
}

/// Returns `None` if the client gets all groups, for which DESCRIBE on the cluster is enough.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn group_gap(cluster: &mut Cluster) -> Result<Option<ListGap>, ClientError> {
    Ok(topic_gap(cluster)?.filter(|gap| *gap == ListGap::NoClusterAccess))
}

/// Returns `None` if the client may describe a topic of any name.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn probe_topics(cluster: &mut Cluster) -> Result<Option<ListGap>, ClientError> {
    probe(cluster, AclResource::Topic, |cluster, names| {
        let topics = names
            .iter()
            .map(|name| MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some(name) });
        let topics: Vec<_> = topics.collect();
        let answer = cluster.ask_any(&MetadataRequest {
            topics: Some(Array::new(&topics)),
            allow_auto_topic_creation: false,
            ..Default::default()
        })?;
        let response: MetadataResponse<'_> = answer.decode()?;
        Ok(response.topics.iter().map(|it| it.error_code).collect())
    })
}

/// Returns `None` if the client may describe any transactional id.
///
/// # Errors
///
/// Fails if no broker responds.
pub fn probe_transactions(cluster: &mut Cluster) -> Result<Option<ListGap>, ClientError> {
    probe(cluster, AclResource::TransactionalId, |cluster, ids| {
        let answer =
            cluster.ask_any(&DescribeTransactionsRequest { transactional_ids: Array::new(ids) })?;
        let response: DescribeTransactionsResponse<'_> = answer.decode()?;
        Ok(response.transaction_states.iter().map(|it| it.error_code).collect())
    })
}

/// Names that match the same ACL patterns get the same decision, so one name for each pattern and one
/// for no pattern stand for all. `describe` returns their error codes. The broker has to decide,
/// because a client knows neither its principal nor the super users.
fn probe(
    cluster: &mut Cluster,
    resource: AclResource,
    describe: impl Fn(&mut Cluster, &[&str]) -> Result<Vec<i16>, ClientError>,
) -> Result<Option<ListGap>, ClientError> {
    let acls = match acls::list(cluster) {
        Err(ClientError::Unsupported { .. }) => return Ok(None),
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(None),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return Ok(Some(ListGap::NoClusterAccess));
        }
        listed => listed?,
    };
    let mut names = BTreeSet::from([OTHER_NAME.to_owned()]);
    for acl in acls.into_iter().filter(|acl| acl.resource == resource) {
        names.insert(acl.name + if acl.pattern == AclPattern::Prefixed { OTHER_NAME } else { "" });
    }
    for some in Vec::from_iter(names.iter().map(String::as_str)).chunks(PROBES_MAX) {
        let mut codes = describe(cluster, some)?.into_iter().filter_map(ErrorCode::from_code);
        if codes.any(|code| denial::denied_resource(code).is_some()) {
            return Ok(Some(ListGap::DeniedNames(resource)));
        }
    }
    Ok(None)
}
