//! An admin client that repeatedly deletes and recreates a topic.

use core::ops::Range;

use super::periodic::Chore;
use super::scripted::{ResponseFrame, Round};
use super::{FLEETING, View};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::messages::delete_topics::{
    DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::Uuid;

const METADATA_VERSION: i16 = 12;
const CREATE_VERSION: i16 = 7;
const DELETE_VERSION: i16 = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum AdminRequest {
    #[default]
    Metadata,
    Create,
    Delete,
}

#[derive(Debug, Default)]
pub(crate) struct Admin {
    asked: AdminRequest,
    /// The topic's id, if the topic is known to exist.
    topic: Option<Uuid>,
}

impl Chore for Admin {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.asked = match (self.topic, view.prng.below(10)) {
            (Some(id), 0..3) => {
                // Mark the topic as deleted before sending: the deletion may take effect even if
                // the client sees an error or no response.
                view.model.deleted.insert(id);
                let topics = [DeleteTopicState { name: None, topic_id: id }];
                let topics = Array::new(&topics);
                let request = DeleteTopicsRequest { topics, ..Default::default() };
                round.send(DELETE_VERSION, &request);
                AdminRequest::Delete
            }
            (None, 0..3) => {
                let topics = [CreatableTopic {
                    name: FLEETING,
                    num_partitions: 1 + view.prng.below(3) as i32,
                    replication_factor: 1,
                    ..Default::default()
                }];
                let topics = Array::new(&topics);
                let request = CreateTopicsRequest { topics, ..Default::default() };
                round.send(CREATE_VERSION, &request);
                AdminRequest::Create
            }
            _ => {
                let topics = [MetadataRequestTopic { name: Some(FLEETING), topic_id: Uuid::ZERO }];
                let topics = Some(Array::new(&topics));
                let request = MetadataRequest { topics, ..Default::default() };
                round.send(METADATA_VERSION, &request);
                AdminRequest::Metadata
            }
        };
    }

    fn answered(&mut self, _: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let unexpected =
            |what: &str, code| Err(format!("{what} got {:?}", ErrorCode::from_code(code)));
        match self.asked {
            AdminRequest::Metadata => {
                let response: MetadataResponse<'_> = frame.decode()?;
                let topic = response.topics.iter().next().filter(|topic| topic.error_code == 0);
                self.topic = topic.map(|topic| topic.topic_id);
            }
            AdminRequest::Create => {
                let response: CreateTopicsResponse<'_> = frame.decode()?;
                let topic = response.topics.iter().next().ok_or("no topic in a response")?;
                match ErrorCode::from_code(topic.error_code) {
                    Some(ErrorCode::None) => self.topic = Some(topic.topic_id),
                    Some(ErrorCode::TopicAlreadyExists) => self.topic = None,
                    _ => return unexpected("CreateTopics", topic.error_code),
                }
            }
            AdminRequest::Delete => {
                let response: DeleteTopicsResponse<'_> = frame.decode()?;
                let topic = response.responses.iter().next().ok_or("no topic in a response")?;
                self.topic = None;
                match ErrorCode::from_code(topic.error_code) {
                    Some(ErrorCode::None | ErrorCode::UnknownTopicId) => {}
                    _ => return unexpected("DeleteTopics", topic.error_code),
                }
            }
        }
        Ok(())
    }

    fn rest_nanos(&self) -> Range<u64> {
        10_000_000..60_000_000
    }

    fn disconnected(&mut self) {
        self.topic = None;
    }
}
