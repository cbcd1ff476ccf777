//! The TLS and SASL options of the commands, and their environment variables.
//!
//! clap does not read the variables: they rank below the files that the command line names, and
//! help texts must not show their values.

use std::env;
use std::path::PathBuf;

use clap::Args;
use clap::builder::PossibleValuesParser;
use clap_complete::engine::ArgValueCompleter;

use super::files::complete_profile;
use super::layer::{Layer, is_used};
use super::registry::{REGISTRY_URL, USER_INFO, is_of_registry};
use super::{MECHANISM, PASSWORD, TOKEN, USER};
use crate::cli::{CliError, password};
use crate::config::{SASL_MECHANISMS, Secret, shown_argument};

/// How to secure the connections.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub(in crate::cli) struct ClientOptions {
    /// Read the addresses, TLS and SASL from ~/.config/millstream/profiles/NAME.properties [env:
    /// MILLSTREAM_PROFILE]
    #[arg(long, value_name = "NAME", add = ArgValueCompleter::new(complete_profile))]
    pub(super) profile: Option<String>,
    /// Read them from a properties file of Kafka's clients or librdkafka [env:
    /// MILLSTREAM_COMMAND_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(super) command_config: Option<PathBuf>,
    /// One TLS or SASL property of such a file; may be given several times
    #[arg(long, short = 'X', value_name = "NAME=VALUE", value_parser = property)]
    command_property: Vec<(String, Secret)>,
    /// Connect with TLS; the other --tls options imply it [env: MILLSTREAM_TLS]
    #[arg(long)]
    tls: bool,
    /// Trust these certificate authorities instead of the system's [env: MILLSTREAM_TLS_CA]
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Present this client certificate [env: MILLSTREAM_TLS_CERT]
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The certificate's private key [env: MILLSTREAM_TLS_KEY; MILLSTREAM_TLS_KEY_PASSWORD decrypts it]
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Log in as this user; a terminal is asked for a missing password [env: MILLSTREAM_USER]
    #[arg(long = "user", visible_alias = "sasl-user", value_name = "NAME")]
    login_user: Option<String>,
    /// The password, which other users of this machine can see here [env: MILLSTREAM_PASSWORD]
    #[arg(long, value_parser = secret, conflicts_with = "password_file")]
    password: Option<Secret>,
    /// Read the password from this file [env: MILLSTREAM_PASSWORD_FILE]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Log in with the bearer token in this file [env: MILLSTREAM_TOKEN_FILE, or the token in
    /// MILLSTREAM_TOKEN]
    #[arg(long, value_name = "FILE", conflicts_with = "login_user")]
    token_file: Option<PathBuf>,
    /// The SASL mechanism [default: SCRAM-SHA-256 for a user, OAUTHBEARER for a token] [env:
    /// MILLSTREAM_SASL_MECHANISM]
    #[arg(long, value_name = "NAME", ignore_case = true,
        value_parser = PossibleValuesParser::new(SASL_MECHANISMS.iter().copied()))]
    sasl_mechanism: Option<String>,
    #[arg(skip)]
    token: Option<Secret>,
    #[arg(skip)]
    tls_key_password: Option<Secret>,
    #[arg(skip)]
    registry_urls: Option<Secret>,
    #[arg(skip)]
    registry_user_info: Option<Secret>,
    /// The start of the options' names in messages.
    #[arg(skip)]
    option_prefix: &'static str,
    #[arg(skip)]
    is_environment: bool,
    /// Set for a second cluster, which must not get the first one's login.
    #[arg(skip)]
    pub(in crate::cli) ignores_environment: bool,
}

/// How to connect to the source of a copy. It gets none of the target's options and variables.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connection to the source")]
pub(in crate::cli) struct SourceOptions {
    /// Read the source's TLS settings and login from this profile
    #[arg(long, value_name = "NAME", add = ArgValueCompleter::new(complete_profile))]
    source_profile: Option<String>,
    /// Read them from a properties file, such as one with basic.auth.user.info
    #[arg(long, value_name = "FILE")]
    source_command_config: Option<PathBuf>,
    /// Trust these certificate authorities instead of the system's
    #[arg(long, value_name = "FILE")]
    source_tls_ca: Option<PathBuf>,
    /// Present this client certificate
    #[arg(long, value_name = "FILE")]
    source_tls_cert: Option<PathBuf>,
    /// The certificate's private key
    #[arg(long, value_name = "FILE", requires = "source_tls_cert")]
    source_tls_key: Option<PathBuf>,
    /// Log in as this user; a terminal is asked for a missing password
    #[arg(long, value_name = "NAME")]
    source_user: Option<String>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE", requires = "source_user")]
    source_password_file: Option<PathBuf>,
    /// Log in with the bearer token in this file
    #[arg(long, value_name = "FILE", conflicts_with = "source_user")]
    source_token_file: Option<PathBuf>,
}

impl SourceOptions {
    pub(in crate::cli) fn client_options(&self) -> Result<ClientOptions, CliError> {
        let ask = |user: &String| {
            let password = password::prompt(&format!("Password of {user} at the source"))?;
            password.map(Secret).ok_or_else(|| {
                failure!("no password for user {user}: add --source-password-file FILE")
            })
        };
        let without_password =
            self.source_user.as_ref().filter(|_| self.source_password_file.is_none());
        Ok(ClientOptions {
            profile: self.source_profile.clone(),
            command_config: self.source_command_config.clone(),
            tls_ca: self.source_tls_ca.clone(),
            tls_cert: self.source_tls_cert.clone(),
            tls_key: self.source_tls_key.clone(),
            login_user: self.source_user.clone(),
            password: without_password.map(ask).transpose()?,
            password_file: self.source_password_file.clone(),
            token_file: self.source_token_file.clone(),
            option_prefix: "source-",
            ignores_environment: true,
            ..ClientOptions::default()
        })
    }
}

