//! Turns a file of client properties into a mirror's settings, which can name no file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::layer::{Layer, is_used};
use super::{BOOTSTRAP_SERVERS, ClientSettings, JAAS, MECHANISM, USER};
use crate::cli::serve::surroundings::Process;
use crate::cli::{CliError, text, units};
use crate::config::{
    Definition, Properties, SecurityOptions, broker_setting, is_mirror_client_property,
    mirror_setting, provided_values,
};
use crate::security::connector::{Connector, ONLY_GIVEN};
use crate::security::tls::store::{
    self, Passwords, StoreContents, StorePassword, StoredCertificate,
};

const PROTOCOL: &str = "security.protocol";
const TRUSTED: &str = "ssl.truststore.certificates";
const CHAIN: &str = "ssl.keystore.certificate.chain";
const KEY: &str = "ssl.keystore.key";
const KEY_PASSWORD: &str = "ssl.key.password";
/// The keys that a file sets as `mirror.KEY`.
const OWN_KEYS: [&str; 8] = [
    "topics",
    "groups",
    "acls",
    "skip.gaps",
    "bytes.per.second",
    "offsets.interval.ms",
    "topics.interval.ms",
    "truncation.wait.ms",
];
/// The starts of the properties that become PEM text.
const STORES: [&str; 4] =
    ["ssl.truststore.", "ssl.keystore.", "ssl.certificate.location", "ssl.key.location"];
/// The brokers declare the providers of a mirror's variables, so the file need not.
const USUAL_PROVIDERS: &str = "config.providers=file,dir,env
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";

/// It takes nothing from the options, the profile or the variables of the command's own connection.
#[derive(Default)]
pub(in crate::cli) struct MirrorFile {
    /// The mirror's settings by key. Secrets keep their variables.
    pub(in crate::cli) values: BTreeMap<String, String>,
    /// The names of the properties that a mirror has no use for.
    pub(in crate::cli) ignored: Vec<String>,
    /// The client properties with the values of their variables, for the command's own checks.
    resolved: SecurityOptions,
}

impl MirrorFile {
    pub(in crate::cli) fn read(option: &str, path: &Path) -> Result<Self, CliError> {
        let file = path.to_string_lossy();
        let bytes =
            fs::read(path).map_err(|error| CliError::io(format!("{option} {file}"), &error))?;
        // Latin-1 is no text for `decode`, and is parsed as it is.
        let bytes = text::decode(&bytes).map_or(bytes, String::into_bytes);
        let parse =
            |bytes: &[u8]| Properties::parse_bytes(&file, bytes).map_err(|it| failure!("{it}"));
        let properties = parse(&bytes)?;
        let with_providers = parse(&[&bytes[..], b"\n\n", USUAL_PROVIDERS.as_bytes()].concat())?;
        let has_providers = text::property_in(&properties, "config.providers").is_some();
        let (mut this, mut written, mut merged) =
            (Self::default(), Layer::default(), Layer::default());
        for property in properties.counting() {
            let (name, value) = (property.name.as_str(), property.value.trim());
            let origin = format!("{name} in {file}");
            if let Some(key) = name.strip_prefix("mirror.") {
                this.set_own(key, value).map_err(|problem| failure!("{origin}: {problem}"))?;
            } else if is_used(name) {
                let is_usual = !has_providers
                    && ["${file:", "${dir:", "${env:"].iter().any(|it| value.contains(it));
                let resolved = resolve(if is_usual { &with_providers } else { &properties }, name)?;
                if name != PROTOCOL {
                    written.set(name, value.to_owned(), origin.clone())?;
                }
                merged.set(name, beside(path, name, resolved), origin)?;
            } else if !name.starts_with("config.providers") {
                // The rest of a broken line may be a part of a secret.
                let is_name = !value.is_empty()
                    && name.chars().all(|it| it.is_ascii_lowercase() || "._".contains(it));
                let is_name =
                    is_name && (name.contains('.') || ["acks", "retries", "debug"].contains(&name));
                this.ignored.push(if is_name {
                    name.to_owned()
                } else {
                    format!("line {}", property.line)
                });
            }
        }
        let settings = ClientSettings { merged, addresses: BOOTSTRAP_SERVERS };
        refuse_unsupported(&settings).map_err(|problem| failure!("{option} {file}: {problem}"))?;
        this.take_client_properties(&settings, &written)?;
        Ok(this)
    }

