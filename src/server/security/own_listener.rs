//! Connects the console to its own broker. A standalone broker calls no other node, so its trust
//! store need not have the issuer of its own certificate.

use millstream_security::SecurityError;
use millstream_security::connector::Connector;

use super::{Security, variables};
use crate::config::{Outgoing, SecurityOptions};

impl Security {
    /// A connector to `listener` with the credentials in `options`.
    ///
    /// # Errors
    /// A setting is invalid, or a store cannot be read.
    pub fn connector_to(
        &self,
        listener: &str,
        options: &SecurityOptions,
    ) -> Result<Connector, SecurityError> {
        let own = self.tls(listener).filter(|_| self.of_file.cluster.is_none());
        Connector::trusting(options, own.as_deref())
    }

    /// A connector with a standalone broker's own credentials; `None` if `listener` is plaintext.
    ///
    /// # Errors
    /// The broker has no login for the listener, or a store cannot be read.
    pub fn standalone_connector(&self, listener: &str) -> Result<Option<Connector>, SecurityError> {
        let latest = self.settings();
        let settings = if self.ignores_alterations { &self.of_file } else { &latest };
        let security = &settings.security;
        let Some(secured) = security.listeners.get(listener) else { return Ok(None) };
        let configured = security.to_brokers.as_ref().and_then(|it| it.mechanism.as_deref());
        let offered = secured.mechanisms.iter().map(|(name, _)| *name);
        let mechanism = offered.min_by_key(|it| Some(*it) != configured).map(str::to_owned);
        let to = Outgoing { listener: listener.to_owned(), protocol: secured.protocol, mechanism };
        let mut options =
            variables::resolve(settings, &[settings.client_options(&to)])?.client_options(&to);
        // The listener may refuse the broker's certificate, so it is sent only where it is needed.
        let is_required =
            options.get("ssl.client.auth").is_some_and(|it| it.eq_ignore_ascii_case("required"));
        if !is_required && (security.authorizer.is_none() || secured.protocol.has_sasl()) {
            options = options.without("ssl.keystore.");
        }
        self.connector_to(listener, &options).map(Some)
    }
}
