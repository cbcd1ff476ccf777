//! The options that describe ACLs, to create them or to find existing ones.

use std::collections::BTreeSet;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCompleter;

use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource, CLUSTER_NAME, WILDCARD};
use crate::cli::CliError;
use crate::cli::names::{complete_group, complete_topic, complete_transactional_id};
use crate::insight::acl_forms::{applies, is_host, is_principal, matches_names, normal_host};
use crate::types::CollectTree as _;

/// Who may do what on which resources.
#[derive(Debug, Default, PartialEq, Args)]
pub(super) struct AclSelection {
    /// A user, as NAME or User:NAME; '*' is every user. All options with a value may be repeated
    #[arg(long, value_name = "USER", value_parser = principal)]
    principal: Vec<String>,
    /// Only for clients at this IP address, or in a range such as 10.0.0.0/8
    #[arg(long, value_name = "ADDRESS")]
    host: Vec<String>,
    /// Rules that deny; a denial wins over every rule that allows
    #[arg(long)]
    pub(super) deny: bool,
    /// A topic; '*' is every topic
    #[arg(long, short, value_name = "NAME", add = ArgValueCompleter::new(complete_topic))]
    topic: Vec<String>,
    /// A consumer group
    #[arg(long, short, value_name = "NAME", add = ArgValueCompleter::new(complete_group))]
    group: Vec<String>,
    /// A transactional id
    #[arg(long, value_name = "ID", add = ArgValueCompleter::new(complete_transactional_id))]
    transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// A delegation token
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    delegation_token: Vec<String>,
    /// A user for whom delegation tokens are created or described
    #[arg(long, value_name = "USER")]
    user_principal: Vec<String>,
    /// The names are prefixes: each stands for all resources whose names start with it
    #[arg(long, alias = "prefixed")]
    prefix: bool,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action,
    /// idempotent-write, create-tokens, describe-tokens, two-phase-commit or all; comma-separated
    #[arg(long, short, value_name = "OPERATION", value_delimiter = ',', value_parser = operation)]
    operation: Vec<AclOperation>,
    /// The operations of a producer: write, describe and create on the topics, and write and describe
    /// on the transactional ids
    #[arg(long)]
    producer: bool,
    /// The operations of a consumer: read and describe on the topics, and read on the groups
    #[arg(long)]
    consumer: bool,
    /// Add idempotent-write on the cluster, which only brokers before Kafka 2.8 ask of a producer
    #[arg(long, requires = "producer")]
    idempotent: bool,
}

/// Parses a principal. A name without a type is a user's.
pub(super) fn principal(text: &str) -> Result<String, String> {
    match text.split_once(':') {
        _ if text.is_empty() => Err("write NAME or User:NAME".to_owned()),
        Some(_) => Ok(text.to_owned()),
        None => Ok(format!("User:{text}")),
    }
}

pub(super) fn operation(text: &str) -> Result<AclOperation, String> {
    AclOperation::from_name(text.trim())
        .ok_or_else(|| format!("expected one of {}", listed(AclOperation::ALL)))
}

