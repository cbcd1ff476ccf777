//! Key stores and trust stores. The format is told by the first bytes, not by `ssl.keystore.type`,
//! because Java opens a PKCS12 file under the default type JKS too.

mod jks;
mod pem;
mod pkcs12;

use std::path::{Path, PathBuf};
use std::{env, fmt};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::certificate::CertificateFacts;
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::sasl::jaas::java_property;

const KEY: &str = "ssl.keystore.key";
const CHAIN: &str = "ssl.keystore.certificate.chain";
const KEY_STORE: &str = "ssl.keystore.location";
const TRUSTED: &str = "ssl.truststore.certificates";
const TRUST_STORE: &str = "ssl.truststore.location";
/// Where Debian, Red Hat, SUSE and Alpine keep the public authorities.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Clone, Debug)]
pub struct StoredCertificate {
    pub der: CertificateDer<'static>,
    pub facts: CertificateFacts,
}

impl StoredCertificate {
    fn parse(der: &[u8]) -> Result<Self, SecurityError> {
        Ok(Self { facts: CertificateFacts::parse(der)?, der: der.to_vec().into() })
    }
}

#[derive(Debug)]
pub struct StoredKey {
    pub key: PrivateKeyDer<'static>,
    /// Empty if the format does not tie a chain to the key.
    pub chain: Vec<StoredCertificate>,
}

impl StoredKey {
    pub fn pem_label(&self) -> &'static str {
        match self.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        }
    }
}

#[derive(Debug, Default)]
pub struct StoreContents {
    pub keys: Vec<StoredKey>,
    pub certificates: Vec<StoredCertificate>,
    /// The certificates that count if this is a trust store. As in Java, a key's own certificate
    /// does, and the rest of its chain does not.
    pub trusted: Vec<StoredCertificate>,
}

/// A password, and the setting or option that provides it.
#[derive(Clone, Copy, Default)]
pub struct StorePassword<'a> {
    pub text: Option<&'a str>,
    pub setting: &'a str,
}

impl<'a> StorePassword<'a> {
    fn of(options: &'a SecurityOptions, name: &'a str) -> Self {
        Self { text: options.get(name), setting: options.written(name) }
    }

    /// The error for `what` that this password does not open.
    fn refused(&self, what: &str) -> SecurityError {
        let setting = self.setting;
        SecurityError(match self.text {
            Some(_) => format!("{setting} is the wrong password for {what}, or that is damaged"),
            None => format!("{what} needs a password: set {setting}"),
        })
    }
}

impl fmt::Debug for StorePassword<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.setting)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Passwords<'a> {
    pub store: StorePassword<'a>,
    pub key: StorePassword<'a>,
}

impl Passwords<'_> {
    /// The password of private keys, which is the store's unless they have their own.
    fn of_keys(&self) -> &str {
        self.key.text.or(self.store.text).unwrap_or_default()
    }

    fn key_refused(&self) -> SecurityError {
        self.key.refused("the private key")
    }
}

/// Parses a store in any format. Private keys are decrypted only if `wants_keys`.
///
/// # Errors
/// The format is unknown, the store is damaged, or a password is wrong.
pub fn parse(
    bytes: &[u8],
    passwords: &Passwords<'_>,
    wants_keys: bool,
) -> Result<StoreContents, SecurityError> {
    match bytes {
        [] => Err(SecurityError("the file is empty".to_owned())),
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, passwords, wants_keys),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(SecurityError(
            "JCEKS stores are not supported: convert it with `keytool -importkeystore -srckeystore \
             FILE -srcstoretype JCEKS -destkeystore NEW.p12 -deststoretype PKCS12`"
                .to_owned(),
        )),
        // A DER sequence is a single certificate or a PKCS12 store.
        [0x30, 0x80..=0x84, ..] => match StoredCertificate::parse(bytes) {
            Ok(only) => Ok(StoreContents {
                keys: Vec::new(),
                certificates: vec![only.clone()],
                trusted: vec![only],
            }),
            Err(_) => pkcs12::parse(bytes, passwords, wants_keys),
        },
        _ => pem::parse(&String::from_utf8_lossy(bytes), passwords, wants_keys),
    }
}

/// Reads a file of at most 16 MiB.
///
/// # Errors
/// The file cannot be read, or is larger.
pub fn read_file(path: &Path) -> Result<Vec<u8>, SecurityError> {
    crate::files::read(path)
        .map_err(|error| SecurityError(format!("the file cannot be read: {error}")))
}

