//! `millstream quotas`.

use clap::{Args, Subcommand};

use super::bootstrap::only_sasl_user;
use super::json::Json;
use super::output::{print, print_json, print_rows};
use super::{Bootstrap, CliError, ReportArgs, units};
use crate::client::quotas::{Entity, Quotas, alter, describe};

/// Show and set the quotas of users, client ids and addresses
#[derive(Debug, Args)]
#[command(after_help = "\
Quotas:
  producer_byte_rate        bytes per second
  consumer_byte_rate        bytes per second
  request_percentage        percent of one core's time
  controller_mutation_rate  partitions created and deleted per second
  connection_creation_rate  connections per second, for addresses

--user names the user of a quota here; --sasl-user names the user who logs in.

Examples:
  millstream quotas set --client-id batch producer_byte_rate=1MiB
  millstream quotas set --default-client-id consumer_byte_rate=10MiB
  millstream quotas set --ip 10.0.0.7 connection_creation_rate=20
  millstream quotas delete --client-id batch producer_byte_rate
  millstream quotas list")]
pub(super) struct QuotasArgs {
    #[command(subcommand)]
    action: QuotasAction,
}

#[derive(Debug, Subcommand)]
enum QuotasAction {
    /// List all quotas, or those of some users, client ids or addresses
    #[command(
        mut_arg("login_user", only_sasl_user),
        after_help = "\
Examples:
  millstream quotas list
  millstream quotas list --client-id batch --json"
    )]
    List {
        #[command(flatten)]
        whose: Whose,
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Set quotas
    #[command(
        mut_arg("login_user", only_sasl_user),
        after_help = "\
Examples:
  millstream quotas set --client-id batch producer_byte_rate=1MiB
  millstream quotas set --user ann --default-client-id request_percentage=50"
    )]
    Set {
        #[command(flatten)]
        whose: Whose,
        /// The quotas; byte rates may have a unit, such as 1MiB
        #[arg(required = true, value_name = "QUOTA=NUMBER", value_parser = quota)]
        quotas: Vec<(String, f64)>,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
    /// Remove quotas
    #[command(
        mut_arg("login_user", only_sasl_user),
        after_help = "\
Example:
  millstream quotas delete --client-id batch producer_byte_rate"
    )]
    Delete {
        #[command(flatten)]
        whose: Whose,
        /// The quotas
        #[arg(required = true, value_name = "QUOTA")]
        quotas: Vec<String>,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

/// Whose quotas.
#[derive(Debug, Args)]
struct Whose {
    /// The quota of this user
    #[arg(long, value_name = "NAME", conflicts_with = "default_user")]
    user: Option<String>,
    /// The quota of every user without one of its own
    #[arg(long)]
    default_user: bool,
    /// The quota of this client id; together with a user, of that user's clients with this id
    #[arg(long, value_name = "ID", conflicts_with = "default_client_id")]
    client_id: Option<String>,
    /// The quota of every client id without one of its own
    #[arg(long)]
    default_client_id: bool,
    /// The quota of this IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["default_ip", "user", "default_user", "client_id", "default_client_id"])]
    ip: Option<String>,
    /// The quota of every IP address without one of its own
    #[arg(long, conflicts_with_all = ["user", "default_user", "client_id", "default_client_id"])]
    default_ip: bool,
}

impl Whose {
    fn entity(&self) -> Entity {
        let parts = [
            ("user", &self.user, self.default_user),
            ("client-id", &self.client_id, self.default_client_id),
            ("ip", &self.ip, self.default_ip),
        ];
        let given = parts.into_iter().filter(|(_, name, default)| name.is_some() || *default);
        given.map(|(kind, name, _)| (kind.to_owned(), name.clone())).collect()
    }

    fn one_entity(&self) -> Result<Entity, CliError> {
        let entity = self.entity();
        if entity.is_empty() {
            bail!(
                "whose quotas? Add a user, a client id or an address, such as \
                         --client-id ID or --default-user"
            );
        }
        Ok(entity)
    }
}

fn quota(text: &str) -> Result<(String, f64), String> {
    let split = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = split.ok_or("write QUOTA=NUMBER, such as producer_byte_rate=1MiB")?;
    let number = units::with_units_resolved(name, value)?;
    let value = number.parse().map_err(|_| format!("{value} is not a number"))?;
    Ok((name.to_owned(), value))
}

pub(super) fn run(args: &QuotasArgs) -> Result<(), CliError> {
    match &args.action {
        QuotasAction::List { whose, report } => {
            let found = describe(&mut report.bootstrap.cluster()?, &whose.entity())?;
            list(&found, report.json)
        }
        QuotasAction::Set { whose, quotas, bootstrap } => {
            let changes: Vec<_> =
                quotas.iter().map(|(name, value)| (name.clone(), Some(*value))).collect();
            let entity = whose.one_entity()?;
            alter(&mut bootstrap.cluster()?, &entity, &changes)?;
            print(format!("changed the quotas of {}\n", name_of(&entity)))
        }
        QuotasAction::Delete { whose, quotas, bootstrap } => {
            let changes: Vec<_> = quotas.iter().map(|name| (name.clone(), None)).collect();
            let (mut cluster, entity) = (bootstrap.cluster()?, whose.one_entity()?);
            let given = describe(&mut cluster, &entity)?;
            let given = given.into_iter().find(|quotas| quotas.entity == entity);
            let has = |name: &&String| {
                given.as_ref().is_some_and(|given| given.values.contains_key(*name))
            };
            if let Some(missing) = quotas.iter().find(|name| !has(name)) {
                let (whose, words) = (name_of(&entity), "`millstream quotas list` shows all");
                bail!("{whose} has no quota {missing} of its own; {words}");
            }
            alter(&mut cluster, &entity, &changes)?;
            print(format!("changed the quotas of {}\n", name_of(&entity)))
        }
    }
}

fn name_of(entity: &Entity) -> String {
    let part = |(kind, name): (&String, &Option<String>)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("every {kind} without its own"),
    };
    entity.iter().map(part).collect::<Vec<_>>().join(", ")
}

fn list(found: &[Quotas], json: bool) -> Result<(), CliError> {
    if json {
        return print_json(&Json::list(found.iter().map(|quotas| {
            let part = |(kind, name): (&String, &Option<String>)| {
                (kind.clone(), name.as_ref().map_or(Json::Null, Json::text))
            };
            let values =
                quotas.values.iter().map(|(name, value)| (name.clone(), Json::Real(*value)));
            Json::object([
                ("entity", Json::Object(quotas.entity.iter().map(part).collect())),
                ("quotas", Json::Object(values.collect())),
            ])
        })));
    }
    let name_in = |entity: &Entity, kind: &str| match entity.get(kind) {
        None => Json::Null,
        Some(None) => Json::text("(default)"),
        Some(Some(name)) => Json::text(name),
    };
    let rows = found.iter().flat_map(|quotas| {
        quotas.values.iter().map(move |(name, value)| {
            Json::object([
                ("user", name_in(&quotas.entity, "user")),
                ("client_id", name_in(&quotas.entity, "client-id")),
                ("ip", name_in(&quotas.entity, "ip")),
                ("quota", Json::text(name)),
                ("value", Json::Real(*value)),
            ])
        })
    });
    let none = "there are no quotas; `millstream quotas set --help` shows how to set one";
    print_rows(rows.collect(), false, none)
}
