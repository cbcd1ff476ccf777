//! Settings for authorization and delegation tokens.

use super::reasons::{AUTHORIZER, PRINCIPALS};
use crate::config::definition::{
    Allowed::Any,
    Definition,
    Effect::Effective,
    Kind::{Class, Long, Password, Text},
    Update::{PerBroker, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("authorizer.class.name", Text, Some(""), Any, ReadOnly, AUTHORIZER,
        "Set to org.apache.kafka.metadata.authorizer.StandardAuthorizer to enforce ACLs; if \
         empty, every client may do everything."),
    row("principal.builder.class", Class,
        Some("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Any,
        PerBroker, PRINCIPALS,
        "The Java class that derives the user principal from an authenticated connection."),
    row("delegation.token.secret.key", Password, None, Any, ReadOnly, Effective,
        "The secret key that signs delegation tokens."),
    row("delegation.token.max.lifetime.ms", Long, Some("604800000"), from(1), ReadOnly, Effective,
        "The maximum lifetime of a delegation token, including renewals."),
    row("delegation.token.expiry.time.ms", Long, Some("86400000"), from(1), ReadOnly, Effective,
        "How long a delegation token is valid before it must be renewed."),
    row("delegation.token.expiry.check.interval.ms", Long, Some("3600000"), from(1), ReadOnly,
        Effective,
        "How often expired delegation tokens are removed."),
];
