//! The addresses, TLS and SASL settings with which a command connects.
//!
//! The sources, in descending rank: options, the files that options name, environment variables, and
//! the files that variables name. A forgotten `MILLSTREAM_BOOTSTRAP` therefore cannot send the command
//! or the credentials of `--profile` to another cluster.

mod files;
mod layer;
mod mirror_file;
mod options;
mod registry;

use std::sync::Arc;
use std::{env, fs};

pub(super) use self::files::profile_path;
use self::layer::Layer;
pub(super) use self::mirror_file::MirrorFile;
pub(super) use self::options::{ClientOptions, SourceOptions};
use super::{CliError, password};
use crate::config::{SecurityOptions, SecurityProtocol};
use crate::security::connector::Connector;
use crate::security::sasl::PasswordLogin;

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
const ADMIN_ADDRESS: &str = "admin.address";
const ADMIN_TOKEN: &str = "admin.login.token";
const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
const USER: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
const TOKEN: &str = "sasl.oauthbearer.token";

fn takes_password(mechanism: &str) -> bool {
    mechanism == "PLAIN" || mechanism.starts_with("SCRAM-")
}

/// The kind of port that a command connects to, with the addresses from its command line.
#[derive(Clone, Copy, Debug)]
pub(super) enum Destination<'a> {
    Brokers(Option<&'a str>),
    AdminPorts(Option<&'a str>),
}

/// The client properties of all sources together.
#[derive(Clone, Debug)]
pub(super) struct ClientSettings {
    merged: Layer,
    /// The property that holds the addresses of the destination.
    addresses: &'static str,
}

impl ClientSettings {
    pub(super) fn gather(options: &ClientOptions, to: Destination<'_>) -> Result<Self, CliError> {
        let (option, addresses, given) = match to {
            Destination::Brokers(given) => ("bootstrap", BOOTSTRAP_SERVERS, given),
            Destination::AdminPorts(given) => ("admin", ADMIN_ADDRESS, given),
        };
        let mut environment = ClientOptions::from_environment()?;
        // Another cluster's file must not fill the gaps of the file on the command line.
        if options.profile.is_some() || options.command_config.is_some() {
            (environment.profile, environment.command_config) = (None, None);
        }
        let variable = env::var(options::variable_of(option)).ok();
        let mut merged = Layer::default();
        let lower = (!options.ignores_environment).then_some((&environment, variable.as_deref()));
        for (source, given) in [(options, given)].into_iter().chain(lower) {
            let mut layer = source.layer()?;
            if let Some(given) = given {
                layer.set(addresses, given.to_owned(), source.written(option))?;
            }
            merged.complete_from(layer);
            if let Some(path) = &source.command_config {
                merged.complete_from(files::read_file(&source.written("command-config"), path)?);
            }
            if let Some(name) = &source.profile {
                merged.complete_from(files::read_profile(&source.written("profile"), name)?);
            }
        }
        let settings = Self { merged, addresses };
        // The user of a login with a password may still come from a JAAS file.
        let has_login =
            settings.protocol().has_sasl() && settings.mechanism().is_some_and(takes_password);
        if options.has_lone_password()
            && !has_login
            && !settings.merged.has(USER)
            && !settings.merged.has(JAAS)
        {
            bail!("the password needs its user: add --user NAME");
        }
        Ok(settings)
    }

    /// The comma-separated addresses of the destination.
    pub(super) fn addresses(&self) -> Option<&str> {
        self.merged.get(self.addresses)
    }

    /// The addresses of admin ports, for a command whose destination is the brokers.
    pub(super) fn admin_addresses(&self) -> Option<String> {
        let variable = || env::var(options::variable_of("admin")).ok();
        self.merged.get(ADMIN_ADDRESS).map(str::to_owned).or_else(variable)
    }

    /// The comma-separated addresses of brokers, whatever the destination is.
    pub(super) fn broker_addresses(&self) -> Option<String> {
        let variable = || env::var(options::variable_of("bootstrap")).ok();
        self.merged.get(BOOTSTRAP_SERVERS).map(str::to_owned).or_else(variable)
    }

    /// The bearer token for admin ports.
    pub(super) fn admin_token(&self) -> Option<&str> {
        self.merged.get(TOKEN).or(self.merged.get(ADMIN_TOKEN)).filter(|token| !token.is_empty())
    }

    pub(super) fn has_tls(&self) -> bool {
        self.merged.has_tls == Some(true)
    }

    pub(super) fn enable_tls(&mut self) {
        self.merged.has_tls = Some(true);
    }

    fn protocol(&self) -> SecurityProtocol {
        match (self.has_tls(), self.merged.has_sasl == Some(true)) {
            (false, false) => SecurityProtocol::Plaintext,
            (true, false) => SecurityProtocol::Tls,
            (false, true) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslTls,
        }
    }

    fn mechanism(&self) -> Option<&str> {
        let usual = [(USER, "SCRAM-SHA-256"), (TOKEN, "OAUTHBEARER")];
        let usual = usual.into_iter().find(|(name, _)| self.merged.has(name));
        self.merged.get(MECHANISM).or(usual.map(|(_, mechanism)| mechanism))
    }

    /// Asks the terminal for the password if the login needs one and no source has it.
    pub(super) fn ask_for_password(&mut self) -> Result<(), CliError> {
        if !self.protocol().has_sasl() {
            return Ok(());
        }
        let login = PasswordLogin::incomplete(&self.security_options());
        let Some(login) = login.map_err(|error| CliError::Message(error.0))? else { return Ok(()) };
        let user = match (&login.user, login.jaas_origin()) {
            (Some(user), _) => user.escape_debug().to_string(),
            (None, Some(origin)) => {
                bail!("{origin} needs the options username and password; or add --user NAME")
            }
            (None, None) => bail!("the login needs a user: add --user NAME"),
        };
        let password = password::prompt(&format!("Password of {user}"))?.ok_or_else(|| {
            failure!(
                "no password for user {user}: add --password-file FILE, or set MILLSTREAM_PASSWORD"
            )
        })?;
        self.merged.set(PASSWORD, password, "the password".to_owned())
    }

    fn security_options(&self) -> SecurityOptions {
        let mut options = SecurityOptions::default();
        for (name, property) in &self.merged.properties {
            options.set_as(name, &property.value.0, &property.written);
        }
        options.set("security.protocol", self.protocol().name());
        if let Some(mechanism) = self.mechanism().filter(|_| !self.merged.has(MECHANISM)) {
            options.set_as(MECHANISM, mechanism, "--sasl-mechanism");
        }
        options
    }

    /// Loads the stores and credentials.
    pub(super) fn connector(&self) -> Result<Arc<Connector>, CliError> {
        let mut options = self.security_options();
        if self.has_tls() {
            self.load_key_files(&mut options)?;
        }
        Connector::new(&options).map(Arc::new).map_err(|error| CliError::Message(error.0))
    }

    /// Turns separate files for the certificate and its key into Kafka's properties. A certificate
    /// file without a key file is a key store.
    fn load_key_files(&self, options: &mut SecurityOptions) -> Result<(), CliError> {
        let given = |name| self.merged.properties.get(name).filter(|_| self.merged.has(name));
        let (certificate, key) = (given("ssl.certificate.location"), given("ssl.key.location"));
        if key.is_none() && !self.merged.has("ssl.keystore.key") {
            if let Some(store) = certificate {
                options.set_as("ssl.keystore.location", &store.value.0, &store.written);
            }
            return Ok(());
        }
        let chain = "ssl.keystore.certificate.chain";
        if let Some(key) = key.filter(|_| certificate.is_none() && !self.merged.has(chain)) {
            let option = &key.written;
            bail!("{option} needs its certificate: add --tls-cert");
        }
        options.set("ssl.keystore.type", "PEM");
        for (name, file) in [(chain, certificate), ("ssl.keystore.key", key)] {
            let Some(file) = file else { continue };
            let written = format!("{} {}", file.written, file.value.0);
            let bytes = fs::read(&file.value.0).map_err(|error| CliError::io(&written, &error))?;
            options.set_as(name, &String::from_utf8_lossy(&bytes), &written);
        }
        Ok(())
    }
}
