//! `millstream acls explain`.

use core::net::{IpAddr, Ipv4Addr};
use std::collections::BTreeSet;

use clap::Args;

use super::row;
use super::rules::{ALLOW_EVERYONE, ClusterRules, SUPER_USERS};
use super::selection::{operation, operations_of, principal, typed};
use crate::acl::{
    Acl, AclDecision, AclOperation, AclPattern, AclResource, CLUSTER_NAME, WILDCARD, host_range,
};
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, ReportArgs};
use crate::insight::acl_forms::applies;
use crate::types::{CollectTree as _, Principal, Requester};

/// Tell whether a user may perform an operation, and name the rule that decides
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream acls explain alice write topic:orders
  millstream acls explain alice read group:billing --host 10.0.0.7
  millstream acls explain alice alter cluster --json

The exit code is 3 if the operation is denied.")]
pub(super) struct ExplainArgs {
    /// The user, as NAME or User:NAME
    #[arg(value_name = "USER", value_parser = principal)]
    principal: String,
    /// The operation, such as read, write or describe-configs
    #[arg(value_parser = operation)]
    operation: AclOperation,
    /// topic:NAME, group:NAME, transactional-id:ID, delegation-token:ID, user:USER or cluster; a
    /// name alone is a topic
    #[arg(value_parser = resource)]
    resource: (AclResource, String),
    /// The client's IP address [default: one that no ACL names]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    #[command(flatten)]
    report: ReportArgs,
}

fn resource(text: &str) -> Result<(AclResource, String), String> {
    let (kind, name) = match text.split_once(':') {
        Some(parts) => parts,
        None if text.eq_ignore_ascii_case("cluster") => (text, ""),
        None => ("topic", text),
    };
    match AclResource::from_name(kind) {
        Some(AclResource::Cluster) => Ok((AclResource::Cluster, CLUSTER_NAME.to_owned())),
        Some(resource) if !name.is_empty() => Ok((resource, name.to_owned())),
        _ => Err("write topic:NAME, group:NAME, transactional-id:ID or cluster".to_owned()),
    }
}

impl ExplainArgs {
    fn decide<'a>(&self, rules: &'a ClusterRules, host: Option<IpAddr>) -> AclDecision<'a> {
        let principal = Principal::parse(&self.principal).expect("the parser adds a type");
        let host = host.map_or(Ipv4Addr::UNSPECIFIED.into(), |host| host.to_canonical());
        let resource = (self.resource.0, self.resource.1.as_str());
        rules.acls.decide(&rules.policy, &Requester { principal, host }, self.operation, resource)
    }

    /// The circumstances under which the broker decides otherwise.
    fn notes(&self, rules: &ClusterRules, decision: AclDecision<'_>) -> Vec<String> {
        let mut notes = Vec::new();
        let hosts = rules.acls.iter().map(|(_, acl)| acl.host.as_str());
        let hosts: BTreeSet<&str> = hosts.filter(|_| self.host.is_none()).collect_tree();
        let differs =
            |host: &IpAddr| self.decide(rules, Some(*host)).is_allowed() != decision.is_allowed();
        let exception = |host: &str| match host_range(host) {
            Some(range) => [range.network(), range.broadcast()]
                .iter()
                .any(differs)
                .then(|| format!("addresses in {range}")),
            None => host.parse().ok().filter(differs).map(|it| it.to_string()),
        };
        let others: BTreeSet<String> = hosts.into_iter().filter_map(exception).collect_tree();
        let others = Vec::from_iter(others);
        if !others.is_empty() {
            let (word, others) = (verdict(!decision.is_allowed()), others.join(", "));
            notes.push(format!("it is {word} from {others}; --host names the client's address"));
        }
        if decision.is_allowed() {
            return notes;
        }
        if rules.unknown.contains(&SUPER_USERS) {
            notes.push(format!(
                "the broker does not tell {SUPER_USERS}; a user named there is allowed"
            ));
        }
        if rules.unknown.contains(&ALLOW_EVERYONE) && matches!(decision, AclDecision::NoAcl { .. })
        {
            notes.push(format!(
                "the broker does not tell {ALLOW_EVERYONE}; if it is true, this is allowed"
            ));
        }
        if rules.only_logs {
            notes.push(
                "authorizer.mode is log: the broker logs the denial and serves the request".into(),
            );
        }
        notes
    }
}