fn within(origin: &str) -> impl Fn(SecurityError) -> SecurityError {
    move |error| SecurityError(format!("{origin}: {error}"))
}

/// Opens the file that the setting `name` names. Returns its description for messages too.
fn open(
    options: &SecurityOptions,
    name: &str,
    passwords: &Passwords<'_>,
    wants_keys: bool,
) -> Result<Option<(String, StoreContents)>, SecurityError> {
    let Some(path) = options.get(name) else { return Ok(None) };
    let written = options.written(name);
    if path.contains("-----BEGIN") {
        // The value may be a private key, so the message does not repeat it.
        return Err(SecurityError(format!("{written}: expected a path, but found PEM text")));
    }
    let origin = format!("{written} ({path})");
    let contents = read_file(Path::new(path))
        .and_then(|bytes| parse(&bytes, passwords, wants_keys))
        .map_err(within(&origin))?;
    Ok(Some((origin, contents)))
}

/// The key store that `options` name, and its description for messages.
pub(super) fn keys(
    options: &SecurityOptions,
) -> Result<Option<(String, StoreContents)>, SecurityError> {
    let passwords = Passwords {
        store: StorePassword::of(options, "ssl.keystore.password"),
        key: StorePassword::of(options, "ssl.key.password"),
    };
    let (key_name, chain_name) = (options.written(KEY), options.written(CHAIN));
    match (options.get(KEY), options.get(CHAIN)) {
        (None, None) => open(options, KEY_STORE, &passwords, true),
        (Some(key), Some(chain)) => {
            let keys = pem::parse(key, &passwords, true).map_err(within(key_name))?.keys;
            let chain = pem::parse(chain, &passwords, false).map_err(within(chain_name))?;
            Ok(Some((format!("{key_name} and {chain_name}"), StoreContents { keys, ..chain })))
        }
        (Some(_), None) => Err(SecurityError(format!("{key_name} needs {chain_name} as well"))),
        (None, Some(_)) => Err(SecurityError(format!("{chain_name} needs {key_name} as well"))),
    }
}

/// The certificates of the trust store that `options` name, and its description for messages.
pub(super) fn trusted(
    options: &SecurityOptions,
) -> Result<Option<(String, Vec<StoredCertificate>)>, SecurityError> {
    let store = StorePassword::of(options, "ssl.truststore.password");
    let passwords = Passwords { store, key: store };
    let opened = match options.get(TRUSTED) {
        Some(text) => {
            let origin = options.written(TRUSTED);
            Some((origin.to_owned(), pem::parse(text, &passwords, false).map_err(within(origin))?))
        }
        None if options.get(TRUST_STORE).is_none()
            && let Some(java) = trust_of_java() =>
        {
            return trusted(&java);
        }
        None => open(options, TRUST_STORE, &passwords, false)?,
    };
    match opened {
        Some((origin, contents)) if contents.trusted.is_empty() => Err(SecurityError(format!(
            "{origin}: there is no certificate: add the authority's, as in `keytool -importcert \
             -file ca.pem -keystore STORE`"
        ))),
        opened => Ok(opened.map(|(origin, contents)| (origin, contents.trusted))),
    }
}

/// The JVM's default trust store, if `KAFKA_OPTS` names one.
fn trust_of_java() -> Option<SecurityOptions> {
    let mut options = SecurityOptions::default();
    let path = java_property("javax.net.ssl.trustStore").filter(|path| !path.trim().is_empty())?;
    options.set_as(TRUST_STORE, &path, "-Djavax.net.ssl.trustStore");
    if let Some(password) = java_property("javax.net.ssl.trustStorePassword") {
        options.set_as("ssl.truststore.password", &password, "-Djavax.net.ssl.trustStorePassword");
    }
    Some(options)
}

/// The public authorities that the system trusts. Empty on a system without a bundle, where every
/// handshake then reports an unknown issuer.
pub(super) fn system_bundle() -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let named = env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let bytes = match named {
        Some(path) => {
            read_file(&path).map_err(within(&format!("SSL_CERT_FILE ({})", path.display())))?
        }
        None => {
            SYSTEM_BUNDLES.iter().find_map(|it| read_file(Path::new(it)).ok()).unwrap_or_default()
        }
    };
    Ok(pem::readable_certificates(&String::from_utf8_lossy(&bytes)))
}
