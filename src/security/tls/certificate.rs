//! The fields of an X.509 certificate that settings, messages and `secure inspect` need.

use core::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::time::ASN1Time;

use super::subject;
use crate::SecurityError;
use crate::types::Timestamp;

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Debug)]
pub struct CertificateFacts {
    /// In the form of RFC 2253, as mapping rules see it.
    pub subject: String,
    pub issuer: String,
    pub subject_cn: Option<String>,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub valid_from: Timestamp,
    pub expires: Timestamp,
    /// The X.509 version: 1, 2 or 3.
    pub version: u32,
    /// Whether the certificate may sign others: `CA:TRUE`, or self-signed with version 1.
    pub is_authority: bool,
    /// False if `keyUsage` lacks `digitalSignature`.
    pub(super) may_sign: bool,
    /// False if `keyUsage` lacks `keyCertSign`.
    pub(super) may_issue: bool,
    pub(super) has_name_constraints: bool,
    /// The SubjectPublicKeyInfo in DER.
    pub(super) public_key: Vec<u8>,
    /// The subject in DER.
    pub(super) raw_subject: Vec<u8>,
    pub(super) raw_issuer: Vec<u8>,
    pub(super) key_id: Option<Vec<u8>>,
    pub(super) issuer_key_id: Option<Vec<u8>>,
}

impl CertificateFacts {
    /// # Errors
    /// `der` is not a certificate.
    pub fn parse(der: &[u8]) -> Result<Self, SecurityError> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der)
            .map_err(|error| SecurityError(format!("a certificate is damaged ({error})")))?;
        let millis = |time: ASN1Time| Timestamp::new(time.timestamp().saturating_mul(1000));
        let version = parsed.version().0.saturating_add(1);
        let mut facts = Self {
            subject: subject::rfc2253(parsed.subject()),
            issuer: subject::rfc2253(parsed.issuer()),
            subject_cn: subject::subject_cn(parsed.subject()),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            valid_from: millis(parsed.validity().not_before),
            expires: millis(parsed.validity().not_after),
            version,
            is_authority: version < 3 && parsed.subject().as_raw() == parsed.issuer().as_raw(),
            may_sign: true,
            may_issue: true,
            has_name_constraints: false,
            public_key: parsed.public_key().raw.to_vec(),
            raw_subject: parsed.subject().as_raw().to_vec(),
            raw_issuer: parsed.issuer().as_raw().to_vec(),
            key_id: None,
            issuer_key_id: None,
        };
        facts.read_extensions(&parsed);
        Ok(facts)
    }

    fn read_extensions(&mut self, parsed: &X509Certificate<'_>) {
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::BasicConstraints(it) => self.is_authority = it.ca,
                ParsedExtension::KeyUsage(it) => {
                    (self.may_sign, self.may_issue) = (it.digital_signature(), it.key_cert_sign());
                }
                ParsedExtension::NameConstraints(_) => self.has_name_constraints = true,
                ParsedExtension::SubjectKeyIdentifier(id) => self.key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(it) => {
                    self.issuer_key_id = it.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                ParsedExtension::SubjectAlternativeName(it) => {
                    it.general_names.iter().for_each(|name| self.add_name(name));
                }
                _ => {}
            }
        }
    }

    fn add_name(&mut self, name: &GeneralName<'_>) {
        match *name {
            GeneralName::DNSName(name) => self.dns_names.push(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                self.addresses.extend(address);
            }
            _ => {}
        }
    }

    /// The DNS names and IP addresses of the certificate.
    pub fn hosts(&self) -> Vec<String> {
        self.dns_names.iter().cloned().chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }

    /// Whether a DNS name of the certificate covers `host`. As in Java, the common name counts if
    /// the certificate has no DNS name.
    pub(super) fn covers(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.');
        let fallback = self.subject_cn.iter().filter(|_| self.dns_names.is_empty());
        self.dns_names.iter().chain(fallback).any(|name| match name.strip_prefix("*.") {
            Some(domain) => {
                host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
            }
            None => name.eq_ignore_ascii_case(host),
        })
    }

    pub fn is_current(&self) -> bool {
        (self.valid_from..=self.expires).contains(&now())
    }
}

pub(super) fn now() -> Timestamp {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    from_seconds(seconds)
}

pub(super) fn from_seconds(seconds: u64) -> Timestamp {
    Timestamp::new(i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1000))
}
