use super::{
    CommitRequest, CommittedTopic, DescribedGroup, FetchedGroup, GroupError, GroupState,
    JoinRefused, Refused, Request, Response, Settings,
};

fn each<T, E: From<GroupError>>(
    ids: Vec<String>,
    error: GroupError,
) -> Vec<(String, Result<T, E>)> {
    ids.into_iter().map(|id| (id, Err(error.into()))).collect()
}

impl Request {
    /// The group id of a member's request. Panics for other requests.
    pub(super) fn member_of(&self) -> &str {
        match self {
            Self::Join(request) => &request.group,
            Self::Sync(request) => &request.group,
            Self::Heartbeat(request) => &request.group,
            Self::Leave(request) => &request.group,
            Self::ConsumerHeartbeat(request) | Self::ScreenedHeartbeat(request, _) => {
                &request.group
            }
            Self::StreamsHeartbeat(request) => &request.group,
            Self::ShareHeartbeat(request) => &request.group,
            Self::ChangeShareState { group, .. } => group,
            other => unreachable!("{other:?} is not of a member"),
        }
    }

    /// Builds the response that fails every part of the request with `error`.
    pub fn refused(self, error: GroupError) -> Response {
        match self {
            Self::Join(request) => {
                Response::Join(Err(JoinRefused { error, member_id: request.member_id }))
            }
            Self::Sync(_) => Response::Sync(Err(error)),
            Self::Heartbeat(_) => Response::Heartbeat(Err(error)),
            Self::Leave(_) => Response::Leave(Err(error)),
            Self::ConsumerHeartbeat(_) | Self::ScreenedHeartbeat(..) => {
                Response::ConsumerHeartbeat(Err(error.into()))
            }
            Self::StreamsHeartbeat(_) => Response::StreamsHeartbeat(Err(error.into())),
            Self::ShareHeartbeat(_) => Response::ShareHeartbeat(Err(error.into())),
            Self::ChangeShareState { .. } => Response::ChangeShareState(Err(error.into())),
            Self::SharePartitions { .. } => Response::SharePartitions(Err(error)),
            Self::Commit(request) | Self::CommitInTransaction(request, _) => {
                Response::Commit(request.answered(Err(error)))
            }
            Self::Fetch(request) => {
                let refused = |group| FetchedGroup { group, topics: Err(error) };
                let groups = request.groups.into_iter();
                Response::Fetch(groups.map(|group| refused(group.group)).collect())
            }
            Self::DeleteOffsets(_) => Response::DeleteOffsets(Err(error)),
            Self::CopyOffsets(_) => Response::CopyOffsets(Err(error)),
            Self::Describe { groups } => {
                let refused = |group| DescribedGroup::without_group(group, error, None);
                Response::Describe(groups.into_iter().map(refused).collect())
            }
            Self::DescribeConsumers { groups } => Response::DescribeConsumers(each(groups, error)),
            Self::DescribeStreams { groups } => Response::DescribeStreams(each(groups, error)),
            Self::DescribeShares { groups } => Response::DescribeShares(each(groups, error)),
            Self::List(_) => Response::List(Err(error)),
            Self::Delete { groups } => Response::Delete(each(groups, error)),
        }
    }

    /// Returns the error response if this request is invalid in every state of its group.
    #[inline]
    pub(super) fn objection(&self, settings: &Settings) -> Option<Response> {
        Some(match self {
            Self::ConsumerHeartbeat(beat) | Self::ScreenedHeartbeat(beat, _) => {
                Response::ConsumerHeartbeat(Err(beat.check(settings).err()?))
            }
            Self::StreamsHeartbeat(beat) => Response::StreamsHeartbeat(Err(beat.check().err()?)),
            Self::ShareHeartbeat(beat) => Response::ShareHeartbeat(Err(beat.check().err()?)),
            Self::Join(join) => {
                let (error, member_id) = (join.check(settings).err()?, join.member_id.clone());
                Response::Join(Err(JoinRefused { error, member_id }))
            }
            _ => return None,
        })
    }
}

impl Response {
    /// Replaces this response with an error response to the same request.
    pub(super) fn instead(self, error: GroupError) -> Self {
        match self {
            Self::Join(answer) => {
                let member_id = answer.map_or_else(|it| it.member_id, |it| it.member_id);
                Self::Join(Err(JoinRefused { error, member_id }))
            }
            Self::Sync(_) => Self::Sync(Err(error)),
            Self::Heartbeat(_) => Self::Heartbeat(Err(error)),
            Self::Leave(_) => Self::Leave(Err(error)),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.into())),
            Self::StreamsHeartbeat(_) => Self::StreamsHeartbeat(Err(error.into())),
            Self::ShareHeartbeat(_) => Self::ShareHeartbeat(Err(error.into())),
            Self::ChangeShareState(_) => Self::ChangeShareState(Err(error.into())),
            other => unreachable!("{other:?} is no answer to a member"),
        }
    }
}

impl From<GroupError> for Refused {
    fn from(error: GroupError) -> Self {
        Self::new(error, String::new())
    }
}

impl CommitRequest {
    /// Builds a response with the same `result` for every partition.
    pub(super) fn answered(&self, result: Result<(), GroupError>) -> Vec<CommittedTopic> {
        let topics = self.topics.iter().map(|topic| CommittedTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions: topic.partitions.iter().map(|offset| (offset.partition, result)).collect(),
        });
        topics.collect()
    }
}

impl DescribedGroup {
    /// The placeholder description of a group that cannot be described.
    pub(super) fn without_group(group: String, error: GroupError, message: Option<String>) -> Self {
        Self { group, error: Some(error), message, state: GroupState::Dead, ..Self::default() }
    }
}
