//! The keys of a key store with their chains, and the choice among them in a handshake.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::certificate::{self, CertificateFacts};
use super::explain::REISSUE_AS_VERSION_3;
use super::limits::MAY_NOT_SIGN;
use super::store::{self, StoredCertificate, StoredKey};
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::types::{ColdSort as _, Timestamp};

const UNSUPPORTED_KEY: &str = "the private key is damaged or of an unsupported kind: expected RSA \
    with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519, but not DSA; create one \
    with `keytool -genkeypair -keyalg RSA -keysize 2048` or `openssl genpkey -algorithm RSA`";
const OTHER_KEY: &str = "the private key does not match any certificate: compare `openssl pkey -in \
    KEY -pubout` with `openssl x509 -in CERTIFICATE -pubkey -noout`";
const NO_CERTIFICATE: &str = "the private key has no certificate: a key store needs both, as after \
    `cat key.pem certificate.pem`";

#[derive(Debug)]
struct Identity {
    certified: Arc<CertifiedKey>,
    /// The leaf first. Never empty.
    chain: Vec<CertificateFacts>,
}

/// At least one key. Those with a currently valid certificate come first.
#[derive(Debug)]
pub(super) struct Identities {
    all: Vec<Identity>,
    /// The earliest expiry in the preferred key's chain.
    pub(super) expires: Timestamp,
}

impl Identities {
    /// Returns `None` if `options` name no key store.
    pub(super) fn load(
        options: &SecurityOptions,
        provider: &CryptoProvider,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, SecurityError> {
        let Some((origin, store)) = store::keys(options)? else { return Ok(None) };
        let (mut all, mut problems) = (Vec::new(), Vec::new());
        for key in store.keys {
            match Identity::new(key, &store.certificates, provider) {
                Ok(identity) => all.push(identity),
                Err(problem) => problems.push(format!("{origin}: {problem}")),
            }
        }
        all.cold_sort_by_key(|identity| !identity.chain[0].is_current());
        let Some(first) = all.first() else {
            let empty = format!(
                "{origin}: there is no private key: a key store needs the key and its \
                 certificate; is this the trust store?"
            );
            return Err(SecurityError(problems.pop().unwrap_or(empty)));
        };
        warnings.extend(problems.iter().map(|problem| format!("{problem} (this key is ignored)")));
        warnings.extend(first.doubts().iter().map(|doubt| format!("{origin}: {doubt}")));
        let expires = first.chain.iter().map(|it| it.expires).min().unwrap_or(Timestamp::NONE);
        Ok(Some(Self { all, expires }))
    }

    pub(super) fn leaf(&self) -> &CertificateFacts {
        &self.all[0].chain[0]
    }

    /// The certificate of each key.
    pub(super) fn leaves(&self) -> Vec<CertificateDer<'static>> {
        self.all.iter().map(|it| it.certified.cert[0].clone()).collect()
    }

    /// The first key that can sign and `fits`, or else the first that can sign.
    fn choose(
        &self,
        schemes: &[SignatureScheme],
        fits: impl Fn(&Identity) -> bool,
    ) -> Option<Arc<CertifiedKey>> {
        let chosen = match self.all.as_slice() {
            [only] => only,
            all => all.iter().min_by_key(|it| {
                let can_sign = it.certified.key.choose_scheme(schemes).is_some();
                (!can_sign, !it.chain[0].is_current(), !fits(it))
            })?,
        };
        Some(chosen.certified.clone())
    }
}

impl Identity {
    fn new(
        stored: StoredKey,
        others: &[StoredCertificate],
        provider: &CryptoProvider,
    ) -> Result<Self, &'static str> {
        let key =
            provider.key_provider.load_private_key(stored.key).map_err(|_| UNSUPPORTED_KEY)?;
        let public_key = key.public_key().ok_or(UNSUPPORTED_KEY)?;
        let candidates = if stored.chain.is_empty() { others } else { &stored.chain };
        let leaves = candidates.iter().filter(|it| it.facts.public_key == public_key.as_ref());
        let leaf = leaves.max_by_key(|it| (it.facts.is_current(), it.facts.expires));
        let leaf = leaf.ok_or(if candidates.is_empty() { NO_CERTIFICATE } else { OTHER_KEY })?;
        let chain = chain_of(leaf, candidates);
        let encoded = chain.iter().map(|it| it.der.clone()).collect();
        Ok(Self {
            certified: Arc::new(CertifiedKey::new(encoded, key)),
            chain: chain.iter().map(|it| it.facts.clone()).collect(),
        })
    }

    /// The reasons for which peers may refuse the chain.
    fn doubts(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        for CertificateFacts { subject, valid_from, expires, .. } in &self.chain {
            if *expires < certificate::now() {
                let time = expires.to_rfc3339();
                doubts.push(format!("the certificate {subject:?} expired on {time}: renew it"));
            } else if *valid_from > certificate::now() {
                let time = valid_from.to_rfc3339();
                doubts.push(format!(
                    "the certificate {subject:?} is not valid before {time}: check the clock"
                ));
            }
        }
        let CertificateFacts { subject, issuer, version, is_authority, .. } = &self.chain[0];
        if !self.chain[0].may_sign && subject != issuer {
            doubts.push(format!("the certificate {subject:?} {MAY_NOT_SIGN}"));
        }
        if *version < 3 {
            doubts.push(format!(
                "the certificate {subject:?} has X.509 version {version}, which Millstream's nodes \
                 and commands refuse: {REISSUE_AS_VERSION_3}"
            ));
        } else if *is_authority && subject != issuer {
            doubts.push(format!(
                "the certificate {subject:?} has CA:TRUE, so Millstream's nodes and commands \
                 accept it only if it is itself in their trust store: issue it with \
                 basicConstraints=CA:FALSE"
            ));
        }
        doubts
    }
}

/// Orders the leaf and its issuers. Of several issuers with one name, the one with the right key
/// and then a currently valid one is preferred.
fn chain_of<'a>(
    leaf: &'a StoredCertificate,
    candidates: &'a [StoredCertificate],
) -> Vec<&'a StoredCertificate> {
    let mut chain = vec![leaf];
    let mut last = &leaf.facts;
    while last.subject != last.issuer {
        let issuers = candidates.iter().filter(|it| {
            it.facts.subject.eq_ignore_ascii_case(&last.issuer)
                && chain.iter().all(|taken| taken.der != it.der)
        });
        let rank = |it: &&StoredCertificate| {
            (it.facts.key_id != last.issuer_key_id, !it.facts.is_current())
        };
        let Some(issuer) = issuers.min_by_key(rank) else { break };
        chain.push(issuer);
        last = &issuer.facts;
    }
    chain
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = hello.server_name();
        self.choose(hello.signature_schemes(), |it| {
            host.is_some_and(|host| it.chain[0].covers(host))
        })
    }
}

impl ResolvesClientCert for Identities {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(schemes, |it| {
            it.chain.iter().any(|facts| issuers.contains(&facts.raw_issuer.as_slice()))
        })
    }

    fn has_certs(&self) -> bool {
        true
    }
}
