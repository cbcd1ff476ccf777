//! `millstream acls`.

mod audit_log;
mod explain;
mod rules;
mod selection;
mod suggest;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};

use self::selection::AclSelection;
use super::json::Json;
use super::output::{print, print_rows};
use super::question::Consent;
use super::{Bootstrap, CliError, ReportArgs, units};
use crate::acl::{Acl, AclEffect};
use crate::client::{Cluster, acls};
use crate::insight::acl_forms::require_ranges;
use crate::protocol::ErrorCode;
use crate::types::ColdSort as _;

/// Allow and deny operations to users, and find out which rules they need
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream acls create --principal shop --producer --topic orders
  millstream acls create --principal billing --consumer --topic orders --group billing
  millstream acls list --topic orders
  millstream acls explain billing read topic:orders
  millstream acls suggest audit.log")]
pub(super) struct AclsArgs {
    #[command(subcommand)]
    action: AclsAction,
}

#[derive(Debug, Subcommand)]
enum AclsAction {
    /// Create an ACL for each combination of the principals, hosts, resources and operations
    #[command(after_help = "\
Examples:
  millstream acls create --principal shop --producer --topic orders --transactional-id shop-1
  millstream acls create --principal billing --consumer --prefix --topic orders. --group billing-
  millstream acls create --principal ops --operation describe,describe-configs --cluster --topic '*'
  millstream acls create --principal '*' --deny --host 10.0.0.7 --operation all --topic '*'")]
    Create(AclChange),
    /// List all ACLs, or those that match the options
    ///
    /// A named resource also finds the wildcards and prefixes that cover it.
    #[command(after_help = "\
Examples:
  millstream acls list
  millstream acls list --principal billing --topic orders --json")]
    List {
        #[command(flatten)]
        selection: AclSelection,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Delete the ACLs that match the options
    ///
    /// The options of `create` delete the ACLs that they have created; an omitted one matches everything. Rules
    /// that deny are deleted only with --deny or --all.
    #[command(after_help = "\
Examples:
  millstream acls delete --principal shop --producer --topic orders
  millstream acls delete --principal billing --dry-run")]
    Delete {
        /// Both the rules that allow and those that deny; without other options, all ACLs
        #[arg(long, conflicts_with = "deny")]
        all: bool,
        /// Succeed if no ACL matches
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        change: AclChange,
    },
    Explain(explain::ExplainArgs),
    Suggest(suggest::SuggestArgs),
}

#[derive(Debug, Args)]
struct AclChange {
    #[command(flatten)]
    selection: AclSelection,
    /// Show the ACLs, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the ACLs as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub(super) fn run(args: &AclsArgs) -> Result<(), CliError> {
    match &args.action {
        AclsAction::Create(change) => create(change),
        AclsAction::List { selection, report } => {
            let acls = existing(&mut report.bootstrap.cluster()?)?;
            let none = match acls.is_empty() {
                true => "there are no ACLs; `millstream acls create --help` shows how to add one",
                false => "no ACL matches",
            };
            print_rows(
                rows(acls.iter().filter(|acl| selection.matches(acl, true))),
                report.json,
                none,
            )
        }
        AclsAction::Delete { all, if_exists, consent, change } => {
            delete(change, *all, *if_exists, *consent)
        }
        AclsAction::Explain(args) => explain::run(args),
        AclsAction::Suggest(args) => suggest::run(args),
    }
}

fn existing(cluster: &mut Cluster) -> Result<BTreeSet<Acl>, CliError> {
    acls::list(cluster).map_err(|error| match error.code() {
        Some(ErrorCode::SecurityDisabled) => failure!(
            "the cluster has no ACLs, and allows everything: start its nodes with \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer and \
             super.users"
        ),
        _ => error.into(),
    })
}

fn create(change: &AclChange) -> Result<(), CliError> {
    let mut new = change.selection.acls()?;
    let cluster = &mut change.bootstrap.cluster()?;
    let known = existing(cluster)?;
    if new.iter().any(Acl::has_host_range) {
        require_ranges(cluster)?;
    }
    // Existing ACLs are sent too. One that a mirror has copied then stays when its source revokes it.
    if !change.dry_run && !new.is_empty() {
        acls::create(cluster, &new)?;
    }
    new.retain(|acl| !known.contains(acl));
    report(change, &new, ["created", "would create"], "these ACLs exist already")
}

fn delete(
    change: &AclChange,
    all: bool,
    if_exists: bool,
    consent: Consent,
) -> Result<(), CliError> {
    let selection = &change.selection;
    if selection.is_empty() && !all {
        bail!("which ACLs? Add --principal, a resource such as --topic, or --all");
    }
    let cluster = &mut change.bootstrap.cluster()?;
    let matching = existing(cluster)?.into_iter().filter(|acl| selection.matches(acl, false));
    let (doomed, kept): (Vec<Acl>, Vec<Acl>) =
        matching.partition(|acl| all || selection.deny || acl.effect == AclEffect::Allow);
    if !kept.is_empty() {
        eprintln!(
            "millstream: kept {}; --deny deletes denials",
            units::count(kept.len() as u64, "denial")
        );
    }
    if doomed.is_empty() && !if_exists {
        bail!("no ACL matches; `millstream acls list` shows all");
    }
    if !change.dry_run && !doomed.is_empty() {
        let table = Json::List(rows(&doomed)).table().unwrap_or_default();
        consent.ask(&format!("{table}Delete {}", units::count(doomed.len() as u64, "ACL")))?;
        acls::delete(cluster, &doomed)?;
    }
    report(change, &doomed, ["deleted", "would delete"], "no ACL matches")
}

/// Prints the ACLs of a change. The second of `verbs` is for a dry run.
fn report(change: &AclChange, acls: &[Acl], verbs: [&str; 2], none: &str) -> Result<(), CliError> {
    if !change.json && !acls.is_empty() {
        let verb = verbs[usize::from(change.dry_run)];
        print(format!("{verb} {}:\n", units::count(acls.len() as u64, "ACL")))?;
    }
    print_rows(rows(acls), change.json, none)
}

/// The rows of a table, by principal.
fn rows<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> Vec<Json> {
    let mut acls: Vec<&Acl> = acls.into_iter().collect();
    acls.cold_sort_by_key(|acl| &acl.principal);
    acls.into_iter().map(row).collect()
}

fn row(acl: &Acl) -> Json {
    Json::object([
        ("principal", Json::text(&acl.principal)),
        ("host", Json::text(&acl.host)),
        ("permission", Json::text(acl.effect.name())),
        ("operation", Json::text(acl.operation.name())),
        ("resource_type", Json::text(acl.resource.name())),
        ("pattern", Json::text(acl.pattern.name())),
        ("resource_name", Json::text(&acl.name)),
    ])
}
