//! Lists, creates and deletes ACLs (KIP-140).

use std::collections::BTreeSet;

use super::admin::{change, outcome};
use super::{ClientError, Cluster};
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::protocol::Array;
use crate::protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use crate::protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use crate::protocol::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};

/// The code that matches every value in a filter.
const ANY: i8 = 1;
/// ACLs in one request. A controller accepts at most 10,000 records at once.
const BATCH_MAX: usize = 1000;

/// Returns all ACLs, except those with a type or an operation that this client does not know.
///
/// # Errors
///
/// Fails if the cluster has no authorizer, denies the request or does not respond.
pub fn list(cluster: &mut Cluster) -> Result<BTreeSet<Acl>, ClientError> {
    let answer = cluster.ask_any(&DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    })?;
    let response: DescribeAclsResponse<'_> = answer.decode()?;
    let what = "could not list the ACLs".to_owned();
    outcome(cluster, &answer, what, response.error_code, response.error_message)?;
    let mut acls = BTreeSet::new();
    for resource in response.resources {
        acls.extend(resource.acls.iter().filter_map(|it| {
            Some(Acl {
                resource: AclResource::from_code(resource.resource_type)?,
                pattern: AclPattern::from_code(resource.pattern_type)?,
                name: resource.resource_name.to_owned(),
                principal: it.principal.to_owned(),
                host: it.host.to_owned(),
                operation: AclOperation::from_code(it.operation)?,
                effect: AclEffect::from_code(it.permission_type)?,
            })
        }));
    }
    Ok(acls)
}

/// Creates ACLs. One that exists already is not an error.
///
/// # Errors
///
/// Fails if the controller rejects one. The others may have been created.
pub fn create(cluster: &mut Cluster, acls: &[Acl]) -> Result<(), ClientError> {
    for batch in acls.chunks(BATCH_MAX) {
        let creations = batch.iter().map(|acl| AclCreation {
            resource_type: acl.resource.code(),
            resource_name: &acl.name,
            resource_pattern_type: acl.pattern.code(),
            principal: &acl.principal,
            host: &acl.host,
            operation: acl.operation.code(),
            permission_type: acl.effect.code(),
        });
        let creations: Vec<_> = creations.collect();
        let request = CreateAclsRequest { creations: Array::new(&creations) };
        change(cluster, &request, |answer, response| {
            let results = response.results.iter().map(|it| (it.error_code, it.error_message));
            answer.check_all(results, || "could not create the ACLs".to_owned())
        })?;
    }
    cluster.await_everywhere(|broker| {
        list(broker).map(|known| acls.iter().all(|acl| known.contains(acl)))
    });
    Ok(())
}

/// Deletes exactly these ACLs.
///
/// # Errors
///
/// Fails if the controller rejects a deletion. The others may have been made.
pub fn delete(cluster: &mut Cluster, acls: &[Acl]) -> Result<(), ClientError> {
    for batch in acls.chunks(BATCH_MAX) {
        let filters = batch.iter().map(|acl| DeleteAclsFilter {
            resource_type_filter: acl.resource.code(),
            resource_name_filter: Some(&acl.name),
            pattern_type_filter: acl.pattern.code(),
            principal_filter: Some(&acl.principal),
            host_filter: Some(&acl.host),
            operation: acl.operation.code(),
            permission_type: acl.effect.code(),
        });
        let filters: Vec<_> = filters.collect();
        let request = DeleteAclsRequest { filters: Array::new(&filters) };
        change(cluster, &request, |answer, response| {
            let results = response.filter_results.iter().flat_map(|filter| {
                let each = filter.matching_acls.iter().map(|it| (it.error_code, it.error_message));
                [(filter.error_code, filter.error_message)].into_iter().chain(each)
            });
            answer.check_all(results, || "could not delete the ACLs".to_owned())
        })?;
    }
    cluster.await_everywhere(|broker| {
        list(broker).map(|known| !acls.iter().any(|acl| known.contains(acl)))
    });
    Ok(())
}
