//! Checks of a peer's certificate. Besides the check of its chain, two rules of Java apply: a
//! certificate that is itself in the trust store needs no chain, and the common name stands in for
//! missing DNS names.

use core::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::certificate::CertificateFacts;
use super::chain::PeerChain;
use super::limits::PeerRole;
use super::store::{self, StoredCertificate};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::types::Timestamp;

/// A CertificateRequest has 64 KiB for the names of the accepted issuers, and Java reads handshake
/// messages of at most 32 KiB. An empty list lets the client send any certificate.
const ISSUER_NAMES_BYTES_MAX: usize = 24 << 10;

#[derive(Debug)]
pub(super) struct Trust {
    /// Only authorities: the owner of another trusted certificate must not be able to issue more.
    roots: RootCertStore,
    /// The whole trust store, or the certificates of the system's bundle that may not issue others.
    listed: Vec<StoredCertificate>,
    algorithms: WebPkiSupportedAlgorithms,
    pub(super) is_of_system: bool,
}

impl Trust {
    pub(super) fn load(
        options: &SecurityOptions,
        provider: &CryptoProvider,
        warnings: &mut Vec<String>,
    ) -> Result<Self, SecurityError> {
        let algorithms = provider.signature_verification_algorithms;
        let mut roots = RootCertStore::empty();
        let Some((origin, listed)) = store::trusted(options)? else {
            let all = store::system_bundle()?.into_iter().filter_map(|der| {
                let facts = CertificateFacts::parse(&der).ok()?;
                Some(StoredCertificate { der, facts })
            });
            let (issuers, listed): (Vec<_>, Vec<_>) =
                all.partition(|it| it.facts.is_authority && it.facts.may_issue);
            roots.add_parsable_certificates(issuers.into_iter().map(|it| it.der));
            return Ok(Self { roots, listed, algorithms, is_of_system: true });
        };
        for StoredCertificate { der, facts } in listed.iter().filter(|it| it.facts.is_authority) {
            if !facts.may_issue {
                warnings.push(format!(
                    "{origin}: {:?} is not trusted as an issuer: issue it with keyUsage=keyCertSign",
                    facts.subject
                ));
            } else if let Err(error) = roots.add(der.clone()) {
                warnings.push(format!("{origin}: {:?} is ignored: {error}", facts.subject));
            }
        }
        Ok(Self { roots, listed, algorithms, is_of_system: false })
    }

    fn verify(&self, chain: &PeerChain<'_>, now: UnixTime) -> Result<(), Error> {
        self.check_listed(chain.leaf, now).unwrap_or_else(|| {
            let verdict = chain.verify(&self.roots, &self.algorithms, now);
            verdict.map_err(|error| blame_issuer(error.into(), chain.leaf))
        })
    }

