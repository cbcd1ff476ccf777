//! The deletions and the changes of ACLs that the console makes with `console.administration.enable`.

use serde::Deserialize;

use super::failure::ApiError;
use super::parse;
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource, CLUSTER_NAME, WILDCARD};
use crate::client::{Cluster, acls, admin, groups};
use crate::insight::acl_forms;

/// Takes the body of a request, and returns a description of the change.
type AdminAction = fn(&mut Cluster, &[u8]) -> Result<String, ApiError>;

#[derive(Deserialize)]
struct ConfirmedDeletion {
    name: String,
    /// The name once more, as the viewer has typed it.
    confirmation: String,
}

/// A row of the table of ACLs.
#[derive(Deserialize)]
struct AclRow {
    principal: String,
    host: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern: String,
    resource_name: String,
}

pub(super) fn action(path: &str) -> Option<AdminAction> {
    match path {
        "delete-topic" => Some(delete_topic),
        "delete-group" => Some(delete_group),
        "create-acl" => Some(create_acl),
        "delete-acl" => Some(delete_acl),
        _ => None,
    }
}

fn confirmed_name(body: &[u8]) -> Result<String, ApiError> {
    let ConfirmedDeletion { name, confirmation } = parse(body)?;
    let slip = || ApiError::invalid("nothing was deleted: type the exact name to confirm");
    (name == confirmation).then_some(name).ok_or_else(slip)
}

fn delete_topic(cluster: &mut Cluster, body: &[u8]) -> Result<String, ApiError> {
    let name = confirmed_name(body)?;
    // Brokers do not protect internal topics.
    if cluster.topics()?.iter().any(|it| it.is_internal && it.name == name) {
        return Err(ApiError::invalid(format!(
            "{name} is an internal topic: only `millstream topics delete --internal` deletes it"
        )));
    }
    admin::delete_topic(cluster, &name)?;
    Ok(format!("deleted topic {name}"))
}

fn delete_group(cluster: &mut Cluster, body: &[u8]) -> Result<String, ApiError> {
    let id = confirmed_name(body)?;
    groups::delete(cluster, &id)?;
    Ok(format!("deleted group {id}"))
}

/// The wildcards of filters, such as `ANY`, are refused, so a row stands for exactly one ACL.
fn parse_acl(body: &[u8]) -> Result<Acl, ApiError> {
    let row: AclRow = parse(body)?;
    let unknown = |field: &str| ApiError::invalid(format!("there is no such {field}"));
    Ok(Acl {
        resource: AclResource::from_name(&row.resource_type).ok_or_else(|| unknown("resource"))?,
        pattern: AclPattern::from_name(&row.pattern).ok_or_else(|| unknown("pattern"))?,
        operation: AclOperation::from_name(&row.operation).ok_or_else(|| unknown("operation"))?,
        effect: AclEffect::from_name(&row.permission).ok_or_else(|| unknown("permission"))?,
        name: row.resource_name,
        principal: row.principal,
        host: row.host,
    })
}

/// The reason why a new ACL could never apply.
fn flaw(acl: &Acl) -> Option<&'static str> {
    if !acl_forms::is_principal(&acl.principal) {
        Some("write the principal as NAME or User:NAME")
    } else if !acl_forms::is_host(&acl.host) {
        Some("write the host as an IP address, a range such as 10.0.0.0/8, or *")
    } else if !acl_forms::matches_names(acl.resource, acl.pattern, &acl.name) {
        Some(
            "this name matches nothing: write a name, * for all, or the start of names with PREFIXED",
        )
    } else if !acl_forms::applies(acl.operation, acl.resource) {
        Some("this operation does not apply to this type of resource")
    } else {
        None
    }
}

fn create_acl(cluster: &mut Cluster, body: &[u8]) -> Result<String, ApiError> {
    let mut acl = parse_acl(body)?;
    if !acl.principal.contains(':') {
        acl.principal.insert_str(0, "User:");
    }
    if acl.resource == AclResource::Cluster && acl.name.is_empty() {
        CLUSTER_NAME.clone_into(&mut acl.name);
    }
    acl.host = acl_forms::normal_host(if acl.host.is_empty() { WILDCARD } else { &acl.host });
    if let Some(flaw) = flaw(&acl) {
        return Err(ApiError::invalid(flaw));
    }
    if acl.has_host_range() {
        acl_forms::require_ranges(cluster)?;
    }
    let done = format!("added an ACL for {}", acl.principal);
    acls::create(cluster, &[acl])?;
    Ok(done)
}

fn delete_acl(cluster: &mut Cluster, body: &[u8]) -> Result<String, ApiError> {
    let acl = parse_acl(body)?;
    if !acls::list(cluster)?.contains(&acl) {
        return Err(ApiError::not_found("there is no such ACL"));
    }
    let done = format!("removed an ACL of {}", acl.principal);
    acls::delete(cluster, &[acl])?;
    Ok(done)
}
