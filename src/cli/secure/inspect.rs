//! `millstream secure inspect`.

use std::fs;
use std::path::PathBuf;

use clap::Args;

use crate::cli::CliError;
use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::security::tls::store::{self, Passwords, StorePassword};
use crate::security::tls::{CertificateFacts, MappingRules};

/// Show the certificates of a PEM, PKCS12 or JKS file: their principals, hosts and expiry
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream secure inspect client.pem --rules 'RULE:^CN=([^,]+).*$/$1/,DEFAULT'
  millstream secure inspect broker.p12 --password-file store.password --json")]
pub(super) struct InspectStoreArgs {
    /// A certificate, key store or trust store
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// A file with the store's password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The listener's ssl.principal.mapping.rules
    #[arg(long, value_name = "RULES", default_value = "DEFAULT")]
    rules: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &InspectStoreArgs) -> Result<(), CliError> {
    let rules = MappingRules::parse(&args.rules).map_err(|error| failure!("--rules: {error}"))?;
    let read = |path: &PathBuf| {
        fs::read_to_string(path).map_err(|error| CliError::io(path.display(), &error))
    };
    let password = args.password_file.as_ref().map(read).transpose()?;
    let text = password.as_deref().map(|text| text.trim_end_matches(['\r', '\n']));
    let store = StorePassword { text, setting: "--password-file" };
    let file = args.file.display();
    let contents = store::read_file(&args.file)
        .and_then(|bytes| store::parse(&bytes, &Passwords { store, key: store }, false))
        .map_err(|error| failure!("{file}: {error}"))?;
    if contents.certificates.is_empty() {
        bail!("{file}: there is no certificate");
    }
    let all = contents.certificates.iter().map(|it| {
        let principal = rules.apply(&it.facts.subject).map(|name| format!("User:{name}"));
        (&it.facts, principal)
    });
    if args.json {
        return print_json(&Json::list(all.map(|(facts, principal)| json(facts, principal))));
    }
    print(all.map(|(facts, principal)| lines(facts, principal)).collect::<Vec<_>>().join("\n"))
}

fn json(facts: &CertificateFacts, principal: Option<String>) -> Json {
    Json::object([
        ("subject", Json::text(&facts.subject)),
        ("principal", principal.map_or(Json::Null, Json::Text)),
        ("issuer", Json::text(&facts.issuer)),
        ("hosts", Json::list(facts.hosts().into_iter().map(Json::Text))),
        ("valid_from", Json::Text(facts.valid_from.to_rfc3339())),
        ("expires", Json::Text(facts.expires.to_rfc3339())),
        ("valid_now", Json::Bool(facts.is_current())),
        ("authority", Json::Bool(facts.is_authority)),
        ("version", Json::Number(facts.version.into())),
    ])
}

fn lines(facts: &CertificateFacts, principal: Option<String>) -> String {
    let state = if facts.is_current() { "" } else { " (not valid now)" };
    let kind = match (facts.is_authority, facts.version) {
        (true, _) => "an authority",
        (false, 3) => "a server or client",
        (false, _) => "X.509 version 1, which Millstream refuses from a peer",
    };
    let (from, until) = (facts.valid_from.to_rfc3339(), facts.expires.to_rfc3339());
    let fields = [
        ("subject", facts.subject.clone()),
        ("principal", principal.unwrap_or_else(|| "none: no rule matches".to_owned())),
        ("issuer", facts.issuer.clone()),
        ("hosts", facts.hosts().join(", ")),
        ("valid", format!("from {from} until {until}{state}")),
        ("kind", kind.to_owned()),
    ];
    let line = |(name, value): &(&str, String)| {
        // A certificate must not send control sequences to the terminal.
        format!("{name:<11}{}\n", value.replace(char::is_control, "\u{fffd}"))
    };
    fields.iter().filter(|(_, value)| !value.is_empty()).map(line).collect()
}
