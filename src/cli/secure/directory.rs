//! The directory of `millstream secure`: the authority, the admin's password, and how files with
//! secrets are written.

use core::time::Duration;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::failed;
use super::settings::NODE_USER;
use crate::cli::CliError;
use crate::config::Secret;
use crate::security::rustls::crypto::aws_lc_rs::default_provider;
use crate::security::tls::authority::{Authority, Issued, Validity};
use crate::security::tls::store::{self, Passwords};

pub(super) const AUTHORITY_CERTIFICATE: &str = "ca.pem";
pub(super) const AUTHORITY_KEY: &str = "ca.key";
const ADMIN_PASSWORD: &str = "admin.password";
const AUTHORITY_DAYS: u32 = 7300;

#[derive(Debug)]
pub(in crate::cli) struct SecureDirectory {
    /// An absolute path, because settings refer to the files in it.
    pub(super) root: PathBuf,
    pub(super) authority: Authority,
    pub(in crate::cli) admin_password: Secret,
}

impl SecureDirectory {
    /// Creates an authority and a password in `path`, which must be missing or empty.
    pub(super) fn create(path: &Path) -> Result<Self, CliError> {
        if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
            bail!(
                "{} is not empty, and nothing is overwritten: choose another directory, or use \
                 `millstream secure add-node`, `issue` or `renew`",
                path.display()
            );
        }
        // Trust stores tell authorities apart by name, so each one gets its own.
        let name = format!("Millstream authority {}", random_text::<6>()?);
        let authority = Authority::create(&name, Validity::days(AUTHORITY_DAYS)).map_err(failed)?;
        let admin_password = Secret(random_text::<24>()?);
        create_secret(&path.join(ADMIN_PASSWORD), &format!("{}\n", admin_password.0))?;
        create_public(&path.join(AUTHORITY_CERTIFICATE), authority.certificate())?;
        create_secret(&path.join(AUTHORITY_KEY), authority.key())?;
        Ok(Self { root: absolute(path)?, authority, admin_password })
    }

    pub(in crate::cli) fn open(path: &Path) -> Result<Self, CliError> {
        let (key, certificate) = (read(path, AUTHORITY_KEY)?, read(path, AUTHORITY_CERTIFICATE)?);
        let authority = Authority::load(Issued { key, certificate })
            .map_err(|error| failure!("{}: {error}", path.display()))?;
        let admin_password = Secret(read(path, ADMIN_PASSWORD)?.trim().to_owned());
        Ok(Self { root: absolute(path)?, authority, admin_password })
    }

    pub(in crate::cli) fn open_or_create(path: &Path) -> Result<Self, CliError> {
        if path.join(AUTHORITY_KEY).exists() { Self::open(path) } else { Self::create(path) }
    }

    /// The file of the authority's certificate.
    pub(in crate::cli) fn trust_store(&self) -> PathBuf {
        self.root.join(AUTHORITY_CERTIFICATE)
    }

    /// A key store in PEM for the user `name`. It expires with the authority at the latest.
    pub(super) fn issue(&self, name: &str, hosts: &[&str], days: u32) -> Result<String, CliError> {
        let own = self.authority.certificate().as_bytes();
        let own = store::parse(own, &Passwords::default(), false).map_err(failed)?;
        let mut validity = Validity::days(days);
        for certificate in &own.certificates {
            let millis = certificate.facts.expires.get().try_into().unwrap_or(0);
            validity.until = validity.until.min(UNIX_EPOCH + Duration::from_millis(millis));
        }
        if validity.until < SystemTime::now() {
            bail!(
                "the authority in {} has expired: create a new one with `millstream secure init`",
                self.root.display()
            );
        }
        Ok(self.authority.issue(name, hosts, validity).map_err(failed)?.key_store())
    }

    /// A node's key store. It covers loopback too, for commands on the node's own machine.
    pub(in crate::cli) fn issue_node(&self, host: &str, days: u32) -> Result<String, CliError> {
        let mut hosts = vec![host];
        hosts.extend(["localhost", "127.0.0.1"].into_iter().filter(|other| *other != host));
        self.issue(NODE_USER, &hosts, days)
    }
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, CliError> {
    std::path::absolute(path).map_err(|error| CliError::io(path.display(), &error))
}

/// Reads a file that `secure init` has written.
pub(super) fn read(directory: &Path, name: &str) -> Result<String, CliError> {
    let path = directory.join(name);
    fs::read_to_string(&path).map_err(|error| {
        let path = path.display();
        failure!("{path}: {error}; is this the directory that `millstream secure init` wrote?")
    })
}

fn random_text<const BYTES: usize>() -> Result<String, CliError> {
    let mut bytes = [0; BYTES];
    let filled = default_provider().secure_random.fill(&mut bytes);
    filled.map_err(|_| failure!("the system provides no randomness"))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

fn create(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let write = || {
        if let Some(parent) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        }
        let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error: io::Error| CliError::io(path.display(), &error))
}

/// Creates a file that only its owner can read. Fails if it exists.
pub(super) fn create_secret(path: &Path, text: &str) -> Result<(), CliError> {
    create(path, text, 0o600)
}

pub(super) fn create_public(path: &Path, text: &str) -> Result<(), CliError> {
    create(path, text, 0o644)
}

/// Replaces a file in one step, so that a running node never reads half of it.
pub(in crate::cli) fn replace_secret(path: &Path, text: &str) -> Result<(), CliError> {
    let new = path.with_added_extension("new");
    // An interrupted run may have left the file behind. Any other failure shows in the next step.
    let _ = fs::remove_file(&new);
    create_secret(&new, text)?;
    fs::rename(&new, path).map_err(|error| CliError::io(path.display(), &error))
}
