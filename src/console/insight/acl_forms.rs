//! Checks the parts of a new ACL. Brokers also store rules that can never apply, and a denial of that
//! kind protects nothing.

use core::net::IpAddr;

use crate::acl::{AclOperation, AclPattern, AclResource, WILDCARD, host_range};
use crate::client::{ClientError, Cluster, features};
use crate::metadata::{METADATA_VERSION, metadata_level};

/// Whether brokers ever ask for `operation` on this type of resource.
pub fn applies(operation: AclOperation, resource: AclResource) -> bool {
    operation == AclOperation::All
        || resource.operations().contains(&operation)
        // It stands for the deletion of every topic.
        || (operation, resource) == (AclOperation::Delete, AclResource::Cluster)
}

/// Whether a topic can have this name, or one that starts with it.
pub fn is_topic_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Formats an address as Java does, because Kafka compares the hosts of ACLs as text.
pub fn host_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|part| format!("{part:x}")).join(":"),
    }
}

pub fn normal_host(host: &str) -> String {
    host.parse().map_or_else(|_| host.to_owned(), host_text)
}

pub fn is_host(host: &str) -> bool {
    host == WILDCARD || host.parse::<IpAddr>().is_ok() || host_range(host).is_some()
}

pub fn is_principal(principal: &str) -> bool {
    principal.split_once(':').is_some_and(|(kind, name)| {
        !name.is_empty() && (kind == "User" || !kind.eq_ignore_ascii_case("user"))
    })
}

/// Whether a resource can have a name that this pattern matches.
pub fn matches_names(resource: AclResource, pattern: AclPattern, name: &str) -> bool {
    match name {
        "" => false,
        WILDCARD => pattern == AclPattern::Literal,
        _ => resource != AclResource::Topic || is_topic_name(name),
    }
}

/// Kafka before 4.4 and earlier releases store a range without an error, and then ignore the rule.
///
/// # Errors
///
/// Fails if the cluster knows no ranges of hosts, or does not respond.
pub fn require_ranges(cluster: &mut Cluster) -> Result<(), ClientError> {
    let level = features::describe(cluster)?.get(METADATA_VERSION).map_or(0, |it| it.finalized);
    let needed = metadata_level::HOST_RANGES;
    if level >= needed {
        return Ok(());
    }
    Err(ClientError::Invalid(format!(
        "at {METADATA_VERSION} {level}, ACLs know only single IP addresses: for ranges, run \
         `millstream cluster set-feature {METADATA_VERSION}={needed}`, which shuts out Kafka 4.3"
    )))
}
