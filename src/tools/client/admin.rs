//! Topic administration: creating and deleting topics, adding partitions and deleting records.

use std::collections::BTreeMap;

use super::{Answer, ClientError, Cluster, TopicInfo};
use crate::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use crate::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
};
use crate::protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use crate::protocol::{Array, ErrorCode, Request};
use crate::types::{Offset, Uuid};

const UNDECIDED: &str = "the change may still be made; `millstream cluster status` shows whether the \
                         cluster has a controller";

/// A topic to be created.
#[derive(Clone, Copy, Debug)]
pub struct NewTopic<'a> {
    pub name: &'a str,
    /// Number of partitions, or `None` for the broker's default.
    pub partitions: Option<i32>,
    /// Replicas per partition, or `None` for the broker's default.
    pub replication_factor: Option<i16>,
    /// Topic settings as name-value pairs.
    pub settings: &'a [(String, String)],
}

/// Creates a topic.
///
/// # Errors
///
/// Fails if the topic already exists or its definition is invalid.
pub fn create_topic(cluster: &mut Cluster, topic: &NewTopic<'_>) -> Result<(), ClientError> {
    let settings: Vec<CreatableTopicConfig<'_>> = topic
        .settings
        .iter()
        .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) })
        .collect();
    let topics = [CreatableTopic {
        name: topic.name,
        num_partitions: topic.partitions.unwrap_or(-1),
        replication_factor: topic.replication_factor.unwrap_or(-1),
        configs: Array::new(&settings),
        ..Default::default()
    }];
    let request = CreateTopicsRequest {
        topics: Array::new(&topics),
        timeout_ms: timeout_ms(cluster),
        validate_only: false,
    };
    change(cluster, &request, |answer, response| {
        let result = response.topics.iter().find(|result| result.name == topic.name);
        let what = format!("could not create topic {}", topic.name);
        answer.sole(result, |it| (it.error_code, it.error_message), &what).map(drop)
    })?;
    cluster.await_spread(topic.name);
    Ok(())
}

/// Whether a topic exists although its creation has failed with `error`. A client without the
/// permission to create topics is denied even for an existing one.
pub fn exists_despite(cluster: &mut Cluster, name: &str, error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TopicAlreadyExists)
        || (error.is_denial() && cluster.topic(name, false).is_ok())
}

/// Deletes a topic.
///
/// # Errors
///
/// Fails if the topic does not exist or may not be deleted.
pub fn delete_topic(cluster: &mut Cluster, name: &str) -> Result<(), ClientError> {
    let topics = [DeleteTopicState { name: Some(name), topic_id: Uuid::ZERO }];
    let names = [name];
    let request = DeleteTopicsRequest {
        topics: Array::new(&topics),
        topic_names: Array::new(&names),
        timeout_ms: timeout_ms(cluster),
    };
    change(cluster, &request, |answer, response| {
        let result = response.responses.iter().find(|result| result.name == Some(name));
        let what = format!("could not delete topic {name}");
        answer.sole(result, |it| (it.error_code, it.error_message), &what).map(drop)
    })
}

/// Increases a topic's number of partitions to `count`.
///
/// # Errors
///
/// Fails if the topic does not exist or already has at least `count` partitions.
pub fn add_partitions(cluster: &mut Cluster, name: &str, count: i32) -> Result<(), ClientError> {
    let topics = [CreatePartitionsTopic { name, count, assignments: None }];
    let request = CreatePartitionsRequest {
        topics: Array::new(&topics),
        timeout_ms: timeout_ms(cluster),
        validate_only: false,
    };
    change(cluster, &request, |answer, response| {
        let what = format!("could not add partitions to topic {name}");
        answer.sole(response.results, |it| (it.error_code, it.error_message), &what).map(drop)
    })
}

/// Deletes the records before the given offset in each partition.
///
/// # Errors
///
/// Fails if a leader rejects the request or does not respond. Earlier partitions may already have
/// been trimmed.
pub fn delete_records(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    before: &BTreeMap<i32, Offset>,
) -> Result<(), ClientError> {
    for (index, offset) in before {
        let partitions = [DeleteRecordsPartition { partition_index: *index, offset: offset.get() }];
        let partitions = Array::new(&partitions);
        let topics = [DeleteRecordsTopic { name: &topic.name, partitions }];
        let request =
            DeleteRecordsRequest { topics: Array::new(&topics), timeout_ms: timeout_ms(cluster) };
        let answer = cluster.node(topic.leader(*index))?.call(&request)?;
        let response: DeleteRecordsResponse<'_> = answer.decode()?;
        let result = response.topics.iter().flat_map(|topic| topic.partitions).next();
        let code = result.map_or(-1, |it| it.error_code);
        let what = format!("could not delete records of {} partition {index}", topic.name);
        outcome(cluster, &answer, what, code, None)?;
    }
    Ok(())
}

/// Returns the client's timeout as the `timeout_ms` field of a request.
pub(super) fn timeout_ms(cluster: &Cluster) -> i32 {
    i32::try_from(cluster.timeout().as_millis()).unwrap_or(i32::MAX)
}

pub(super) fn outcome(
    cluster: &mut Cluster,
    answer: &Answer,
    what: String,
    code: i16,
    message: Option<&str>,
) -> Result<(), ClientError> {
    if code == 0 {
        return Ok(());
    }
    if code == ErrorCode::NotController.code() {
        cluster.forget_controller();
    }
    Err(answer.refused(what, code, message))
}

/// Asks the controller for a change, with the retries of [`persist`]. `check` judges the response.
pub(super) fn change<'a, R: Request<'a>>(
    cluster: &mut Cluster,
    request: &R,
    check: impl Fn(&Answer, R::Response<'_>) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    persist(cluster, |cluster| {
        let answer = cluster.ask_controller(request)?;
        check(&answer, answer.decode()?).inspect_err(|error| {
            if error.code() == Some(ErrorCode::NotController) {
                cluster.forget_controller();
            }
        })
    })
}

/// Runs `attempt`, retrying while the controller is changing. A request whose connection was lost
/// is not retried, because the change may already have been applied.
pub(super) fn persist(
    cluster: &mut Cluster,
    mut attempt: impl FnMut(&mut Cluster) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut patience = cluster.patience();
    loop {
        match attempt(cluster) {
            Err(error) if error.code() == Some(ErrorCode::NotController) => {
                patience.after(error)?;
            }
            // Nothing was sent, so retrying on another broker is safe.
            Err(error @ ClientError::Unreachable { .. })
                if cluster.has_several() && cluster.brokers().is_ok() =>
            {
                patience.after(error)?;
            }
            Err(error) if cluster.has_several() && error.is_silence() => {
                let code = ErrorCode::RequestTimedOut.code();
                return Err(ClientError::refused(error.to_string(), code, Some(UNDECIDED)));
            }
            other => return other,
        }
    }
}
