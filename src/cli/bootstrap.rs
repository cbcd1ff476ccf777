//! The options that lead a command to its cluster.

use core::time::Duration;
use std::sync::{Arc, OnceLock};

use clap::{Arg, Args, Command, FromArgMatches as _};

use super::CliError;
use super::client_settings::{ClientOptions, ClientSettings, Destination};
use crate::client::Cluster;
use crate::security::connector::Connector;

const BOOTSTRAP: &str = "127.0.0.1:9092";
/// Default timeout of administrative commands.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Default timeout of commands that read or write records, long enough to survive a broker restart.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);

/// How to reach a cluster.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Connection")]
pub struct Bootstrap {
    /// Brokers to connect to first, comma-separated [env: MILLSTREAM_BOOTSTRAP] [default:
    /// 127.0.0.1:9092]
    #[arg(
        long,
        short,
        visible_alias = "bootstrap-server",
        alias = "brokers",
        value_name = "HOST:PORT"
    )]
    bootstrap: Option<String>,
    /// Give up if no broker answers for this many seconds [default: 120 for produce, consume, verify
    /// and bench, 30 for other commands]
    #[arg(long, value_name = "SECONDS")]
    pub(super) timeout: Option<u64>,
    #[command(flatten)]
    pub(super) client: ClientOptions,
    /// Kept, as is the connector, because a pipe or a prompt gives the password only once.
    #[arg(skip)]
    settings: OnceLock<ClientSettings>,
    #[arg(skip)]
    connector: OnceLock<Arc<Connector>>,
}

/// The options of a command that asks a cluster, and prints text or JSON.
#[derive(Debug, Args)]
pub(super) struct ReportArgs {
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) bootstrap: Bootstrap,
}

impl Bootstrap {
    /// Creates a client for the bootstrap addresses.
    ///
    /// # Errors
    ///
    /// Fails if an address is malformed, or the TLS or SASL settings are invalid.
    pub fn cluster(&self) -> Result<Cluster, CliError> {
        self.with_timeout(TIMEOUT)
    }

    /// Creates a client with the longer default timeout, for commands that read or write records.
    pub(super) fn patient_cluster(&self) -> Result<Cluster, CliError> {
        self.with_timeout(LONG_TIMEOUT)
    }

    fn with_timeout(&self, default: Duration) -> Result<Cluster, CliError> {
        let mut settings = self.settings()?;
        let connector = match self.connector.get() {
            Some(connector) => connector,
            None => {
                let connector = settings.ask_for_password().and_then(|()| settings.connector())?;
                self.connector.get_or_init(|| connector)
            }
        };
        let addresses = settings.addresses().unwrap_or(BOOTSTRAP);
        let mut cluster = Cluster::secured(addresses, Arc::clone(connector))?;
        cluster.set_timeout(self.timeout.map_or(default, Duration::from_secs));
        cluster.set_warns_of_shared_address(true);
        cluster.set_awaits_first_broker(self.timeout.is_some());
        Ok(cluster)
    }

    /// The way to another cluster or registry, which shares only the timeout with this one.
    pub(super) fn of_other(&self, client: ClientOptions) -> Self {
        let (settings, connector) = Default::default();
        Self { bootstrap: None, timeout: self.timeout, client, settings, connector }
    }

    pub(super) fn addresses(&self) -> Result<String, CliError> {
        Ok(self.settings()?.addresses().unwrap_or(BOOTSTRAP).to_owned())
    }

    /// Takes the addresses from another file on the command line, which ranks below the options and
    /// their files. Returns false if those name the cluster.
    pub(super) fn fall_back_to(&mut self, addresses: &str) -> bool {
        !self.client.names_a_file()
            && self.bootstrap.get_or_insert_with(|| addresses.to_owned()) == addresses
    }

    /// Whether an option, a variable or a file gives the brokers' addresses.
    pub(super) fn names_a_cluster(&self) -> Result<bool, CliError> {
        Ok(self.settings()?.addresses().is_some())
    }

    pub(super) fn settings(&self) -> Result<ClientSettings, CliError> {
        if let Some(settings) = self.settings.get() {
            return Ok(settings.clone());
        }
        let destination = Destination::Brokers(self.bootstrap.as_deref());
        let settings = ClientSettings::gather(&self.client, destination)?;
        Ok(self.settings.get_or_init(|| settings).clone())
    }

    /// Creates a client from the connection options on an unfinished command line, for the shell's
    /// completion. It never asks for a password.
    pub(super) fn cluster_for_completion(
        mut words: impl Iterator<Item = String>,
    ) -> Option<Cluster> {
        let command = Command::new("millstream").no_binary_name(true).args_override_self(true);
        let (command, mut own) = (Self::augment_args(command), Vec::new());
        while let Some(word) = words.next() {
            let name = word.split_once('=').map_or(&*word, |(name, _)| name);
            let Some(option) = command.get_arguments().find(|it| is_named(it, name)) else {
                continue;
            };
            let has_next = option.get_action().takes_values() && name == word;
            own.push(word);
            // Bash passes `--option=value` as three words.
            own.extend(has_next.then(|| words.find(|word| word != "=")).flatten());
        }
        let settings = Self::from_arg_matches(&command.try_get_matches_from(own).ok()?).ok()?;
        let settings = settings.settings().ok()?;
        Cluster::secured(settings.addresses().unwrap_or(BOOTSTRAP), settings.connector().ok()?).ok()
    }
}

fn is_named(option: &Arg, word: &str) -> bool {
    let mut long =
        option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default());
    long.any(|name| word.strip_prefix("--") == Some(name))
        || option.get_short().is_some_and(|letter| word == format!("-{letter}"))
}

/// Leaves `--user` to a command that gives it another meaning. The login keeps `--sasl-user`.
pub(super) fn only_sasl_user(login_user: Arg) -> Arg {
    login_user.long("sasl-user").alias(None)
}