    /// Whether the file says how to connect. Otherwise an existing mirror keeps its login.
    pub(in crate::cli) fn has_protocol(&self) -> bool {
        self.values.contains_key(PROTOCOL)
    }

    pub(in crate::cli) fn connector(&self) -> Result<Arc<Connector>, CliError> {
        let mut options = self.resolved.clone();
        options.set(ONLY_GIVEN, "true");
        Connector::new(&options).map(Arc::new).map_err(|error| CliError::Message(error.0))
    }

    fn set_own(&mut self, key: &str, value: &str) -> Result<(), String> {
        let value = match key {
            _ if !OWN_KEYS.contains(&key) => {
                return Err(format!("expected one of mirror.{}", OWN_KEYS.join(", mirror.")));
            }
            "topics" | "groups" => value.to_owned(),
            _ => units::with_units_resolved(&format!("mirror.{key}"), value)?,
        };
        self.values.insert(key.to_owned(), value);
        Ok(())
    }

    fn take_client_properties(
        &mut self,
        settings: &ClientSettings,
        written: &Layer,
    ) -> Result<(), CliError> {
        let (protocol, mut options) = (settings.protocol(), settings.security_options());
        if protocol.has_tls() {
            settings.load_key_files(&mut options)?;
            convert_stores(&mut options)?;
        }
        let applies = |key: &str| match key.split('.').next() {
            Some("ssl") => protocol.has_tls(),
            Some("sasl") => protocol.has_sasl(),
            _ => settings.merged.has_tls.is_some(),
        };
        let derived = [PROTOCOL, MECHANISM, TRUSTED, CHAIN, KEY];
        let given = settings.merged.properties.keys().map(String::as_str);
        for key in given.filter(|it| !derived.contains(it)).chain(derived) {
            let Some(value) = options.given(key) else { continue };
            if key == BOOTSTRAP_SERVERS || applies(key) && is_mirror_client_property(key) {
                let is_secret = broker_setting(&mirror_setting("any", key))
                    .is_some_and(Definition::is_sensitive);
                let variable = written.get(key).filter(|it| is_secret && it.contains("${"));
                self.values.insert(key.to_owned(), variable.unwrap_or(value).to_owned());
                self.resolved.set_as(key, value, options.written(key));
            } else if written.has(key)
                && !(applies(key) && STORES.iter().any(|it| key.starts_with(it)))
            {
                self.ignored.push(key.to_owned());
            }
        }
        Ok(())
    }
}

fn resolve(properties: &Properties, name: &str) -> Result<String, CliError> {
    let values = provided_values(properties, &Process, |it| it == name).map_err(|problem| {
        failure!(
            "{problem}; the command tests the login, so run it where the variable has its \
            value, such as on a broker"
        )
    })?;
    Ok(values.first().map_or("", |it| it.1.trim()).to_owned())
}

/// A relative path that leads nowhere starts at the file's directory, as in a profile.
fn beside(file: &Path, name: &str, value: String) -> String {
    let other = file.with_file_name("").join(&value);
    let is_there = name.ends_with(".location") && !Path::new(&value).exists() && other.is_file();
    if is_there { other.to_string_lossy().into_owned() } else { value }
}

