//! The decisions of Kafka's `StandardAuthorizer`, written without the product's code, for a set of
//! ACLs that is only partly known.

use core::net::IpAddr;

use crate::acl::{AclEffect, AclOperation, AclPattern, AclResource};
use crate::protocol::messages::metadata_records::AccessControlEntryRecord;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AclRule {
    pub(crate) resource: AclResource,
    pub(crate) pattern: AclPattern,
    pub(crate) name: &'static str,
    pub(crate) principal: String,
    pub(crate) host: String,
    pub(crate) operation: AclOperation,
    pub(crate) effect: AclEffect,
}

/// An ACL or the credential of a user. A run creates each entry at most once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum AccessEntry {
    Acl(AclRule),
    Credential(String),
}

/// A permission that a request needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question<'a> {
    pub(crate) user: &'a str,
    pub(crate) host: IpAddr,
    pub(crate) operation: AclOperation,
    pub(crate) resource: AclResource,
    pub(crate) name: &'a str,
}

impl AclRule {
    pub(super) fn is_stored_in(&self, record: &AccessControlEntryRecord<'_>) -> bool {
        (record.resource_name, record.principal, record.host)
            == (self.name, &self.principal, &self.host)
            && [record.resource_type, record.pattern_type, record.operation, record.permission_type]
                == [
                    self.resource.code(),
                    self.pattern.code(),
                    self.operation.code(),
                    self.effect.code(),
                ]
    }

    fn names(&self, asked: &Question<'_>) -> bool {
        self.resource == asked.resource
            && match self.pattern {
                AclPattern::Literal => self.name == asked.name || self.name == "*",
                AclPattern::Prefixed => asked.name.starts_with(self.name),
            }
    }

    fn applies_to(&self, asked: &Question<'_>) -> bool {
        use AclOperation::{All, Alter, Delete, Describe, Read, Write};
        let is_implied = (self.effect, asked.operation) == (AclEffect::Allow, Describe)
            && matches!(self.operation, Read | Write | Delete | Alter);
        let user = self.principal.strip_prefix("User:");
        (is_implied || self.operation == All || self.operation == asked.operation)
            && (user == Some("*") || user == Some(asked.user))
            && (self.host == "*" || self.host == asked.host.to_string())
    }
}

/// The states that may have decided a request. Bit `n` stands for entry number `n`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidates {
    /// The entries that all of these states have.
    pub(crate) certain: u128,
    /// The entries that at least one of these states has.
    pub(crate) possible: u128,
}

impl Candidates {
    /// Whether a state between the two bounds gives the answer `is_allowed`.
    pub(super) fn explain<'a>(
        self,
        entries: impl Iterator<Item = &'a AccessEntry>,
        allows_everyone: bool,
        asked: &Question<'_>,
        is_allowed: bool,
    ) -> bool {
        let (mut naming, mut allowing, mut denying) = (0, 0, 0);
        for (number, entry) in entries.enumerate() {
            let AccessEntry::Acl(rule) = entry else { continue };
            let bit = u128::from(rule.names(asked)) << number;
            naming |= bit;
            match rule.effect {
                _ if bit == 0 || !rule.applies_to(asked) => {}
                AclEffect::Allow => allowing |= bit,
                AclEffect::Deny => denying |= bit,
            }
        }
        // Take the state that is most favourable to the answer.
        let Self { certain, possible } = self;
        let (grants, others) = if is_allowed { (possible, certain) } else { (certain, possible) };
        let is_open = allows_everyone && naming & others == 0;
        is_allowed == (denying & others == 0 && (allowing & grants != 0 || is_open))
    }
}
