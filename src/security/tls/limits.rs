//! The limits in certificates that Java enforces and webpki does not read. These checks only refuse
//! paths that webpki has verified. `tests/security/certificates` has Java's verdicts.

use core::fmt;
use core::net::IpAddr;

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, NameConstraints, ParsedExtension};

use super::subject;

/// The object identifier `anyPolicy`, in DER.
const ANY_POLICY: &[u8] = &[85, 29, 32, 0];

pub(super) const MAY_NOT_SIGN: &str =
    "lacks the key usage digitalSignature: issue it with keyUsage=digitalSignature";
pub(super) const CRITICAL_EXTENSION: &str = "or an issuer has a critical extension that is not \
    supported, such as certificatePolicies: issue it without `critical` on that extension";
pub(super) const FOREIGN_NAME: &str = "has a name that the nameConstraints of an issuer do not \
    permit: issue it with a permitted subjectAltName; only DNS and IP constraints are supported";
const MAY_NOT_ISSUE: &str = "is signed by an authority that may not sign certificates: issue that one with keyUsage=keyCertSign";
const OTHER_TYPE: &str = "has an nsCertType for another purpose: issue it without nsCertType";
const DAMAGED: &str = "or an issuer has a damaged or repeated extension: issue it again";
const NO_SUBJECT: &str = "has no subject: issue it with one, such as CN=NAME";
const NO_POLICY: &str = "does not meet the policyConstraints or policyMappings of its chain: give \
    all certificates below the root the same certificatePolicies, without mappings";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerRole {
    Client,
    Server,
}

/// The cause and the remedy, as the rest of a sentence that begins with "the certificate".
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokenLimit(&'static str);

impl fmt::Display for BrokenLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl core::error::Error for BrokenLimit {}

fn require(holds: bool, cause: &'static str) -> Result<(), BrokenLimit> {
    if holds { Ok(()) } else { Err(BrokenLimit(cause)) }
}

/// `path` begins with the leaf, and ends before the trusted certificate.
pub(super) fn check(role: PeerRole, path: &[CertificateDer<'_>]) -> Result<(), BrokenLimit> {
    let parsed = path.iter().map(|der| x509_parser::parse_x509_certificate(der).map(|it| it.1));
    let path = parsed.collect::<Result<Vec<_>, _>>().map_err(|_| BrokenLimit(DAMAGED))?;
    for (at, certificate) in path.iter().enumerate() {
        check_form(certificate)?;
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::KeyUsage(it) if at == 0 => {
                    require(it.digital_signature(), MAY_NOT_SIGN)
                }
                ParsedExtension::KeyUsage(it) => require(it.key_cert_sign(), MAY_NOT_ISSUE),
                ParsedExtension::NSCertType(it) if at == 0 => match role {
                    PeerRole::Client => require(it.ssl_client(), OTHER_TYPE),
                    PeerRole::Server => require(it.ssl_server(), OTHER_TYPE),
                },
                ParsedExtension::CRLDistributionPoints(_) => {
                    require(!extension.critical, CRITICAL_EXTENSION)
                }
                ParsedExtension::NameConstraints(it) => {
                    require(path[..at].iter().all(|below| permits_subject(it, below)), FOREIGN_NAME)
                }
                ParsedExtension::PolicyConstraints(it) => {
                    // The value counts the certificates that may follow without a policy.
                    let applies = it.require_explicit_policy.is_some_and(|it| it as usize <= at);
                    require(!applies || shares_policy(&path), NO_POLICY)
                }
                ParsedExtension::PolicyMappings(it) if !policies(certificate).is_empty() => {
                    let pairs = it.mappings.iter();
                    let mut ids =
                        pairs.flat_map(|it| [&it.issuer_domain_policy, &it.subject_domain_policy]);
                    require(ids.all(|id| id.as_bytes() != ANY_POLICY), NO_POLICY)
                }
                _ => Ok(()),
            }?;
        }
    }
    Ok(())
}

