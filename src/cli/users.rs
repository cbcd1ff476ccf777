//! `millstream users`.

use std::io;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};

use super::json::Json;
use super::output::{print, print_json, print_rows};
use super::question::Consent;
use super::{Bootstrap, CliError, ReportArgs, password};
use crate::client::Cluster;
use crate::client::users::{self, UserCredentials};
use crate::security::rustls::crypto::aws_lc_rs::default_provider;
use crate::types::CollectTree as _;

/// Kafka's default. A broker shows this number for unknown users, so any other reveals that the user
/// exists.
const ITERATIONS: i32 = 4096;
const GENERATED_BYTES: usize = 24;

/// Create, list and delete the users who log in with SCRAM
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream users create alice
  millstream users create billing --generate > billing.password
  millstream users update alice --new-password-file alice.password
  millstream users list
  millstream users delete alice")]
pub(super) struct UsersArgs {
    #[command(subcommand)]
    action: UsersAction,
}

#[derive(Debug, Subcommand)]
enum UsersAction {
    /// Create a user; a terminal is asked for the password
    #[command(after_help = "\
Examples:
  millstream users create alice
  millstream users create billing --generate > billing.password
  vault read -field=password secret/alice | millstream users create alice --new-password-stdin")]
    Create {
        #[command(flatten)]
        user: UserPassword,
        /// Succeed without a change if the user exists
        #[arg(long, conflicts_with = "generate")]
        if_not_exists: bool,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
    /// Change a user's password; open connections stay logged in
    #[command(after_help = "\
Example:
  millstream users update alice --generate")]
    Update {
        #[command(flatten)]
        user: UserPassword,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
    /// List the users and their mechanisms
    #[command(after_help = "\
Example:
  millstream users list --json")]
    List {
        #[command(flatten)]
        report: ReportArgs,
    },
    /// Delete users; their ACLs and quotas remain
    #[command(after_help = "\
Examples:
  millstream users delete alice
  millstream acls delete --principal alice")]
    Delete {
        /// The users
        #[arg(required = true, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
        names: Vec<String>,
        /// Delete only the credential of this mechanism
        #[arg(long, value_name = "NAME", ignore_case = true)]
        mechanism: Option<ScramChoice>,
        /// Skip the users who do not exist
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        bootstrap: Bootstrap,
    },
}

/// A SCRAM mechanism, with Kafka's code.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ScramChoice {
    #[value(name = "SCRAM-SHA-256")]
    Sha256 = 1,
    #[value(name = "SCRAM-SHA-512")]
    Sha512 = 2,
}

fn mechanism_name(code: i8) -> String {
    let known = ScramChoice::value_variants().iter().find(|it| **it as i8 == code);
    let known = known.and_then(ValueEnum::to_possible_value);
    known.map_or_else(|| format!("mechanism {code}"), |it| it.get_name().to_owned())
}

/// A user and the source of its new password.
#[derive(Debug, Args)]
struct UserPassword {
    /// The user
    #[arg(value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Read the user's password from this file
    #[arg(long, value_name = "FILE", group = "source")]
    new_password_file: Option<PathBuf>,
    /// Read the user's password from standard input
    #[arg(long, group = "source")]
    new_password_stdin: bool,
    /// Generate a password, and print it
    #[arg(long, group = "source")]
    generate: bool,
    /// Set only the credential of this mechanism [default: both for a new user, else those it has]
    #[arg(long, value_name = "NAME", ignore_case = true)]
    mechanism: Option<ScramChoice>,
    /// Rounds of hashing, from 4096 to 16384 [default: 4096 for a new credential, else those it has]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(4096..=16384))]
    iterations: Option<i32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl UserPassword {
    /// Connects, and returns the credentials that the user has.
    fn look_up(&self, bootstrap: &Bootstrap) -> Result<(Cluster, UserCredentials), CliError> {
        let has_source =
            self.new_password_file.is_some() || self.new_password_stdin || self.generate;
        if !has_source && bootstrap.client.has_lone_password() {
            bail!(
                "--password and --password-file are for your own login: give the user's password \
                 with --new-password-file, --new-password-stdin or --generate"
            );
        }
        let mut cluster = bootstrap.cluster()?;
        let known = users::list(&mut cluster, Some(&self.name))?.remove(&self.name);
        Ok((cluster, known.unwrap_or_default()))
    }

    fn password(&self) -> Result<String, CliError> {
        if let Some(path) = &self.new_password_file {
            return password::read_file("--new-password-file", path);
        }
        if self.new_password_stdin {
            return password::read("standard input", io::stdin());
        }
        if self.generate {
            let mut bytes = [0; GENERATED_BYTES];
            let filled = default_provider().secure_random.fill(&mut bytes);
            filled.map_err(|_| failure!("the system has no random numbers"))?;
            return Ok(URL_SAFE_NO_PAD.encode(bytes));
        }
        let first = password::prompt(&format!("New password of {}", self.name.escape_debug()))?;
        let problem = match first {
            Some(first) if password::prompt("Once more")?.as_ref() == Some(&first) => {
                return Ok(first);
            }
            Some(_) => "the passwords differ; nothing was changed",
            None => "no password: add --new-password-file FILE, --new-password-stdin or --generate",
        };
        Err(CliError::Message(problem.to_owned()))
    }

    /// Sets the password of a user who has the credentials `known`.
    fn set(&self, cluster: &mut Cluster, known: &UserCredentials) -> Result<(), CliError> {
        let mechanisms: Vec<i8> = match self.mechanism {
            Some(mechanism) => vec![mechanism as i8],
            None if known.is_empty() => {
                ScramChoice::value_variants().iter().map(|it| *it as i8).collect()
            }
            None => known.keys().copied().collect(),
        };
        let iterations = |code| self.iterations.or(known.get(code).copied()).unwrap_or(ITERATIONS);
        let credentials: UserCredentials =
            mechanisms.iter().map(|it| (*it, iterations(it))).collect_tree();
        let (name, password) = (self.name.escape_debug(), self.password()?);
        users::set_password(cluster, &self.name, &password, &credentials)?;
        for kept in known.keys().filter(|it| !mechanisms.contains(it)) {
            eprintln!(
                "millstream: {} keeps the old password of user {name}",
                mechanism_name(*kept)
            );
        }
        let names: Vec<String> = mechanisms.into_iter().map(mechanism_name).collect();
        if self.json {
            return print_json(&Json::object([
                ("user", Json::text(&self.name)),
                ("mechanisms", Json::list(names.iter().map(Json::text))),
                ("password", self.generate.then(|| Json::text(&password)).into()),
            ]));
        }
        let verb = if known.is_empty() { "created" } else { "changed the password of" };
        let report = format!("{verb} user {name} ({})\n", names.join(", "));
        if !self.generate {
            return print(report);
        }
        // Standard output has only the password, so that it can be redirected to a file.
        eprint!("{report}");
        print(password + "\n")
    }
}

pub(super) fn run(args: &UsersArgs) -> Result<(), CliError> {
    match &args.action {
        UsersAction::Create { user, if_not_exists, bootstrap } => {
            let ((mut cluster, known), name) = (user.look_up(bootstrap)?, user.name.escape_debug());
            match (known.is_empty(), if_not_exists) {
                (true, _) => user.set(&mut cluster, &known),
                (false, true) => {
                    eprintln!("user {name} exists already");
                    Ok(())
                }
                (false, false) => Err(failure!(
                    "user {name} exists already; `millstream users update` changes its password"
                )),
            }
        }
        UsersAction::Update { user, bootstrap } => match user.look_up(bootstrap)? {
            (_, known) if known.is_empty() => Err(absent(&user.name)),
            (mut cluster, known) => user.set(&mut cluster, &known),
        },
        UsersAction::List { report } => list(&mut report.bootstrap.cluster()?, report.json),
        UsersAction::Delete { names, mechanism, if_exists, consent, bootstrap } => {
            delete(&mut bootstrap.cluster()?, names, *mechanism, *if_exists, *consent)
        }
    }
}

fn absent(name: &str) -> CliError {
    let name = name.escape_debug();
    failure!("there is no user {name}; `millstream users list` shows all")
}

fn list(cluster: &mut Cluster, json: bool) -> Result<(), CliError> {
    let users = users::list(cluster, None)?;
    let rows = users.iter().flat_map(|(name, credentials)| {
        credentials.iter().map(move |(mechanism, iterations)| {
            Json::object([
                ("user", Json::text(name)),
                ("mechanism", Json::text(mechanism_name(*mechanism))),
                ("iterations", (*iterations).into()),
            ])
        })
    });
    print_rows(rows.collect(), json, "there are no users; `millstream users create NAME` adds one")
}

fn delete(
    cluster: &mut Cluster,
    names: &[String],
    only: Option<ScramChoice>,
    if_exists: bool,
    consent: Consent,
) -> Result<(), CliError> {
    let mut doomed = users::list(cluster, None)?;
    if let Some(name) = names.iter().find(|name| !if_exists && !doomed.contains_key(*name)) {
        return Err(absent(name));
    }
    doomed.retain(|name, credentials| {
        credentials.retain(|mechanism, _| only.is_none_or(|only| only as i8 == *mechanism));
        names.contains(name) && !(if_exists && credentials.is_empty())
    });
    let what = |name: &String| match only {
        Some(only) => format!("{} of user {}", mechanism_name(only as i8), name.escape_debug()),
        None => format!("user {}", name.escape_debug()),
    };
    if let Some((name, _)) = doomed.iter().find(|(_, credentials)| credentials.is_empty()) {
        bail!("there is no {}", what(name));
    }
    if !doomed.is_empty() {
        consent
            .ask(&format!("Delete {}", doomed.keys().map(what).collect::<Vec<_>>().join(", ")))?;
    }
    for (name, credentials) in &doomed {
        users::delete(cluster, name, &credentials.keys().copied().collect::<Vec<_>>())?;
        print(format!("deleted {}\n", what(name)))?;
    }
    Ok(())
}
