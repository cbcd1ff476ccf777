//! Verifies a peer's chain. webpki builds the paths and checks signatures, times and most
//! constraints; a path must then also keep the [`limits`] that webpki does not read.

use core::cell::Cell;
use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError, RootCertStore};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, KeyUsage,
    RequiredEkuNotFoundContext, VerifiedPath,
};

use super::limits::{self, PeerRole};

/// Object identifiers of extended key usages, in DER (RFC 5280, 4.2.1.12).
const SERVER_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 2];
const ANY_USAGE: &[u8] = &[85, 29, 37, 0];

/// Unlike webpki's own rule, and as in Java, `anyExtendedKeyUsage` includes TLS.
impl ExtendedKeyUsageValidator for PeerRole {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let (own, required) = match self {
            Self::Client => (CLIENT_AUTH, KeyUsage::client_auth()),
            Self::Server => (SERVER_AUTH, KeyUsage::server_auth()),
        };
        let usages = usages.collect::<Result<Vec<_>, _>>()?;
        let has = |id: &'static [u8]| usages.contains(&KeyPurposeId::new(id));
        if usages.is_empty() || has(own) || has(ANY_USAGE) {
            return Ok(());
        }
        let context = RequiredEkuNotFoundContext { required, present: Vec::new() };
        Err(webpki::Error::RequiredEkuNotFoundContext(context))
    }
}

/// The certificates that a peer has sent in a handshake.
pub(super) struct PeerChain<'a> {
    pub(super) role: PeerRole,
    pub(super) leaf: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
}

impl PeerChain<'_> {
    pub(super) fn verify(
        &self,
        roots: &RootCertStore,
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let Self { role, leaf, intermediates } = *self;
        // webpki's error type has no room for the cause.
        let broken = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let mut all = vec![leaf.clone()];
            all.extend(path.intermediate_certificates().map(|it| it.der().into_owned()));
            limits::check(role, &all).map_err(|limit| {
                broken.set(Some(limit));
                webpki::Error::ExtensionValueInvalid
            })
        };
        let (parsed, all) = (EndEntityCert::try_from(leaf).map_err(translate)?, algorithms.all);
        let path = parsed.verify_for_usage(
            all,
            &roots.roots,
            intermediates,
            now,
            role,
            None,
            Some(&check),
        );
        path.map(drop).map_err(|error| match broken.take() {
            Some(limit) => CertificateError::Other(OtherError(Arc::new(limit))),
            None => translate(error),
        })
    }
}

/// The variant decides which alert rustls sends to the peer.
fn translate(error: webpki::Error) -> CertificateError {
    use webpki::Error as Cause;
    match error {
        Cause::UnknownIssuer => CertificateError::UnknownIssuer,
        Cause::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Cause::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Cause::InvalidCertValidity => CertificateError::Expired,
        Cause::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        Cause::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