    /// The key of a certificate that is itself in the trust store. Handshakes are verified by this
    /// key, because webpki does not parse every certificate, such as one of version 1.
    fn listed_key(&self, leaf: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.listed.iter().find(|it| it.der == *leaf)?.facts.public_key.as_slice().into())
    }

    /// rustls verifies by a bare key only in TLS 1.3.
    fn verify_tls12_by_key(
        &self,
        message: &[u8],
        key: &SubjectPublicKeyInfoDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key =
            webpki::RawPublicKeyEntity::try_from(key).map_err(|_| CertificateError::BadEncoding)?;
        let of_scheme = self.algorithms.mapping.iter().filter(|it| it.0 == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|it| it.1);
        match algorithms.any(|it| key.verify_signature(*it, message, signed.signature()).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    /// The verdict on a certificate that is itself in the trust store; `None` for any other.
    fn check_listed(&self, leaf: &CertificateDer<'_>, time: UnixTime) -> Option<Result<(), Error>> {
        let facts = &self.listed.iter().find(|it| it.der == *leaf)?.facts;
        let unix = |time: Timestamp| {
            UnixTime::since_unix_epoch(Duration::from_millis(time.get().try_into().unwrap_or(0)))
        };
        let (not_before, not_after) = (unix(facts.valid_from), unix(facts.expires));
        Some(if time < not_before {
            Err(CertificateError::NotValidYetContext { time, not_before }.into())
        } else if time > not_after {
            Err(CertificateError::ExpiredContext { time, not_after }.into())
        } else {
            Ok(())
        })
    }

    /// Whether a common name may stand in for DNS names. Name constraints do not cover it, and
    /// public authorities do not vouch for it.
    fn allows_subject_cn(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_free = |facts: &CertificateFacts| !facts.has_name_constraints;
        !self.is_of_system
            && self.listed.iter().all(|it| is_free(&it.facts))
            && intermediates
                .iter()
                .all(|it| CertificateFacts::parse(it).is_ok_and(|it| is_free(&it)))
    }
}

/// webpki looks at `CA:TRUE` before the issuer. The usual cause is a self-signed certificate from
/// `openssl req -x509` that the trust store lacks, and the peer should get that alert.
fn blame_issuer(error: Error, leaf: &CertificateDer<'_>) -> Error {
    let is_self_signed = |it: CertificateFacts| it.version == 3 && it.subject == it.issuer;
    match error {
        Error::InvalidCertificate(CertificateError::Other(_))
            if CertificateFacts::parse(leaf).is_ok_and(is_self_signed) =>
        {
            CertificateError::UnknownIssuer.into()
        }
        other => other,
    }
}

/// The methods that both verifier traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.trust.algorithms;
            match self.trust.listed_key(leaf) {
                Some(key) => self.trust.verify_tls12_by_key(message, &key, signature),
                None => crypto::verify_tls12_signature(message, leaf, signature, algorithms),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.trust.algorithms;
            let Some(key) = self.trust.listed_key(leaf) else {
                return crypto::verify_tls13_signature(message, leaf, signature, algorithms);
            };
            crypto::verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trust.algorithms.supported_schemes()
        }
    };
}

/// A client's check of the server.
#[derive(Debug)]
pub(super) struct ServerCheck {
    pub(super) trust: Trust,
    pub(super) checks_host: bool,
    /// The certificates of this process's own listener, which need neither a chain nor a host name.
    pub(super) own: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        if self.own.iter().any(|it| it == leaf) {
            return Ok(ServerCertVerified::assertion());
        }
        self.trust.verify(&PeerChain { role: PeerRole::Server, leaf, intermediates }, now)?;
        if self.checks_host && verify_server_name(&parsed, host).is_err() {
            let facts = CertificateFacts::parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
            let is_covered = facts.dns_names.is_empty()
                && matches!(host, ServerName::DnsName(name) if facts.covers(name.as_ref()))
                && self.trust.allows_subject_cn(intermediates);
            if !is_covered {
                let mut presented = facts.hosts();
                if facts.dns_names.is_empty() {
                    presented.push(facts.subject);
                }
                let expected = host.to_owned();
                return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

/// A server's check of the client.
#[derive(Debug)]
pub(super) struct ClientCheck {
    trust: Trust,
    /// Java clients send a certificate only if its issuer is among these.
    issuers: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientCheck {
    pub(super) fn new(trust: Trust, is_required: bool) -> Self {
        let facts = trust.listed.iter().filter(|_| !trust.is_of_system).map(|it| &it.facts);
        let mut names: Vec<_> = facts
            .map(|it| if it.is_authority { &it.raw_subject } else { &it.raw_issuer })
            .collect();
        names.sort_unstable();
        names.dedup();
        if names.iter().map(|name| name.len()).sum::<usize>() > ISSUER_NAMES_BYTES_MAX {
            names.clear();
        }
        let issuers = names.into_iter().cloned().map(DistinguishedName::from).collect();
        Self { trust, issuers, is_required }
    }
}

impl ClientCertVerifier for ClientCheck {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(&PeerChain { role: PeerRole::Client, leaf, intermediates }, now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
