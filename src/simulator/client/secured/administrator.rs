//! A client that creates the probes' topic, and then creates and deletes ACLs and SCRAM users.
//!
//! It never repeats a creation, so a late request cannot undo a deletion.

use super::{Visit, begin_round, history, pick};
use crate::acl::{AclEffect, AclOperation, AclPattern, AclResource, CLUSTER_NAME};
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::prng::Prng;
use crate::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    ScramCredentialUpsertion,
};
use crate::protocol::messages::create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::security::{
    ADMINISTRATOR, AccessEntry, AccessHistory, AclRule, Entrance, USERS, VAULT, mechanism,
};

const ACLS_VERSION: i16 = 3;
const TOPICS_VERSION: i16 = 7;
/// The more entries exist, the more likely the next change is a deletion. At this number it is sure.
const STORED_MAX: u64 = 14;
/// After this many unconfirmed deletions, an entry is taken to be gone.
const DELETIONS_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct AclAdministrator {
    visit: Visit,
    has_topic: bool,
    /// The number of the entry that the pending request changes; `None` for CreateTopics.
    pending: Option<usize>,
}

fn any_rule(prng: &mut Prng, history: &AccessHistory) -> AclRule {
    use AclOperation::{All, Alter, ClusterAction, Describe, Read, Write};
    use AclPattern::{Literal, Prefixed};
    // An ACL for all topics would take from ordinary clients the topics that are open by default.
    let widest = if history.allows_everyone { (Prefixed, "v") } else { (Literal, "*") };
    let topics =
        [(Literal, VAULT), (Prefixed, VAULT), (Prefixed, "vault-"), (Prefixed, "va"), widest];
    let (resource, (pattern, name), operation) = match prng.percent(25) {
        true => {
            (AclResource::Cluster, (Literal, CLUSTER_NAME), pick(prng, &[ClusterAction, Describe]))
        }
        false => {
            let operations = [All, All, Read, Read, Write, Describe, Alter];
            (AclResource::Topic, pick(prng, &topics), pick(prng, &operations))
        }
    };
    let host = history.hosts.iter().nth(prng.below(6) as usize);
    AclRule {
        resource,
        pattern,
        name,
        principal: format!("User:{}", pick(prng, &[USERS[0], USERS[1], "*"])),
        host: host.map_or("*".to_owned(), ToString::to_string),
        operation,
        effect: if prng.percent(25) { AclEffect::Deny } else { AclEffect::Allow },
    }
}

fn create_topic(round: &mut Round) {
    let configs = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")]
        .map(|(name, value)| CreatableTopicConfig { name, value: Some(value) });
    let topics = [CreatableTopic {
        name: VAULT,
        num_partitions: 1,
        replication_factor: -1,
        configs: Array::new(&configs),
        ..Default::default()
    }];
    let topics = Array::new(&topics);
    round.send(
        TOPICS_VERSION,
        &CreateTopicsRequest { topics, timeout_ms: 1000, validate_only: false },
    );
}

fn create(round: &mut Round, entry: &AccessEntry) {
    match entry {
        AccessEntry::Acl(rule) => {
            let creations = [AclCreation {
                resource_type: rule.resource.code(),
                resource_name: rule.name,
                resource_pattern_type: rule.pattern.code(),
                principal: &rule.principal,
                host: &rule.host,
                operation: rule.operation.code(),
                permission_type: rule.effect.code(),
            }];
            round.send(ACLS_VERSION, &CreateAclsRequest { creations: Array::new(&creations) });
        }
        AccessEntry::Credential(name) => {
            let password = mechanism::password_of(name);
            let upsertions = [ScramCredentialUpsertion {
                name,
                mechanism: mechanism::CODE,
                iterations: 4096,
                salt: password.as_bytes(),
                salted_password: &[7; 32],
            }];
            let upsertions = Array::new(&upsertions);
            round.send(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() });
        }
    }
}

