//! Authorizes requests for handlers, and records the decisions for the audit log.
//!
//! Without `authorizer.class.name` every check is one branch. With `authorizer.mode=log`, a request
//! that the ACLs deny is recorded and then served.

use std::sync::Arc;

use super::context::{Context, Frame};
use crate::acl::{AclOperation, AclResource, Acls, CLUSTER_NAME};
use crate::audit::{AccessOutcome, AuditBuffer, AuditEvent, bounded};
use crate::config::AuthorizerSettings;
use crate::controller::schemas_topic;
use crate::coordinator::group::TopicScreen;
use crate::planted::{Bug, planted};
use crate::protocol::{ApiKey, ErrorCode};
use crate::types::{Map, Requester};

/// The authorized operations of a response if the client did not request them.
pub(crate) const NO_OPERATIONS: i32 = i32::MIN;
/// The decision cache is emptied when it has this many entries.
const CACHED_MAX: usize = 16_384;
/// Longer resource names are not cached. Every topic name fits.
const CACHED_NAME_BYTES_MAX: usize = 255;

/// The decisions for one requester and resource, as bit sets indexed by operation code.
#[derive(Clone, Copy, Debug, Default)]
struct Decided {
    known: u16,
    allowed: u16,
}

/// A shard's state for authorization.
#[derive(Debug, Default)]
pub struct Authorizer {
    pub audit: AuditBuffer,
    /// Set while the image may lack ACLs that the cluster has. Only super users are then allowed.
    pub is_loading: bool,
    /// The ACLs that `cache` was filled from.
    cached_acls: Arc<Acls>,
    cache: Map<Requester, [Map<Box<str>, Decided>; AclResource::ALL.len()]>,
    cached: usize,
}

/// The cache's name for "any resource of this type". No request can name it, as it is too long.
const ANY_RESOURCE: &str = match core::str::from_utf8(&[b'*'; CACHED_NAME_BYTES_MAX + 1]) {
    Ok(name) => name,
    Err(_) => unreachable!(),
};

impl Authorizer {
    /// Decides by the ACLs alone. Without a `name`, any resource of the type is enough. A listing
    /// fills at most half of the cache, so that it does not evict the decisions for the data path.
    fn decide(
        &mut self,
        (settings, acls): (&AuthorizerSettings, &Arc<Acls>),
        who: &Requester,
        operation: AclOperation,
        (resource, name): (AclResource, Option<&str>),
        is_listing: bool,
    ) -> bool {
        let policy = &settings.policy;
        if self.is_loading {
            return policy.is_super_user(who);
        }
        let decide = || match name {
            Some(name) => acls.decide(policy, who, operation, (resource, name)).is_allowed(),
            None => acls.allows_any(policy, who, operation, resource),
        };
        if name.is_some_and(|name| name.len() > CACHED_NAME_BYTES_MAX) {
            return decide();
        }
        let is_stale = !Arc::ptr_eq(acls, &self.cached_acls) && !planted(Bug::KeepCachedDecisions);
        if is_stale || self.cached >= CACHED_MAX {
            (self.cached_acls, self.cached) = (Arc::clone(acls), 0);
            self.cache.clear();
        }
        let (name, bit) = (name.unwrap_or(ANY_RESOURCE), 1 << operation.code());
        let table = resource as usize - AclResource::Topic as usize;
        let found = self.cache.get(who).and_then(|tables| tables[table].get(name));
        if let Some(decided) = found.filter(|it| it.known & bit != 0) {
            return decided.allowed & bit != 0;
        }
        if is_listing && found.is_none() && self.cached >= CACHED_MAX / 2 {
            return decide();
        }
        self.cached += usize::from(found.is_none());
        let is_allowed = decide();
        let decided =
            self.cache.entry(who.clone()).or_default()[table].entry(name.into()).or_default();
        decided.known |= bit;
        decided.allowed |= if is_allowed { bit } else { 0 };
        is_allowed
    }
}

/// The client of a waiting request, and the ACLs that authorized the request.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) requester: Requester,
    acls: Arc<Acls>,
}

