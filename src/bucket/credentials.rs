//! Chooses the credentials for a store: those of the settings, of a file, of the environment, and
//! last of the cloud's metadata service, which is asked only if a setting allows it.

use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;

use crate::config::CloudSettings;

/// The variables of a static key, of a web identity, and of a container's metadata service.
const STATIC: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
const WEB_IDENTITY: [&str; 3] =
    ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN", "AWS_ROLE_SESSION_NAME"];
const CONTAINER: [&str; 3] = [
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];
/// Azure's kinds of credentials by object_store's names, each with the variables that it needs.
const AZURE: [(&str, &[&str]); 4] = [
    ("access_key", &["AZURE_STORAGE_ACCOUNT_KEY"]),
    ("sas_token", &["AZURE_STORAGE_SAS_TOKEN"]),
    ("workload_identity", &["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"]),
    ("client_secret", &["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"]),
];

pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn for_s3(
    builder: AmazonS3Builder,
    settings: &CloudSettings,
) -> Result<AmazonS3Builder, String> {
    if let Some((id, secret)) = &settings.key {
        return Ok(builder.with_access_key_id(id).with_secret_access_key(&secret.0));
    }
    if let Some(path) = &settings.credentials_file {
        let file = CredentialsFile(path.clone());
        return file.read().map(|_| builder.with_credentials(Arc::new(file)));
    }
    // Without the first two variables of a kind, object_store would turn to the metadata service.
    let is_complete = |names: &[&str; 3]| names[..2].iter().all(|name| variable(name).is_some());
    let names = [STATIC, WEB_IDENTITY].into_iter().find(is_complete);
    let names = names.or(settings.asks_metadata_service.then_some(CONTAINER)).ok_or(
        "there are no credentials for remote.log.storage.url: set remote.log.storage.access.key.id \
         and remote.log.storage.secret.access.key, or remote.log.storage.credentials.file, or \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         remote.log.storage.instance.credentials.enable=true",
    )?;
    Ok(names.into_iter().fold(builder, |builder, name| {
        let key: AmazonS3ConfigKey = name.to_lowercase().parse().expect("object_store knows it");
        variable(name).into_iter().fold(builder, |builder, value| builder.with_config(key, value))
    }))
}

pub(crate) fn for_google(
    builder: GoogleCloudStorageBuilder,
    settings: &CloudSettings,
) -> Result<GoogleCloudStorageBuilder, String> {
    match (&settings.credentials_file, variable("GOOGLE_APPLICATION_CREDENTIALS")) {
        (Some(path), _) => Ok(builder.with_service_account_path(path)),
        (None, Some(path)) => Ok(builder.with_application_credentials(path)),
        (None, None) if settings.asks_metadata_service => Ok(builder),
        (None, None) => Err("there are no credentials for remote.log.storage.url: set \
                             remote.log.storage.credentials.file or GOOGLE_APPLICATION_CREDENTIALS \
                             to a service account's key, or \
                             remote.log.storage.instance.credentials.enable=true"
            .to_owned()),
    }
}

/// Always names the kind of credentials, or object_store could turn to the metadata service.
pub(crate) fn for_azure(
    builder: MicrosoftAzureBuilder,
    settings: &CloudSettings,
) -> Result<MicrosoftAzureBuilder, String> {
    if let Some((account, key)) = &settings.key {
        let builder = builder.with_account(account).with_access_key(&key.0);
        return Ok(builder.with_credential_type("access_key"));
    }
    let found = AZURE.into_iter().find(|(_, names)| names.iter().all(|it| variable(it).is_some()));
    let managed: (&str, &[&str]) = ("managed_identity", &["AZURE_CLIENT_ID"]);
    let found = found.or(settings.asks_metadata_service.then_some(managed));
    let (account, (kind, names)) = variable("AZURE_STORAGE_ACCOUNT_NAME").zip(found).ok_or(
        "there are no credentials for remote.log.storage.url: set remote.log.storage.access.key.id \
         to the storage account and remote.log.storage.secret.access.key to its key, or set \
         AZURE_STORAGE_ACCOUNT_NAME together with AZURE_STORAGE_ACCOUNT_KEY, \
         AZURE_STORAGE_SAS_TOKEN or remote.log.storage.instance.credentials.enable=true",
    )?;
    let builder = builder.with_account(account).with_credential_type(kind);
    Ok(names.iter().chain(&["AZURE_AUTHORITY_HOST"]).fold(builder, |builder, name| {
        let key = name.to_lowercase().parse().expect("object_store knows it");
        variable(name).into_iter().fold(builder, |builder, value| builder.with_config(key, value))
    }))
}

/// A file like `~/.aws/credentials`. It is read for each request, so keys can be rotated.
#[derive(Debug)]
struct CredentialsFile(String);

impl CredentialsFile {
    fn read(&self) -> Result<AwsCredential, String> {
        let path = &self.0;
        let refuse = |why: &dyn core::fmt::Display| {
            format!("remote.log.storage.credentials.file {path} cannot be used: {why}")
        };
        let text = std::fs::read_to_string(path).map_err(|error| refuse(&error))?;
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        parse(&text, &profile).ok_or_else(|| {
            refuse(&format!("[{profile}] needs aws_access_key_id and aws_secret_access_key"))
        })
    }
}

/// Reads a profile. Lines before the first section belong to every profile.
fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let value = |name: &str| {
        let (mut applies, mut found) = (true, None);
        for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
            if let Some(section) = line.strip_prefix('[').and_then(|it| it.split(']').next()) {
                applies = section.trim() == profile;
            } else if let Some((key, value)) = line.split_once('=')
                && applies
                && key.trim().eq_ignore_ascii_case(name)
            {
                found = Some(value.trim().to_owned());
            }
        }
        found.filter(|value| !value.is_empty())
    };
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let failure =
            |problem: String| object_store::Error::Generic { store: "S3", source: problem.into() };
        self.read().map(Arc::new).map_err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_however_the_file_was_saved() {
        let text = "\u{feff}[other]\r\naws_access_key_id=no\r\naws_session_token=no\r\n\r\n[default]\r\n\
                    # aws_access_key_id = old\r\nAWS_ACCESS_KEY_ID = id \r\naws_secret_access_key=a=b";
        let read = parse(text, "default").unwrap();
        assert_eq!((&*read.key_id, &*read.secret_key, read.token), ("id", "a=b", None));
        assert!(parse(text, "other").is_none() && parse(text, "third").is_none());
    }
}
