//! Settings for authorization and delegation tokens.

use super::reasons::{AUTHORIZER, PRINCIPALS, TOKENS};
use crate::config::definition::{
    Allowed::Any,
    Definition,
    Kind::{Class, Long, Password, Text},
    Update::{PerBroker, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("authorizer.class.name", Text, Some(""), Any, ReadOnly, AUTHORIZER,
        "The Java class that authorizes requests; if empty, every client may do everything."),
    row("principal.builder.class", Class,
        Some("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Any,
        PerBroker, PRINCIPALS,
        "The Java class that derives the user principal from an authenticated connection."),
    row("delegation.token.secret.key", Password, None, Any, ReadOnly, TOKENS,
        "The secret key that signs delegation tokens."),
    row("delegation.token.max.lifetime.ms", Long, Some("604800000"), from(1), ReadOnly, TOKENS,
        "The maximum lifetime of a delegation token, including renewals."),
    row("delegation.token.expiry.time.ms", Long, Some("86400000"), from(1), ReadOnly, TOKENS,
        "How long a delegation token is valid before it must be renewed."),
    row("delegation.token.expiry.check.interval.ms", Long, Some("3600000"), from(1), ReadOnly,
        TOKENS,
        "How often expired delegation tokens are removed."),
];
