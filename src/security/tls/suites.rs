//! The TLS versions and cipher suites that the settings enable.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::refuse;
use crate::SecurityError;
use crate::config::SecurityOptions;
use crate::types::ColdSort as _;

const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";

pub(super) struct Suites {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Suites {
    pub(super) fn read(
        options: &SecurityOptions,
        warnings: &mut Vec<String>,
    ) -> Result<Self, SecurityError> {
        let mut versions = versions(options)?;
        let mut provider = aws_lc_rs::default_provider();
        let mut known: Vec<_> = provider.cipher_suites.into_iter().map(fastest).collect();
        // AES-128 takes the least CPU for each byte, and a server chooses by its own order.
        known.cold_sort_by_key(|suite| !java_name(suite).contains("AES_128"));
        let (mut chosen, mut unknown) = (Vec::new(), Vec::new());
        for name in options.list(SUITES) {
            match known.iter().find(|suite| java_name(suite) == name) {
                Some(suite) => chosen.push(*suite),
                None => unknown.push(name),
            }
        }
        if chosen.is_empty() && unknown.is_empty() {
            chosen.clone_from(&known);
        }
        known.retain(|suite| versions.contains(&suite.version()));
        chosen.retain(|suite| known.contains(suite));
        if chosen.is_empty() {
            let names: Vec<_> = known.iter().map(java_name).collect();
            let problem = format!(
                "no listed suite is supported with {}: expected some of {}",
                options.written(PROTOCOLS),
                names.join(", ")
            );
            return Err(refuse(options, SUITES, &problem));
        }
        if !unknown.is_empty() {
            let problem = format!("unsupported suites are ignored: {}", unknown.join(", "));
            warnings.push(refuse(options, SUITES, &problem).0);
        }
        versions.retain(|version| chosen.iter().any(|suite| suite.version() == *version));
        provider.cipher_suites = chosen;
        Ok(Self { provider: Arc::new(provider), versions })
    }
}

/// AWS-LC needs AVX-512 for the vector AES instructions; ring does not. On a CPU with VAES but no
/// AVX-512 (AMD's Zen 3), ring encrypts a GiB in 0.16 s instead of 0.28.
fn fastest(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    #[cfg(target_arch = "x86_64")]
    let prefers_ring = is_x86_feature_detected!("vaes") && !is_x86_feature_detected!("avx512f");
    #[cfg(not(target_arch = "x86_64"))]
    let prefers_ring = false;
    [ring::cipher_suite::TLS13_AES_128_GCM_SHA256, ring::cipher_suite::TLS13_AES_256_GCM_SHA384]
        .into_iter()
        .find(|other| prefers_ring && other.suite() == suite.suite())
        .unwrap_or(suite)
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn versions(
    options: &SecurityOptions,
) -> Result<Vec<&'static SupportedProtocolVersion>, SecurityError> {
    if options.list(PROTOCOLS).next().is_none() {
        return Ok(vec![&TLS13, &TLS12]);
    }
    let mut versions = Vec::new();
    for name in options.list(PROTOCOLS) {
        match name {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            // Many files still list these. Java disables them too.
            "TLSv1.1" | "TLSv1" | "SSLv3" | "SSLv2Hello" => {}
            _ => {
                let problem = format!("{name:?} is unknown: expected TLSv1.2 or TLSv1.3");
                return Err(refuse(options, PROTOCOLS, &problem));
            }
        }
    }
    if versions.is_empty() {
        let problem = "versions before TLS 1.2 are not supported: add TLSv1.2 or TLSv1.3";
        return Err(refuse(options, PROTOCOLS, problem));
    }
    Ok(versions)
}