fn delete(round: &mut Round, entry: &AccessEntry) {
    match entry {
        AccessEntry::Acl(rule) => {
            let filters = [DeleteAclsFilter {
                resource_type_filter: rule.resource.code(),
                resource_name_filter: Some(rule.name),
                pattern_type_filter: rule.pattern.code(),
                principal_filter: Some(&rule.principal),
                host_filter: Some(&rule.host),
                operation: rule.operation.code(),
                permission_type: rule.effect.code(),
            }];
            round.send(ACLS_VERSION, &DeleteAclsRequest { filters: Array::new(&filters) });
        }
        AccessEntry::Credential(name) => {
            let deletions = [ScramCredentialDeletion { name, mechanism: mechanism::CODE }];
            let deletions = Array::new(&deletions);
            round.send(0, &AlterUserScramCredentialsRequest { deletions, ..Default::default() });
        }
    }
}

impl Script for AclAdministrator {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        if !begin_round(view, round, 12_000_000) {
            return;
        }
        self.pending = None;
        if !self.has_topic && view.prng.percent(70) {
            return create_topic(round);
        }
        let (history, prng) = (history(view.model), &mut *view.prng);
        let stored = history.entries.iter_mut().enumerate();
        let mut stored =
            Vec::from_iter(stored.filter(|(_, it)| it.may_exist() && it.deletions < DELETIONS_MAX));
        if let Some((number, it)) = stored.get_mut(prng.below(STORED_MAX) as usize) {
            (self.pending, it.deletions) = (Some(*number), it.deletions + 1);
            return delete(round, &it.entry);
        }
        let entry = match prng.percent(15) {
            true => AccessEntry::Credential(format!("user{}", history.entries.len())),
            false => AccessEntry::Acl(any_rule(prng, history)),
        };
        if history.entries.len() < AccessHistory::ENTRIES_MAX
            && history.entries.iter().all(|it| it.entry != entry)
        {
            create(round, &entry);
            self.pending = Some(history.add(entry));
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let Some(number) = self.pending else {
            let response: CreateTopicsResponse<'_> = frame.decode()?;
            let error = response.topics.iter().next().ok_or("no result")?.error_code;
            self.has_topic = error == 0 || error == ErrorCode::TopicAlreadyExists.code();
            return Ok(());
        };
        let changed = &history(view.model).entries[number];
        // A deletion that finds nothing confirms nothing: a deposed controller may have answered it.
        let (error, has_effect) = match (&changed.entry, changed.deletions) {
            (AccessEntry::Credential(_), _) => {
                let response: AlterUserScramCredentialsResponse<'_> = frame.decode()?;
                (response.results.iter().next().ok_or("no result")?.error_code, true)
            }
            (AccessEntry::Acl(_), 0) => {
                let response: CreateAclsResponse<'_> = frame.decode()?;
                (response.results.iter().next().ok_or("no result")?.error_code, true)
            }
            (AccessEntry::Acl(_), _) => {
                let response: DeleteAclsResponse<'_> = frame.decode()?;
                let result = response.filter_results.iter().next().ok_or("no result")?;
                (result.error_code, !result.matching_acls.is_empty())
            }
        };
        match ErrorCode::from_code(error) {
            Some(ErrorCode::None) if has_effect => {
                let result = history(view.model).confirm(number, self.visit.node, view.now);
                view.model.judge("applied", result);
                Ok(())
            }
            Some(ErrorCode::None | ErrorCode::ResourceNotFound) => Ok(()),
            Some(code) if code.is_retriable() => Ok(()),
            other => Err(format!("a change of {:?} got {other:?}", changed.entry)),
        }
    }

    fn is_done(&self) -> bool {
        true
    }

    fn credentials(&self) -> Option<(Entrance, &'static str)> {
        Some((Entrance::Certificate, ADMINISTRATOR))
    }

    fn arrived(&mut self, visit: Visit) {
        self.visit = visit;
    }
}
