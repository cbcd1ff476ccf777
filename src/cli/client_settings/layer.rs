//! The client properties from one source, and how several sources combine.

use std::collections::BTreeMap;

use super::{
    ADMIN_ADDRESS, ADMIN_TOKEN, BOOTSTRAP_SERVERS, JAAS, MECHANISM, PASSWORD, TOKEN, USER, registry,
};
use crate::cli::CliError;
use crate::config::{Secret, SecurityProtocol};

const PROTOCOL: &str = "security.protocol";
/// A profile's mechanism for a user that a source of higher rank names.
const OTHERS_MECHANISM: &str = "sasl.mechanism.of.other.users";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// librdkafka's names, each with the name of Kafka's Java client.
const SYNONYMS: [(&str, &str); 8] = [
    ("metadata.broker.list", BOOTSTRAP_SERVERS),
    ("sasl.mechanisms", MECHANISM),
    ("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
    ("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
    ("ssl.ca.location", "ssl.truststore.location"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// Properties that each name an identity or a store, and the properties that belong to that choice.
/// The password of one user must never be sent for another.
const CHOICES: [(&[&str], &[&str]); 3] = [
    (&[USER, JAAS, TOKEN], &[PASSWORD, ADMIN_TOKEN]),
    (
        &["ssl.truststore.location", "ssl.truststore.certificates"],
        &["ssl.truststore.type", "ssl.truststore.password"],
    ),
    (
        &["ssl.keystore.location", "ssl.keystore.certificate.chain", "ssl.certificate.location"],
        &[
            "ssl.keystore.type",
            "ssl.keystore.password",
            "ssl.keystore.key",
            "ssl.key.location",
            "ssl.key.password",
        ],
    ),
];

/// Whether the commands read a property. Files of producers and consumers have many others.
pub(super) fn is_used(name: &str) -> bool {
    name.starts_with("ssl.")
        || name.starts_with("sasl.")
        || [BOOTSTRAP_SERVERS, "metadata.broker.list", PROTOCOL, ADMIN_ADDRESS, ADMIN_TOKEN]
            .contains(&name)
}

#[derive(Clone, Debug)]
pub(super) struct ClientProperty {
    pub(super) value: Secret,
    /// The option, variable or place in a file that gave the value.
    pub(super) written: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Layer {
    pub(super) properties: BTreeMap<String, ClientProperty>,
    /// `None` leaves the choice to the sources of lower rank.
    pub(super) has_tls: Option<bool>,
    pub(super) has_sasl: Option<bool>,
    /// Why a property of the registry could not be read. It fails only commands that need a registry.
    pub(super) registry_problem: Option<String>,
}

impl Layer {
    pub(super) fn set(
        &mut self,
        name: &str,
        value: String,
        written: String,
    ) -> Result<(), CliError> {
        let name = registry::unprefixed(name);
        let name = SYNONYMS.iter().find(|(other, _)| *other == name).map_or(name, |(_, it)| it);
        let value = match (name, value.trim()) {
            (PROTOCOL, text) => {
                let protocol = SecurityProtocol::from_name(text).ok_or_else(|| {
                    let expected = "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
                    failure!("{written}: expected {expected}")
                })?;
                (self.has_tls, self.has_sasl) =
                    (Some(protocol.has_tls()), Some(protocol.has_sasl()));
                return Ok(());
            }
            // librdkafka's words for "no check" and "the system's authorities".
            (HOST_CHECK, "none") | ("ssl.truststore.location", "probe") => String::new(),
            _ => value,
        };
        self.properties.insert(name.to_owned(), ClientProperty { value: Secret(value), written });
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|it| it.value.0.as_str())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !value.is_empty())
    }

    /// Adds the properties of a source of lower rank, where this one leaves them open.
    pub(super) fn complete_from(&mut self, mut lower: Self) {
        registry::drop_replaced(self, &mut lower);
        if self.has(USER)
            && let Some(mechanism) = lower.properties.remove(OTHERS_MECHANISM)
        {
            lower.properties.insert(MECHANISM.to_owned(), mechanism);
        }
        if self.has(JAAS) && !self.has(USER) {
            lower.properties.remove(PASSWORD);
        }
        for (choosing, belonging) in CHOICES {
            let chooses = |layer: &Self| choosing.iter().any(|name| layer.has(name));
            let differs = choosing.iter().any(|name| self.get(name) != lower.get(name));
            if chooses(self) && chooses(&lower) && differs {
                let is_replaced =
                    |name: &str| choosing.contains(&name) || belonging.contains(&name);
                lower.properties.retain(|name, _| !is_replaced(name));
            }
        }
        let takes_password = lower.get(MECHANISM).is_some_and(super::takes_password);
        if self.has(if takes_password { TOKEN } else { USER }) {
            lower.properties.remove(MECHANISM);
        }
        lower.properties.append(&mut self.properties);
        self.properties = lower.properties;
        self.registry_problem = self.registry_problem.take().or(lower.registry_problem);
        self.has_tls = self.has_tls.or(lower.has_tls);
        self.has_sasl = self.has_sasl.or(lower.has_sasl);
    }
}