/// Refuses the certificates that Java cannot parse, and those with an unreadable limit.
fn check_form(certificate: &X509Certificate<'_>) -> Result<(), BrokenLimit> {
    /// keyUsage, nameConstraints, policyConstraints and nsCertType.
    const LIMITS: [&str; 4] = ["2.5.29.15", "2.5.29.30", "2.5.29.36", "2.16.840.1.113730.1.1"];
    require(certificate.extensions_map().is_ok(), DAMAGED)?;
    let mut has_name = certificate.subject().iter().next().is_some();
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ParseError { .. } => {
                let is_limit = LIMITS.contains(&extension.oid.to_id_string().as_str());
                require(!extension.critical && !is_limit, DAMAGED)?;
            }
            ParsedExtension::SubjectAlternativeName(it) if extension.critical => {
                require(it.general_names.iter().all(is_well_formed), DAMAGED)?;
                has_name |= !it.general_names.is_empty();
            }
            _ => {}
        }
    }
    require(has_name, NO_SUBJECT)
}

fn is_well_formed(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::URI(uri) => uri.contains(':') && !uri.contains(' '),
        GeneralName::Invalid(..) => false,
        _ => true,
    }
}

fn policies<'a>(certificate: &'a X509Certificate<'_>) -> Vec<&'a [u8]> {
    let lists = certificate.extensions().iter().filter_map(|it| match it.parsed_extension() {
        ParsedExtension::CertificatePolicies(list) => Some(list),
        _ => None,
    });
    lists.flatten().map(|it| it.policy_id.as_bytes()).collect()
}

/// Whether all certificates have one policy. This is stricter than RFC 5280: mappings are not
/// followed, and `inhibitAnyPolicy` holds for the whole path.
fn shares_policy(path: &[X509Certificate<'_>]) -> bool {
    let extensions = || path.iter().flat_map(|it| it.extensions()).map(|it| it.parsed_extension());
    let allows_any = !extensions().any(|it| matches!(it, ParsedExtension::InhibitAnyPolicy(_)));
    let mut lists: Vec<_> = path.iter().map(policies).collect();
    lists.retain(|list| !(allows_any && list.contains(&ANY_POLICY)));
    let is_shared = |id: &&[u8]| *id != ANY_POLICY && lists.iter().all(|list| list.contains(id));
    !extensions().any(|it| matches!(it, ParsedExtension::PolicyMappings(_)))
        && lists.first().is_none_or(|list| list.iter().any(is_shared))
}

/// webpki constrains only alternative names. Where those are missing, Java constrains the subject's
/// common name and mail address, which are part of the principal.
fn permits_subject(constraints: &NameConstraints<'_>, certificate: &X509Certificate<'_>) -> bool {
    let permitted = || constraints.permitted_subtrees.iter().flatten().map(|it| &it.base);
    let excluded = || constraints.excluded_subtrees.iter().flatten().map(|it| &it.base);
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.map_or(&[][..], |it| &it.value.general_names);
    let is_unchecked = |is_kind: fn(&GeneralName<'_>) -> bool| {
        permitted().chain(excluded()).any(is_kind) && !names.iter().any(is_kind)
    };
    let has_mail = names.is_empty() && certificate.subject().iter_email().next().is_some();
    if has_mail && is_unchecked(|it| matches!(it, GeneralName::RFC822Name(_))) {
        return false;
    }
    let Some(name) = subject::subject_cn(certificate.subject()) else { return true };
    if name.parse::<IpAddr>().is_ok() {
        return !is_unchecked(|it| matches!(it, GeneralName::IPAddress(_)));
    }
    let is_host = name.bytes().all(|it| it.is_ascii_alphanumeric() || b".-".contains(&it));
    if !is_host || !is_unchecked(|it| matches!(it, GeneralName::DNSName(_))) {
        return true;
    }
    let covers = |base: &GeneralName<'_>| match base {
        GeneralName::DNSName(domain) => Some(is_in_domain(&name, domain)),
        _ => None,
    };
    permitted().filter_map(covers).max().unwrap_or(true)
        && !excluded().filter_map(covers).any(|it| it)
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    host.strip_suffix(&domain).is_some_and(|start| {
        start.is_empty() || start.ends_with('.') || domain.is_empty() || domain.starts_with('.')
    })
}
