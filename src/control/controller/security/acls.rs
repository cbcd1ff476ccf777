//! Creates and deletes ACLs.

use std::collections::{BTreeMap, BTreeSet};

use super::{AclFilter, SecurityAnswer, SecurityRefusal, add, predates};
use crate::acl::{Acl, AclResource, CLUSTER_NAME, host_range};
use crate::controller::Batch;
use crate::controller::mirroring::is_copied_acl;
use crate::metadata::{Image, metadata_level};
use crate::prng::Prng;
use crate::protocol::ErrorCode;
use crate::protocol::messages::metadata_records::{
    AccessControlEntryRecord, RemoveAccessControlEntryRecord,
};
use crate::types::Uuid;

/// Limit on the comparisons of filters with ACLs in one command, which bounds its time.
const COMPARISONS_MAX: usize = 20_000_000;
/// Limit on the size of the matches of one command. Every filter lists its matches, so overlapping
/// filters can multiply the response.
const MATCHED_BYTES_MAX: usize = 32 << 20;
/// With more filters than this, an index of the ACLs is cheaper than a scan for each filter.
const SCANS_MAX: usize = 16;

const TOO_BROAD: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::InvalidRequest,
    "the filters match too many ACLs, and nothing was deleted: one request can delete at most \
     10000, so use narrower filters or fewer of them",
);

const EARLY_RANGE: SecurityRefusal = SecurityRefusal::new(
    ErrorCode::UnsupportedVersion,
    "a range of hosts needs metadata.version 32 (4.4-IV1) or later",
);

/// Validates an ACL that a client wants to create.
///
/// # Errors
///
/// The ACL's resource name, principal or host is invalid, or a node might ignore its range of hosts.
pub fn check_new_acl(image: &Image, acl: &Acl) -> Result<(), SecurityRefusal> {
    let problem = if acl.resource == AclResource::Cluster && acl.name != CLUSTER_NAME {
        "the name of the CLUSTER resource must be kafka-cluster"
    } else if acl.name.is_empty() {
        "the resource name is empty"
    } else if !acl.principal.contains(':') {
        "the principal must have the form TYPE:NAME, such as User:alice"
    } else if acl.host.is_empty() {
        "the host is empty: * stands for all hosts"
    } else if acl.has_host_range() && predates(image, metadata_level::HOST_RANGES) {
        return Err(EARLY_RANGE);
    } else if acl.has_host_range() && host_range(&acl.host).is_none() {
        "the host is not a range in CIDR notation, such as 10.0.0.0/8 or 2001:db8::/32"
    } else {
        return Ok(());
    };
    Err(SecurityRefusal::new(ErrorCode::InvalidRequest, problem))
}

pub(super) fn create(
    image: &Image,
    prng: &mut Prng,
    acls: &[Acl],
    batch: &mut Batch,
) -> Result<SecurityAnswer, SecurityRefusal> {
    let (mut seen, mut results) = (BTreeSet::new(), Vec::new());
    for acl in acls {
        // The client's ACL replaces a mirror's copy, which would go when its source revokes it.
        let stored = image.carried.acls().id_of(acl);
        let is_new = stored.is_none_or(is_copied_acl) && seen.insert(acl);
        results.push(is_new);
        if is_new {
            // Kafka cannot replay a second id for a rule that it has.
            stored.map_or(Ok(()), |id| remove_acl(batch, id))?;
            store_acl(batch, unused_id(image, prng), acl)?;
        }
    }
    Ok(SecurityAnswer::AclsCreated(results))
}

pub(in crate::controller) fn store_acl(
    batch: &mut Batch,
    id: Uuid,
    acl: &Acl,
) -> Result<(), SecurityRefusal> {
    let record = AccessControlEntryRecord {
        id,
        resource_type: acl.resource.code(),
        resource_name: &acl.name,
        pattern_type: acl.pattern.code(),
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation.code(),
        permission_type: acl.effect.code(),
    };
    add(batch, &record)
}

pub(in crate::controller) fn remove_acl(
    batch: &mut Batch,
    id: Uuid,
) -> Result<(), SecurityRefusal> {
    add(batch, &RemoveAccessControlEntryRecord { id })
}

fn unused_id(image: &Image, prng: &mut Prng) -> Uuid {
    loop {
        let id = Uuid::from_random(|| prng.next_u64());
        if image.carried.get(&RemoveAccessControlEntryRecord { id }).is_none() {
            return id;
        }
    }
}

type StoredAcl<'a> = (Uuid, &'a Acl);
type AclsByText<'a> = BTreeMap<&'a str, Vec<StoredAcl<'a>>>;

/// Narrows down the ACLs that a filter has to be compared with.
struct AclSearch<'a> {
    all: Vec<StoredAcl<'a>>,
    /// The ACLs by resource name and by principal; `None` if there are few filters.
    indexes: Option<(AclsByText<'a>, AclsByText<'a>)>,
}

impl<'a> AclSearch<'a> {
    fn new(image: &'a Image, filters: usize) -> Self {
        let all = Vec::from_iter(image.carried.acls().iter());
        let indexes = (filters > SCANS_MAX).then(|| {
            let (mut by_name, mut by_principal) = (AclsByText::new(), AclsByText::new());
            for &(id, acl) in &all {
                by_name.entry(&acl.name).or_default().push((id, acl));
                by_principal.entry(&acl.principal).or_default().push((id, acl));
            }
            (by_name, by_principal)
        });
        Self { all, indexes }
    }

    fn candidates(&self, filter: &AclFilter) -> &[StoredAcl<'a>] {
        let Some((by_name, by_principal)) = &self.indexes else { return &self.all };
        let keys = [(by_name, filter.exact_name()), (by_principal, filter.principal.as_deref())];
        let found = keys
            .into_iter()
            .filter_map(|(index, key)| Some(index.get(key?).map_or(&[][..], Vec::as_slice)));
        found.min_by_key(|acls| acls.len()).unwrap_or(&self.all)
    }
}

pub(super) fn delete(
    image: &Image,
    filters: &[AclFilter],
    batch: &mut Batch,
) -> Result<SecurityAnswer, SecurityRefusal> {
    let search = AclSearch::new(image, filters.len());
    let (mut comparisons_left, mut bytes_left) = (COMPARISONS_MAX, MATCHED_BYTES_MAX);
    let (mut removed, mut results) = (BTreeSet::new(), Vec::new());
    for filter in filters {
        let candidates = search.candidates(filter);
        comparisons_left = comparisons_left.checked_sub(candidates.len()).ok_or(TOO_BROAD)?;
        let mut matched = Vec::new();
        for &(id, acl) in candidates.iter().filter(|(_, acl)| filter.matches(acl)) {
            let bytes = size_of::<Acl>() + acl.name.len() + acl.principal.len() + acl.host.len();
            bytes_left = bytes_left.checked_sub(bytes).ok_or(TOO_BROAD)?;
            if removed.insert(id) {
                remove_acl(batch, id).map_err(|_| TOO_BROAD)?;
            }
            matched.push(acl.clone());
        }
        results.push(matched);
    }
    Ok(SecurityAnswer::AclsDeleted(results))
}
