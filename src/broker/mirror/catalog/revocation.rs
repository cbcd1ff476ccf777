//! Deletes the copies of the ACLs that the source has revoked, at the end of a round.
//!
//! No step may allow more than the source does. Grants therefore go first, and whatever else has
//! failed. A denial goes only after them, and once its resource has all denials of the source
//! and no grant for that user that the source lacks.

use std::collections::BTreeSet;

use super::CatalogRound;
use super::acls::SourceAcls;
use super::changes::{CHANGE_TIMEOUT, has_acl};
use crate::acl::{Acl, AclEffect, AclResource};
use crate::controller::{FollowingAcls, MirrorChange};
use crate::mirror::rounds::{RoundProgress, SyncFacts, SyncOutput};
use crate::types::{Instant, Uuid};

const ACLS_PER_CHANGE: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct AclRevocation {
    /// The topics whose originals this round has found at the source. The others keep their denials:
    /// those of a deleted topic are often cleaned up, while a wildcard still grants.
    pub(super) followed_topics: BTreeSet<String>,
    /// Set once no copy is left that may be revoked.
    pub(super) is_done: bool,
    /// The ACLs that the controller was asked to delete, and the end of the wait for that.
    requested: Option<(Vec<Acl>, Instant)>,
}

impl AclRevocation {
    pub(super) fn advance(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut CatalogRound,
        source: &SourceAcls,
    ) -> RoundProgress {
        if let Some((acls, expires)) = &self.requested
            && acls.iter().any(|it| has_acl(facts, it))
        {
            if facts.now.instant < *expires {
                return RoundProgress::WaitsUntil(*expires);
            }
            round.fail("the controller has not deleted the ACLs that the source has revoked");
            return RoundProgress::Ended;
        }
        let acls = self.next_acls(facts, source);
        if acls.is_empty() {
            self.is_done = true;
            return RoundProgress::Ended;
        }
        let (mirror, expires) =
            (facts.mirror.name.clone(), facts.now.instant.after(CHANGE_TIMEOUT));
        round.push(SyncOutput::Change(MirrorChange::RevokedAcls { mirror, acls: acls.clone() }));
        self.requested = Some((acls, expires));
        RoundProgress::WaitsUntil(expires)
    }

    fn next_acls(&self, facts: &SyncFacts<'_>, source: &SourceAcls) -> Vec<Acl> {
        let following = FollowingAcls::of(facts.image, facts.mirror);
        let is_revoked = |id: Uuid, acl: &Acl| following.has(id, acl) && !source.gives(acl);
        let (mut guarded, mut widened) = (BTreeSet::new(), BTreeSet::new());
        let stored = facts.image.carried.acls();
        for (_, acl) in stored.iter().filter(|(id, it)| !is_revoked(*id, it)) {
            guarded.insert((acl.resource, &acl.name));
            if acl.effect == AclEffect::Allow && !source.gives(acl) {
                widened.insert((acl.resource, &acl.name, &*acl.principal));
            }
        }
        // Without its last ACL, a resource may be open to every client.
        let stays_closed =
            |acl: &Acl| !facts.allows_without_acl || guarded.contains(&(acl.resource, &acl.name));
        let revoked = |effect| {
            let all = stored.iter().filter(move |(_, it)| it.effect == effect);
            all.filter(|(id, it)| is_revoked(*id, it) && stays_closed(it)).map(|(_, acl)| acl)
        };
        let grants = Vec::from_iter(revoked(AclEffect::Allow).take(ACLS_PER_CHANGE).cloned());
        if !grants.is_empty() {
            return grants;
        }
        let is_safe = |acl: &&Acl| {
            let wanted = source.of(acl.resource, &acl.name);
            let is_granted = |user: &str| widened.contains(&(acl.resource, &acl.name, user));
            !is_granted(&acl.principal)
                && !is_granted("User:*")
                && (acl.resource != AclResource::Topic || self.followed_topics.contains(&acl.name))
                && wanted.iter().all(|it| it.effect != AclEffect::Deny || has_acl(facts, it))
        };
        revoked(AclEffect::Deny).filter(is_safe).take(ACLS_PER_CHANGE).cloned().collect()
    }
}
