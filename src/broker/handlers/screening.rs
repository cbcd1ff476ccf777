//! Authorizes the items of an administrative request one by one. Only permitted items reach the
//! controller, and the response has a result for every item, in the order of the request.

use core::fmt::Display;
use std::borrow::Cow;
use std::collections::BTreeMap;

use super::refusals::Reason;
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::controller::{Answer, Command};
use crate::metadata::resource_type;
use crate::protocol::ErrorCode;
use crate::request::context::{Context, Frame, Handled, Pending, Step};

/// The result of an item: the controller's, or the reason why the item did not reach it.
pub(super) type ItemResult<T> = Result<T, (ErrorCode, Cow<'static, str>)>;

/// The refused items of a request, by their index.
#[derive(Debug, Default)]
pub(super) struct Screening {
    refused: BTreeMap<usize, Reason<'static>>,
    permitted: usize,
}

impl Screening {
    /// Removes the items for which `objection` gives a reason. If such an item shares its `key` with
    /// another, the reason is the repetition, which Kafka reports before a denial.
    pub(super) fn apply<T, K: Ord>(
        ctx: &mut Context<'_>,
        items: &mut Vec<T>,
        key: impl Fn(&T) -> K,
        mut objection: impl FnMut(&mut Context<'_>, &T) -> Option<Reason<'static>>,
    ) -> Self {
        let mut refused = BTreeMap::new();
        if ctx.has_authorizer() {
            let mut counts = BTreeMap::<K, usize>::new();
            items.iter().for_each(|item| *counts.entry(key(item)).or_default() += 1);
            let mut indexes = 0..;
            items.retain(|item| {
                let index = indexes.next().expect("the range is endless");
                let Some(reason) = objection(ctx, item) else { return true };
                refused.insert(index, if counts[&key(item)] > 1 { REPEATED } else { reason });
                false
            });
        }
        Self { refused, permitted: items.len() }
    }

    /// Whether every item was refused, so that the controller is not needed.
    pub(super) fn refuses_all(&self) -> bool {
        self.permitted == 0 && !self.refused.is_empty()
    }

    /// The indexes of the items that were refused for `reason`.
    pub(super) fn refused_with(&self, reason: Reason<'static>) -> impl Iterator<Item = usize> {
        self.refused.iter().filter(move |(_, it)| **it == reason).map(|(index, _)| *index)
    }

    /// Puts the refusals back between the controller's results.
    pub(super) fn merge<T, E: Display>(
        &self,
        results: Vec<Result<T, E>>,
        code: impl Fn(&E) -> ErrorCode,
    ) -> Vec<ItemResult<T>> {
        let mut results = results.into_iter();
        let result = |index| match self.refused.get(&index) {
            Some(&(code, message)) => Err((code, message.into())),
            None => (results.next().expect("each permitted item has a result"))
                .map_err(|error| (code(&error), error.to_string().into())),
        };
        (0..self.permitted + self.refused.len()).map(result).collect()
    }
}

const REPEATED: Reason<'static> = (ErrorCode::InvalidRequest, "the request names this item twice");

/// Sends `command` to the controller. If `unasked` is given, the request is completed with that
/// answer instead.
pub(super) fn submit(
    ctx: &mut Context<'_>,
    command: Command,
    unasked: Option<Answer>,
    mut request: impl Pending + 'static,
) -> Handled {
    let Some(answer) = unasked else {
        ctx.command(command);
        return Handled::wait_for(request);
    };
    match request.commanded(ctx, answer) {
        Step::Responded => Handled::Responded,
        _ => unreachable!("{request:?} needs more than the controller"),
    }
}

/// Checks DESCRIBE_CONFIGS or ALTER_CONFIGS for the settings of a resource. An unknown type of
/// resource has no settings, so it needs no permission.
pub(super) fn settings_denial(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    operation: AclOperation,
    (kind, name): (i8, &str),
) -> Option<Reason<'static>> {
    let (resource, name, message) = match kind {
        resource_type::TOPIC => (AclResource::Topic, name, "Topic authorization failed."),
        resource_type::GROUP => (AclResource::Group, name, "Group authorization failed."),
        resource_type::BROKER | resource_type::BROKER_LOGGER | resource_type::CLIENT_METRICS => {
            (AclResource::Cluster, CLUSTER_NAME, "Cluster authorization failed.")
        }
        _ => return None,
    };
    ctx.denial(frame.requester, operation, resource, name).map(|code| (code, message))
}