/// What a denial means for the request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDenial {
    Refuses,
    /// The resource is left out of a listing.
    Hides,
    /// Another permission is checked next.
    FallsBack,
}

impl Context<'_> {
    /// Whether an authorizer is configured. If not, every check passes.
    #[inline]
    pub(crate) fn has_authorizer(&self) -> bool {
        self.view.settings.security.authorizer.is_some()
    }

    /// Checks a permission without which the request, or a part of it, is refused.
    #[inline]
    pub(crate) fn may(
        &mut self,
        who: &Requester,
        operation: AclOperation,
        resource: AclResource,
        name: &str,
    ) -> bool {
        !self.has_authorizer()
            || self.check(who, operation, (resource, Some(name)), OnDenial::Refuses)
    }

    /// [`Context::may`], with the error code for a denial.
    #[inline]
    pub(crate) fn denial(
        &mut self,
        who: &Requester,
        operation: AclOperation,
        resource: AclResource,
        name: &str,
    ) -> Option<ErrorCode> {
        (!self.may(who, operation, resource, name)).then_some(match resource {
            AclResource::Topic => ErrorCode::TopicAuthorizationFailed,
            AclResource::Group => ErrorCode::GroupAuthorizationFailed,
            AclResource::Cluster => ErrorCode::ClusterAuthorizationFailed,
            AclResource::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            AclResource::DelegationToken | AclResource::User => {
                ErrorCode::DelegationTokenAuthorizationFailed
            }
        })
    }

    /// Whether a request may create a topic as a side effect.
    pub(crate) fn may_create_implicitly(&mut self, who: &Requester, topic: &str) -> bool {
        self.holds_on_cluster(who, AclOperation::Create)
            || self.may(who, AclOperation::Create, AclResource::Topic, topic)
    }

    /// Records a topic that a request has created as a side effect. In a cluster, the controller
    /// records it.
    pub(crate) fn audit_implicit_creation(&mut self, who: &Requester, api: ApiKey, topic: &str) {
        if !self.view.cluster.is_member {
            self.audit_change_by(who, api.name(), || format!("created topic {topic}"));
        }
    }

    /// Notes the current ACLs for a request that may wait after it has been authorized.
    pub(crate) fn grant(&self, who: &Requester) -> Box<Grant> {
        Box::new(Grant { requester: who.clone(), acls: Arc::clone(self.image.carried.acls()) })
    }

    /// Whether the ACLs have changed since `grant`, so that its request must be authorized again.
    pub(crate) fn is_outdated(&self, grant: &Grant) -> bool {
        self.state.authorizer.is_loading || !Arc::ptr_eq(&grant.acls, self.image.carried.acls())
    }

    /// The filter for topics that a coordinator finds for `who`. `None` if nothing is hidden.
    pub(crate) fn topic_screen(&self, who: &Requester) -> Option<TopicScreen> {
        let settings = self.view.settings.security.authorizer.as_ref()?;
        (settings.enforces && !settings.policy.is_super_user(who)).then(|| TopicScreen {
            requester: who.clone(),
            allows_without_acl: settings.policy.allows_without_acl,
        })
    }

    /// [`Context::may`] for the cluster resource.
    #[inline]
    pub(crate) fn may_on_cluster(&mut self, who: &Requester, operation: AclOperation) -> bool {
        self.may(who, operation, AclResource::Cluster, CLUSTER_NAME)
    }

    /// [`Context::may`] for at least one resource of a type.
    pub(crate) fn may_on_any(
        &mut self,
        who: &Requester,
        operation: AclOperation,
        resource: AclResource,
    ) -> bool {
        !self.has_authorizer() || self.check(who, operation, (resource, None), OnDenial::Refuses)
    }

    /// Checks a permission that filters a listing. The client has not named the resource, so the
    /// decision is not audited.
    #[inline]
    pub(crate) fn sees(
        &mut self,
        who: &Requester,
        operation: AclOperation,
        resource: AclResource,
        name: &str,
    ) -> bool {
        !self.has_authorizer()
            || self.check(who, operation, (resource, Some(name)), OnDenial::Hides)
    }

    /// Checks the broader of two alternative permissions, such as CREATE on the cluster before
    /// CREATE on a topic. A denial is not audited, and holds with `authorizer.mode=log` too, so
    /// that the audit log names the narrower permission.
    #[inline]
    pub(crate) fn holds_on_cluster(&mut self, who: &Requester, operation: AclOperation) -> bool {
        let cluster = (AclResource::Cluster, Some(CLUSTER_NAME));
        !self.has_authorizer() || self.check(who, operation, cluster, OnDenial::FallsBack)
    }

    /// The operations that `who` may perform on a resource, as a response reports them (KIP-430).
    pub(crate) fn authorized_operations(
        &mut self,
        who: &Requester,
        is_requested: bool,
        resource: AclResource,
        name: &str,
    ) -> i32 {
        if !is_requested {
            return NO_OPERATIONS;
        }
        let allowed =
            resource.operations().iter().filter(|it| self.sees(who, **it, resource, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }

    /// Whether changes are recorded.
    pub(crate) fn has_audit_file(&self) -> bool {
        self.view.settings.security.audit.file.is_some()
    }

    /// Records a change in the audit log. `description` must not contain a secret.
    pub(crate) fn audit_change(&mut self, frame: &Frame<'_>, description: impl FnOnce() -> String) {
        self.audit_change_by(frame.requester, frame.api.name(), description);
    }

    /// [`Context::audit_change`] for a request that has waited.
    pub(crate) fn audit_change_by(
        &mut self,
        who: &Requester,
        api: &'static str,
        description: impl FnOnce() -> String,
    ) {
        if self.has_audit_file() {
            let event = AuditEvent::Change { api, description: bounded(&description()).to_owned() };
            self.state.authorizer.audit.record(self.now.instant, who, event);
        }
    }

    /// A node's schema registry needs no ACL on `_schemas`: CLUSTER_ACTION is enough.
    #[cold]
    fn acts_as_registry(
        &mut self,
        who: &Requester,
        operation: AclOperation,
        (resource, name): (AclResource, Option<&str>),
    ) -> bool {
        use AclOperation::{ClusterAction, Create, Describe, Read, Write};
        resource == AclResource::Topic
            && matches!(operation, Create | Describe | Read | Write)
            && name.is_some_and(|it| schemas_topic::is_guarded(self.image, &self.view.settings, it))
            && (who.is_own_registry()
                || self.view.cluster.is_member && self.holds_on_cluster(who, ClusterAction))
    }

    #[inline(never)]
    fn check(
        &mut self,
        who: &Requester,
        operation: AclOperation,
        (resource, name): (AclResource, Option<&str>),
        on_denial: OnDenial,
    ) -> bool {
        let security = &self.view.settings.security;
        let Some(settings) = &security.authorizer else { return true };
        let rules = (settings, self.image.carried.acls());
        let is_listing = on_denial == OnDenial::Hides;
        let is_allowed =
            self.state.authorizer.decide(rules, who, operation, (resource, name), is_listing);
        if !is_allowed && !is_listing && self.acts_as_registry(who, operation, (resource, name)) {
            return true;
        }
        let outcome = match on_denial {
            OnDenial::Hides => return is_allowed || !settings.enforces,
            OnDenial::FallsBack if !is_allowed => return false,
            _ if is_allowed && !security.audit.has_grants => return true,
            _ if is_allowed => AccessOutcome::Allowed,
            _ if settings.enforces => AccessOutcome::Denied,
            _ => AccessOutcome::WouldDeny,
        };
        // An empty name stands for any resource, which `*` would overstate.
        let name = bounded(name.unwrap_or_default()).to_owned();
        let event = AuditEvent::Access { outcome, operation, resource, name };
        self.state.authorizer.audit.record(self.now.instant, who, event);
        outcome != AccessOutcome::Denied
    }
}
