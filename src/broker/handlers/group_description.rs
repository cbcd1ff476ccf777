//! The common handler of ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe.

use core::fmt::Debug;

use super::names::{distinct, names_of_groups, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{GroupError, Refused, Request, Response};
use crate::protocol::Array;
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, in_order};
use crate::types::Requester;

/// Each group's id, with its description or the reason why it has none.
pub(super) type GroupResults<G> = Vec<(String, Result<G, Refused>)>;

/// The part of the handler that differs between the kinds of groups.
pub(super) trait DescribeApi: Debug + Send + 'static {
    type Group;
    const QUESTION: fn(Vec<String>) -> Request;

    fn results(answer: Response) -> GroupResults<Self::Group>;

    /// The topics that a description reveals.
    fn topics(group: &Self::Group) -> impl Iterator<Item = &String>;

    /// Writes the response. Each description comes with the client's operations on the group.
    fn write(&self, ctx: &mut Context<'_>, groups: GroupResults<(Self::Group, i32)>);
}

#[derive(Debug)]
struct GroupDescription<A> {
    api: A,
    places: Vec<usize>,
    requester: Requester,
    has_operations: bool,
}

pub(super) fn describe<'a, A: DescribeApi>(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    (groups, has_operations): (Array<'a, &'a str>, bool),
    is_served: bool,
    api: A,
) -> Handled {
    if let Some(refusal) = refuse_too_many(ctx, names_of_groups(groups)) {
        return refusal;
    }
    let (groups, requester) = (distinct(groups).map(str::to_owned), frame.requester.clone());
    if !is_served {
        // No message is repeated for each of the groups, which may be millions.
        api.write(ctx, groups.map(|id| (id, Err(GroupError::UnsupportedVersion.into()))).collect());
        return Handled::Responded;
    }
    let api = |places| GroupDescription { api, places, requester, has_operations };
    ctx.ask_about_groups(frame, AclOperation::Describe, (groups, String::as_str), A::QUESTION, api)
}

impl<A: DescribeApi> Respond for GroupDescription<A> {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let Self { api, places, requester, has_operations } = self;
        let mut authorize = |id: &str, group| {
            let topics = A::topics(&group).map(String::as_str);
            if let Err(error) = ctx.check_group_topics(requester, topics) {
                let message = "the client may not describe all topics of the group".to_owned();
                return Err(Refused { error, message });
            }
            Ok((
                group,
                ctx.authorized_operations(requester, *has_operations, AclResource::Group, id),
            ))
        };
        let mut groups = Vec::new();
        for (id, group) in in_order(places, answers.into_iter().flat_map(A::results)) {
            let group = group.and_then(|group| authorize(&id, group));
            groups.push((id, group));
        }
        api.write(ctx, groups);
    }
}

/// Builds the caller's `DescribedGroup` from a result, with the fields that only its API has.
macro_rules! described_group {
    ($result:expr, $members:expr, |$group:ident| $($field:ident = $value:expr),*) => {
        match $result {
            (group_id, Ok(($group, operations))) => DescribedGroup {
                group_id,
                group_state: $group.state.name(),
                group_epoch: $group.epoch,
                assignment_epoch: $group.target_epoch,
                authorized_operations: *operations,
                members: $members,
                $($field: $value,)*
                ..Default::default()
            },
            (group_id, Err(refused)) => {
                let (error_code, error_message) = $crate::request::error::group_refusal(refused);
                DescribedGroup { group_id, error_code, error_message, ..Default::default() }
            }
        }
    };
}
pub(super) use described_group;