fn secret(text: &str) -> Result<Secret, String> {
    Ok(Secret(text.to_owned()))
}

fn property(text: &str) -> Result<(String, Secret), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.trim().to_owned(), Secret(value.to_owned())))
}

/// The variable that stands for an option, such as `MILLSTREAM_TLS_CA` for `tls-ca`.
pub(super) fn variable_of(option: &str) -> String {
    format!("MILLSTREAM_{}", option.to_uppercase().replace('-', "_"))
}

impl ClientOptions {
    pub(in crate::cli) fn names_a_file(&self) -> bool {
        self.profile.is_some() || self.command_config.is_some()
    }

    pub(in crate::cli) fn names_a_login(&self) -> bool {
        self.login_user.is_some() || self.token_file.is_some()
    }

    /// Reads the variables. An empty one counts as unset.
    pub(super) fn from_environment() -> Result<Self, CliError> {
        let value = |option| env::var_os(variable_of(option)).filter(|value| !value.is_empty());
        let text = |option| value(option).map(|it| it.to_string_lossy().into_owned());
        let path = |option| value(option).map(PathBuf::from);
        let tls = match text("tls").map(|it| it.to_lowercase()).as_deref() {
            None | Some("0" | "false" | "no" | "off") => false,
            Some("1" | "true" | "yes" | "on") => true,
            Some(_) => bail!("MILLSTREAM_TLS: write true or false"),
        };
        Ok(Self {
            profile: text("profile"),
            command_config: path("command-config"),
            command_property: Vec::new(),
            tls,
            tls_ca: path("tls-ca"),
            tls_cert: path("tls-cert"),
            tls_key: path("tls-key"),
            login_user: text("user"),
            password: text("password").map(Secret),
            password_file: path("password-file"),
            token_file: path("token-file"),
            sasl_mechanism: text("sasl-mechanism"),
            token: text("token").map(Secret),
            tls_key_password: text("tls-key-password").map(Secret),
            registry_urls: text("registry").map(Secret),
            registry_user_info: text("registry-user-info").map(Secret),
            option_prefix: "",
            is_environment: true,
            ignores_environment: false,
        })
    }

    /// Whether `--password` or `--password-file` is given without `--user`.
    pub(in crate::cli) fn has_lone_password(&self) -> bool {
        self.login_user.is_none() && (self.password.is_some() || self.password_file.is_some())
    }

    pub(in crate::cli) fn asks_for_tls(&self) -> bool {
        self.tls || self.tls_ca.is_some() || self.tls_cert.is_some() || self.tls_key.is_some()
    }

    /// The name of an option or its variable, for messages.
    pub(super) fn written(&self, option: &str) -> String {
        if self.is_environment {
            variable_of(option)
        } else {
            format!("--{}{option}", self.option_prefix)
        }
    }

    /// Translates the options into client properties.
    pub(super) fn layer(&self) -> Result<Layer, CliError> {
        let path = |path: &Option<PathBuf>| Some(path.as_ref()?.to_string_lossy().into_owned());
        let secret = |secret: &Option<Secret>| Some(secret.as_ref()?.0.clone());
        let in_file = |option, path: &Option<PathBuf>| {
            path.as_ref().map(|path| password::read_file(&self.written(option), path)).transpose()
        };
        let mut layer = Layer::default();
        for (option, name, value) in [
            ("tls-ca", "ssl.ca.location", path(&self.tls_ca)),
            ("tls-cert", "ssl.certificate.location", path(&self.tls_cert)),
            ("tls-key", "ssl.key.location", path(&self.tls_key)),
            ("tls-key-password", "ssl.key.password", secret(&self.tls_key_password)),
            ("user", USER, self.login_user.clone()),
            ("password", PASSWORD, secret(&self.password)),
            ("password-file", PASSWORD, in_file("password-file", &self.password_file)?),
            ("token", TOKEN, secret(&self.token)),
            ("token-file", TOKEN, in_file("token-file", &self.token_file)?),
            ("registry", REGISTRY_URL, secret(&self.registry_urls)),
            ("registry-user-info", USER_INFO, secret(&self.registry_user_info)),
            ("sasl-mechanism", MECHANISM, self.sasl_mechanism.as_deref().map(str::to_uppercase)),
        ] {
            if let Some(value) = value {
                layer.set(name, value, self.written(option))?;
            }
        }
        layer.has_tls = self.asks_for_tls().then_some(true);
        layer.has_sasl = [USER, TOKEN, MECHANISM].iter().any(|it| layer.has(it)).then_some(true);
        for (name, value) in &self.command_property {
            // After a colon or a blank, the name has run into a value that contains `=`.
            let is_joined = name.contains([':', ' ']);
            if is_joined || !(is_used(name) || is_of_registry(name)) {
                let name = if is_joined { shown_argument(name) } else { name.clone() };
                bail!(
                    "-X {name}: expected bootstrap.servers, security.protocol, or a name that starts \
                     with ssl. or sasl."
                );
            }
            layer.set(name, value.0.clone(), format!("-X {name}"))?;
        }
        Ok(layer)
    }
}