fn refuse_unsupported(settings: &ClientSettings) -> Result<(), String> {
    const OTHERS: &str = "use a listener with PLAIN, SCRAM, OAUTHBEARER or client certificates";
    let layer = &settings.merged;
    if layer.has_tls.is_none() {
        let mut secured = layer.properties.keys().filter(|it| {
            [JAAS, USER, MECHANISM].contains(&it.as_str())
                || it.contains("password")
                || STORES.iter().any(|store| it.starts_with(store))
        });
        return secured
            .next()
            .map_or(Ok(()), |it| Err(format!("{it} needs {PROTOCOL}, such as SASL_SSL or SSL")));
    }
    if !settings.protocol().has_sasl() {
        return Ok(());
    }
    let mentions = |word| {
        layer
            .properties
            .iter()
            .any(|(name, it)| name.starts_with("sasl.") && it.value.0.contains(word))
    };
    match settings.mechanism().map(str::to_uppercase).as_deref() {
        _ if mentions("AWS_MSK_IAM") || mentions("software.amazon.msk") => {
            Err(format!("a mirror cannot log in with AWS IAM: {OTHERS}"))
        }
        Some("GSSAPI") => Err(format!("a mirror cannot log in with Kerberos (GSSAPI): {OTHERS}")),
        None => Err(format!(
            "{MECHANISM} is missing, and a mirror cannot log in with Kerberos (GSSAPI), its \
             default: {OTHERS}"
        )),
        _ if layer.properties.keys().any(|it| it.starts_with("sasl.oauthbearer.assertion.")) => {
            Err("a mirror cannot sign OAuth assertions: use a client id and a client secret"
                .to_owned())
        }
        _ => Ok(()),
    }
}

fn open_store(options: &SecurityOptions, kind: &str) -> Result<Option<StoreContents>, CliError> {
    let (location, of_store) = (format!("ssl.{kind}.location"), format!("ssl.{kind}.password"));
    let Some(path) = options.get(&location) else { return Ok(None) };
    let written = options.written(&location);
    if path.contains("-----BEGIN") {
        bail!("{written}: expected a path, but found PEM text");
    }
    let password = |name| StorePassword { text: options.get(name), setting: options.written(name) };
    let passwords = Passwords { store: password(&of_store), key: password(KEY_PASSWORD) };
    let contents = store::read_file(Path::new(path))
        .and_then(|it| store::parse(&it, &passwords, kind == "keystore"));
    match contents.map_err(|error| failure!("{written} ({path}): {error}"))? {
        it if kind == "keystore" && it.keys.is_empty() => {
            bail!("{written} ({path}): there is no private key")
        }
        it if kind == "truststore" && it.trusted.is_empty() => {
            bail!("{written} ({path}): there is no certificate")
        }
        contents => Ok(Some(contents)),
    }
}

/// Adds the contents of the stores as PEM text.
fn convert_stores(options: &mut SecurityOptions) -> Result<(), CliError> {
    let pem = |label: &str, der: &[u8]| {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
    };
    let certificate = |it: &StoredCertificate| pem("CERTIFICATE", &it.der);
    if options.get(TRUSTED).is_none()
        && let Some(store) = open_store(options, "truststore")?
    {
        options.set(TRUSTED, &String::from_iter(store.trusted.iter().map(certificate)));
    }
    if options.get(KEY).is_none()
        && let Some(store) = open_store(options, "keystore")?
    {
        let chains = store
            .keys
            .iter()
            .flat_map(|it| if it.chain.is_empty() { &store.certificates } else { &it.chain });
        options.set(CHAIN, &String::from_iter(chains.map(certificate)));
        options.set(
            KEY,
            &String::from_iter(
                store.keys.iter().map(|it| pem(it.pem_label(), it.key.secret_der())),
            ),
        );
        // The key is decrypted, so the brokers need no password for it.
        *options = core::mem::take(options).without(KEY_PASSWORD);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use millstream_testing::folder::Folder;

    use super::*;

    #[test]
    fn a_secret_keeps_its_variable_and_a_broken_line_is_not_quoted() {
        let folder = Folder::temporary();
        let variable = format!("${{file:{}/secrets:reader}}", folder.path().display());
        folder.write("secrets", "reader=top-secret");
        let login = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.username=reader\nsasl.password={variable}"
        );
        folder.write("client", &format!("{login}\nacks=all\nMIIEvQ==\n"));
        let file = MirrorFile::read("--source-config", &folder.path().join("client")).unwrap();
        assert_eq!(file.values["sasl.password"], variable);
        assert_eq!(file.connector().unwrap().password(), Some(("reader", "top-secret")));
        assert_eq!(file.ignored, ["acks", "line 5"]);
    }
}
