//! DeleteGroups: deletes empty groups and their offsets. Share groups take a second request to
//! their coordinator, which deletes their state at the share coordinators first.

use super::audit_trail::{ChangeAuthor, short_name};
use super::names::{names_of_groups, refuse_too_many};
use crate::acl::AclOperation;
use crate::coordinator::group::{GroupError, Request, Response, ShareStateChange};
use crate::partitions::CoordinatorRequest;
use crate::protocol::messages::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled, NextWait};
use crate::request::coordinator_call::{CallingApi, QUESTIONS_MAX, Respond, in_order};
use crate::request::error::group_error_code;

#[derive(Debug)]
struct DeleteGroups {
    places: Vec<usize>,
    author: ChangeAuthor,
}

/// The results of all groups, while the share groups among them are being deleted.
#[derive(Debug)]
struct DeleteShareGroups {
    groups: Vec<(String, Result<(), GroupError>)>,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DeleteGroupsRequest, "a DeleteGroups");
    if let Some(refusal) = refuse_too_many(ctx, names_of_groups(request.groups_names)) {
        return refusal;
    }
    let groups = (request.groups_names.iter().map(str::to_owned), String::as_str);
    let (question, author) = (|groups| Request::Delete { groups }, ChangeAuthor::of(ctx, frame));
    let api = |places| DeleteGroups { places, author };
    ctx.ask_about_groups(frame, AclOperation::Delete, groups, question, api)
}

impl DeleteGroups {
    fn results(&self, answers: Vec<Response>) -> DeleteShareGroups {
        let deleted = answers.into_iter().flat_map(|it| answer_of!(it, Response::Delete));
        DeleteShareGroups { groups: in_order(&self.places, deleted), author: self.author.clone() }
    }
}

impl Respond for DeleteGroups {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        self.results(answers).respond(ctx, Vec::new());
    }

    fn go_on(&self, ctx: &mut Context<'_>, answers: Vec<Response>) -> NextWait {
        let next = self.results(answers);
        let shares = next.groups.iter().filter(|(_, it)| *it == Err(GroupError::IsShareGroup));
        let questions = shares.take(QUESTIONS_MAX).map(|(group, _)| {
            let change = ShareStateChange::DeleteGroup;
            let request = Request::ChangeShareState { group: group.clone(), change };
            (ctx.partition_of_group(group), CoordinatorRequest::Groups(Box::new(request)))
        });
        let questions: Vec<_> = questions.collect();
        ctx.call_coordinators(questions, CallingApi::Groups(Box::new(next)))
    }
}

impl Respond for DeleteShareGroups {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let mut of_shares = answers.into_iter().map(|answer| match answer {
            Response::ChangeShareState(Ok(outcome)) => {
                outcome.failures.values().next().map_or(ErrorCode::None, |failure| failure.code)
            }
            Response::ChangeShareState(Err(refused)) => group_error_code(refused.error),
            other => unreachable!("a deletion was answered by {other:?}"),
        });
        let results = self.groups.iter().map(|(group_id, result)| {
            let code = match result {
                Ok(()) => ErrorCode::None,
                // The client retries the groups beyond `QUESTIONS_MAX`.
                Err(GroupError::IsShareGroup) => {
                    of_shares.next().unwrap_or(ErrorCode::CoordinatorLoadInProgress)
                }
                Err(error) => group_error_code(*error),
            };
            self.author
                .record(ctx, code.code(), || format!("deleted group {}", short_name(group_id)));
            DeletableGroupResult { group_id, error_code: code.code(), error_message: None }
        });
        let results: Vec<_> = results.collect();
        ctx.write(&DeleteGroupsResponse { results: Array::new(&results), ..Default::default() });
    }
}