/// Kafka's name of an operation or a resource type, as it is typed here.
pub(super) fn typed(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

fn listed(operations: &[AclOperation]) -> String {
    operations.iter().map(|it| typed(it.name())).collect::<Vec<_>>().join(", ")
}

/// The option that names resources of a type.
pub(super) fn option_of(resource: AclResource) -> String {
    match resource {
        AclResource::User => "--user-principal".to_owned(),
        other => format!("--{}", typed(other.name())),
    }
}

/// The error for a resource that none of the given operations applies to.
pub(super) fn operations_of(resource: AclResource) -> String {
    format!("the operations of {} are {}", typed(resource.name()), listed(resource.operations()))
}

impl AclSelection {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn resources(&self) -> impl Iterator<Item = (AclResource, AclPattern, &str)> {
        let pattern = if self.prefix { AclPattern::Prefixed } else { AclPattern::Literal };
        let named = [
            (AclResource::Topic, &self.topic),
            (AclResource::Group, &self.group),
            (AclResource::TransactionalId, &self.transactional_id),
            (AclResource::DelegationToken, &self.delegation_token),
            (AclResource::User, &self.user_principal),
        ];
        let named = named.into_iter().flat_map(move |(resource, names)| {
            names.iter().map(move |name| (resource, pattern, name.as_str()))
        });
        let cluster = (AclResource::Cluster, AclPattern::Literal, CLUSTER_NAME);
        named.chain((self.cluster || self.idempotent).then_some(cluster))
    }

    /// The operations on one type of resource, from the roles and from `--operation`.
    fn operations(&self, resource: AclResource) -> BTreeSet<AclOperation> {
        use AclOperation::{Create, Describe, IdempotentWrite, Read, Write};
        let roles: [(bool, AclResource, &[AclOperation]); 5] = [
            (self.producer, AclResource::Topic, &[Write, Describe, Create]),
            (self.producer, AclResource::TransactionalId, &[Write, Describe]),
            (self.idempotent, AclResource::Cluster, &[IdempotentWrite]),
            (self.consumer, AclResource::Topic, &[Read, Describe]),
            (self.consumer, AclResource::Group, &[Read]),
        ];
        let roles = roles.into_iter().filter(|(is_given, of, _)| *is_given && *of == resource);
        // Both roles need DESCRIBE, so the denial of one role leaves it alone.
        let of_roles = roles.flat_map(|it| it.2).filter(|it| !(self.deny && **it == Describe));
        // `--idempotent` alone does not extend `--operation` to the cluster.
        let is_named = resource != AclResource::Cluster || self.cluster || !self.idempotent;
        let named = self.operation.iter().filter(|it| is_named && applies(**it, resource));
        of_roles.chain(named).copied().collect_tree()
    }

    fn has_operations(&self) -> bool {
        self.producer || self.consumer || !self.operation.is_empty()
    }

    /// The ACLs to create.
    pub(super) fn acls(&self) -> Result<Vec<Acl>, CliError> {
        self.check_principals().and_then(|()| self.check_resources()).map_err(CliError::Message)?;
        let mut hosts: Vec<String> = self.host.iter().map(|host| normal_host(host)).collect();
        hosts.extend(hosts.is_empty().then(|| WILDCARD.to_owned()));
        let effect = if self.deny { AclEffect::Deny } else { AclEffect::Allow };
        let mut acls = BTreeSet::new();
        for (resource, pattern, name) in self.resources() {
            for operation in self.operations(resource) {
                for principal in &self.principal {
                    acls.extend(hosts.iter().map(|host| Acl {
                        resource,
                        pattern,
                        name: name.to_owned(),
                        principal: principal.clone(),
                        host: host.clone(),
                        operation,
                        effect,
                    }));
                }
            }
        }
        Ok(acls.into_iter().collect())
    }

    /// Rejects principals and hosts that no client can have.
    fn check_principals(&self) -> Result<(), String> {
        if self.principal.is_empty() {
            return Err("for whom? Add --principal USER".to_owned());
        }
        if let Some(principal) = self.principal.iter().find(|it| !is_principal(it)) {
            return Err(format!("--principal {principal}: write NAME or User:NAME"));
        }
        match self.host.iter().find(|host| !is_host(host)) {
            Some(host) => {
                Err(format!("--host {host}: write an IP address, or a range such as 10.0.0.0/8"))
            }
            None => Ok(()),
        }
    }

    /// Rejects options that would have no effect.
    fn check_resources(&self) -> Result<(), String> {
        if (self.producer || self.consumer) && self.topic.is_empty() {
            return Err("--producer and --consumer need --topic NAME".to_owned());
        }
        if self.consumer && !self.deny && self.group.is_empty() {
            return Err(
                "--consumer needs --group NAME; without a group, use --operation read".to_owned()
            );
        }
        if self.resources().next().is_none() {
            return Err("on what? Add --topic, --group, --transactional-id or --cluster".to_owned());
        }
        if !self.has_operations() {
            return Err("which operations? Add --producer, --consumer or --operation".to_owned());
        }
        for (resource, pattern, name) in self.resources() {
            let option = option_of(resource);
            if !matches_names(resource, pattern, name) {
                return Err(format!(
                    "{option} {name:?} matches nothing: write a name, '*' for all, or the start of \
                     names with --prefix"
                ));
            }
            if self.operations(resource).is_empty() {
                return Err(format!(
                    "no operation applies to {option}: {}",
                    operations_of(resource)
                ));
            }
        }
        let is_used = |it: &&AclOperation| self.resources().any(|(of, ..)| applies(**it, of));
        match self.operation.iter().find(|it| !is_used(it)) {
            Some(unused) => {
                Err(format!("{} applies to none of these resources", typed(unused.name())))
            }
            None => Ok(()),
        }
    }

    /// Whether an ACL has all the properties that the options name. `is_wide` adds the wildcards and
    /// prefixes that cover the named resources.
    pub(super) fn matches(&self, acl: &Acl, is_wide: bool) -> bool {
        let covers = |name: &str| match acl.pattern {
            AclPattern::Literal => acl.name == WILDCARD,
            AclPattern::Prefixed => name.starts_with(&acl.name),
        };
        let is_it = |(resource, pattern, name): (AclResource, AclPattern, &str)| {
            resource == acl.resource
                && ((pattern == acl.pattern && name == acl.name) || (is_wide && covers(name)))
        };
        let has_resource = match self.resources().next() {
            Some(_) => self.resources().any(is_it),
            None => !self.prefix || acl.pattern == AclPattern::Prefixed,
        };
        has_resource
            && (self.principal.is_empty() || self.principal.contains(&acl.principal))
            && (self.host.is_empty()
                || self.host.iter().any(|it| normal_host(it) == normal_host(&acl.host)))
            && (!self.has_operations() || self.operations(acl.resource).contains(&acl.operation))
            && (!self.deny || acl.effect == AclEffect::Deny)
    }
}
