//! The files and settings with which a broker's only client listener speaks TLS.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millstream::config::SecurityOptions;
use millstream::security::connector::Connector;
use millstream::security::tls::authority::{Authority, Validity};

use crate::Result;

/// The security of a turn's connections.
pub(crate) struct Transport {
    pub(crate) broker_settings: Vec<String>,
    /// Options of `millstream bench`, with a leading space.
    pub(crate) load_options: String,
    pub(crate) connector: Arc<Connector>,
}

impl Transport {
    /// With `has_tls`, writes a new authority and a broker's certificate into `directory`.
    pub(crate) fn new(has_tls: bool, directory: &Path) -> Result<Self> {
        let mut client = SecurityOptions::default();
        let (mut broker_settings, mut load_options) = (Vec::new(), String::new());
        if has_tls {
            let authority = Authority::create("perf", Validity::days(1))?;
            let own = authority.issue("broker", &["127.0.0.1"], Validity::days(1))?;
            let (keys, trusted) = (directory.join("broker.pem"), directory.join("ca.pem"));
            fs::write(&keys, own.key_store())?;
            fs::write(&trusted, authority.certificate())?;
            // The listener keeps its name, so that no other setting of a peer changes.
            broker_settings = vec![
                "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT".to_owned(),
                "inter.broker.listener.name=PLAINTEXT".to_owned(),
                "ssl.keystore.type=PEM".to_owned(),
                "ssl.truststore.type=PEM".to_owned(),
                format!("ssl.keystore.location={}", keys.display()),
                format!("ssl.truststore.location={}", trusted.display()),
            ];
            load_options = format!(" --tls-ca {}", trusted.display());
            client.set("security.protocol", "SSL");
            client.set("ssl.truststore.certificates", authority.certificate());
        }
        Ok(Self { broker_settings, load_options, connector: Arc::new(Connector::new(&client)?) })
    }
}
