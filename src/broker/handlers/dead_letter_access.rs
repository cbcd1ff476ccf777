//! Authorizes a group's settings for dead letters. The broker writes the letters with its own
//! rights, so the client that directs them to a topic must be allowed to write there itself.

use super::refusals::Reason;
use crate::acl::{AclOperation, AclResource};
use crate::config::{Operation, dead_letter_topic};
use crate::controller::Alteration;
use crate::controller::setting_authors::{LETTER_COPIES, LETTER_TOPIC};
use crate::metadata::resource_type;
use crate::protocol::ErrorCode;
use crate::request::context::Context;
use crate::types::Requester;

const NO_WRITE: Reason<'static> = (
    ErrorCode::TopicAuthorizationFailed,
    "Authorization failed: this needs WRITE on the topic of errors.deadletterqueue.topic.name",
);
const NO_CREATE: Reason<'static> = (
    ErrorCode::TopicAuthorizationFailed,
    "Authorization failed: the topic of errors.deadletterqueue.topic.name does not exist, so this \
     needs CREATE on it or on the cluster",
);

/// Checks an alteration that names a dead letter topic or turns copies on.
pub(super) fn denial(
    ctx: &mut Context<'_>,
    who: &Requester,
    alteration: &Alteration,
) -> Option<Reason<'static>> {
    let Alteration { resource_type: resource_type::GROUP, resource, changes, replaces, .. } =
        alteration
    else {
        return None;
    };
    // A deleted setting has the empty value. The controller refuses a name that occurs twice.
    let new_value = |name: &str| {
        let change = changes.iter().find(|change| change.name == name)?;
        let value = change.value.as_deref().filter(|_| change.operation != Some(Operation::Delete));
        Some(value.unwrap_or_default().trim())
    };
    let may_copy = new_value(LETTER_COPIES)
        .is_some_and(|it| !it.is_empty() && !it.eq_ignore_ascii_case("false"));
    let image = ctx.image;
    let topic = match new_value(LETTER_TOPIC) {
        Some(name) if !name.is_empty() => name,
        None if may_copy && !replaces => {
            dead_letter_topic(image.settings(resource_type::GROUP, resource)?)?
        }
        _ => return None,
    };
    if !ctx.may(who, AclOperation::Write, AclResource::Topic, topic) {
        return Some(NO_WRITE);
    }
    // Another broker may create the topic even if automatic creation is off on this node.
    let is_missing = image.topic_named(topic).is_none();
    (is_missing && !ctx.may_create_implicitly(who, topic)).then_some(NO_CREATE)
}