fn verdict(is_allowed: bool) -> &'static str {
    if is_allowed { "allowed" } else { "denied" }
}

fn resource_text(resource: AclResource, name: &str) -> String {
    match resource {
        AclResource::Cluster => "the cluster".to_owned(),
        other => format!("{} {}", typed(other.name()), name.escape_debug()),
    }
}

pub(super) fn rule_text(acl: &Acl) -> String {
    let resource = match acl.pattern {
        AclPattern::Literal => resource_text(acl.resource, &acl.name),
        AclPattern::Prefixed => {
            format!("{} prefix {}", typed(acl.resource.name()), acl.name.escape_debug())
        }
    };
    let host = match &*acl.host {
        WILDCARD => String::new(),
        host => format!(" from {}", host.escape_debug()),
    };
    let (effect, operation) = (acl.effect.name(), acl.operation.name());
    format!("{effect} {} {operation} on {resource}{host}", acl.principal.escape_debug())
}

/// The cause of a decision, as a word for JSON and as a sentence.
fn reason(decision: AclDecision<'_>, asked: AclOperation) -> (&'static str, String) {
    match decision {
        AclDecision::SuperUser => ("super_user", format!("the user is in {SUPER_USERS}")),
        AclDecision::Rule(acl) if acl.operation == asked => {
            ("rule", format!("rule {}", rule_text(acl)))
        }
        AclDecision::Rule(acl) => {
            ("rule", format!("rule {}, which includes {}", rule_text(acl), asked.name()))
        }
        AclDecision::NoAcl { is_allowed: true } => {
            ("no_acl", format!("no ACL names the resource, and {ALLOW_EVERYONE} is true"))
        }
        AclDecision::NoAcl { is_allowed: false } => {
            ("no_acl", "no ACL names the resource".to_owned())
        }
        AclDecision::NoMatchingRule => {
            ("no_matching_rule", "the resource has ACLs, but none allows this".to_owned())
        }
    }
}

pub(super) fn run(args: &ExplainArgs) -> Result<(), CliError> {
    let (resource, name) = (args.resource.0, &args.resource.1);
    if args.operation == AclOperation::All || !applies(args.operation, resource) {
        return Err(CliError::Message(operations_of(resource)));
    }
    let rules = ClusterRules::read(&mut args.report.bootstrap.cluster()?)?;
    let decision = rules.has_authorizer.then(|| args.decide(&rules, args.host));
    let is_allowed = decision.is_none_or(AclDecision::is_allowed);
    let notes = decision.map(|it| args.notes(&rules, it)).unwrap_or_default();
    let (cause, sentence) = match decision {
        Some(decision) => reason(decision, args.operation),
        None => ("no_authorizer", "the cluster has no authorizer.class.name".to_owned()),
    };
    let printed = if args.report.json {
        let rule = match decision {
            Some(AclDecision::Rule(acl)) => row(acl),
            _ => Json::Null,
        };
        print_json(&Json::object([
            ("allowed", Json::Bool(is_allowed)),
            ("reason", Json::text(cause)),
            ("rule", rule),
            ("notes", Json::list(notes.iter().map(Json::text))),
        ]))
    } else {
        let notes: String = notes.iter().map(|note| format!("  note: {note}\n")).collect();
        print(format!(
            "{}: {} {} on {}\n  reason: {sentence}\n{notes}",
            verdict(is_allowed),
            args.principal.escape_debug(),
            args.operation.name(),
            resource_text(resource, name),
        ))
    };
    // A closed stdout would give exit code 0, so the denial comes first.
    if is_allowed { printed } else { Err(CliError::Refuted) }
}
