//! A small certificate authority. Keys are ECDSA P-256, which every Kafka client supports and which
//! makes handshakes cheap.

use core::fmt;
use core::time::Duration;
use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::ServerName;

use super::store;
use crate::SecurityError;

const DAY: Duration = Duration::from_secs(86_400);
/// The end of the year 9999, the latest time in a certificate.
const TIME_MAX: Duration = Duration::from_secs(253_402_300_799);

#[derive(Clone, Copy, Debug)]
pub struct Validity {
    pub from: SystemTime,
    pub until: SystemTime,
}

impl Validity {
    /// Valid for `days` from now, and for the past day, because clocks differ.
    pub fn days(days: u32) -> Self {
        let now = SystemTime::now();
        Self { from: now - DAY, until: now + DAY * days }
    }
}

/// A private key and its certificate, in PEM.
#[derive(Clone)]
pub struct Issued {
    pub key: String,
    pub certificate: String,
}

impl Issued {
    /// The content of a file for `ssl.keystore.location` with `ssl.keystore.type=PEM`.
    pub fn key_store(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    own: Issued,
}

impl Authority {
    /// Creates a self-signed authority with the subject `CN=name`.
    ///
    /// # Errors
    /// The system has no randomness.
    pub fn create(name: &str, validity: Validity) -> Result<Self, SecurityError> {
        let mut params = parameters(name, &[], validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let own = Issued { key: key.serialize_pem(), certificate };
        Ok(Self { issuer: Issuer::new(params, key), own })
    }

    /// # Errors
    /// The key or the certificate is invalid, or they do not belong together.
    pub fn load(own: Issued) -> Result<Self, SecurityError> {
        let invalid = |error| SecurityError(format!("the authority cannot be read: {error}"));
        let key = KeyPair::from_pem(&own.key).map_err(invalid)?;
        let stored = store::parse(own.certificate.as_bytes(), &store::Passwords::default(), false)?;
        let facts = stored.certificates.first().map(|it| &it.facts);
        if !facts
            .is_some_and(|it| it.is_authority && it.public_key == key.subject_public_key_info())
        {
            let problem =
                "the authority's key does not match its certificate, or that lacks CA:TRUE";
            return Err(SecurityError(problem.to_owned()));
        }
        Ok(Self { issuer: Issuer::from_ca_cert_pem(&own.certificate, key).map_err(invalid)?, own })
    }

    /// The certificate in PEM, which is the content of a trust store.
    pub fn certificate(&self) -> &str {
        &self.own.certificate
    }

    /// The private key in PEM.
    pub fn key(&self) -> &str {
        &self.own.key
    }

    /// Issues a client certificate with the subject `CN=name`. With `hosts`, which are DNS names or
    /// IP addresses, it is a server certificate as well.
    ///
    /// # Errors
    /// A host is invalid.
    pub fn issue(
        &self,
        name: &str,
        hosts: &[&str],
        validity: Validity,
    ) -> Result<Issued, SecurityError> {
        let mut params = parameters(name, hosts, validity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?.pem();
        Ok(Issued { key: key.serialize_pem(), certificate })
    }
}

fn parameters(
    name: &str,
    hosts: &[&str],
    validity: Validity,
) -> Result<CertificateParams, SecurityError> {
    let is_valid =
        |host: &str| ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok();
    if let Some(host) = hosts.iter().find(|host| !is_valid(host)) {
        return Err(SecurityError(format!("{host:?} is neither a host name nor an IP address")));
    }
    let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let date = |time: SystemTime| {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        rcgen::date_time_ymd(1970, 1, 1) + since_epoch.min(TIME_MAX)
    };
    (params.not_before, params.not_after) = (date(validity.from), date(validity.until));
    Ok(params)
}

fn failed(error: rcgen::Error) -> SecurityError {
    SecurityError(format!("the certificate cannot be created: {error}"))
}
