//! The security settings of the nodes and clients of `secure init` and `cluster dev --secure`.

use core::fmt::Write as _;
use std::path::Path;

use super::{SecureDirectory, failed};
use crate::cli::CliError;
use crate::config::{Secret, SecurityOptions};
use crate::security::connector::Connector;

/// The listener for clients, with a login.
pub(in crate::cli) const CLIENTS: &str = "CLIENTS";
/// The listener for replication, with client certificates.
pub(in crate::cli) const INTERNAL: &str = "INTERNAL";
/// All nodes are one super user, so that a new node needs no change on the others.
pub(super) const NODE_USER: &str = "millstream-node";
/// The admin logs in by PLAIN, whose users are in the settings and so exist before any metadata.
pub(super) const ADMIN_USER: &str = "admin";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Joins lines to a properties file. Java reads these files as Latin-1, so other characters than
/// ASCII are escaped.
pub(in crate::cli) fn properties_text(lines: &[String]) -> String {
    let mut text = String::new();
    for line in lines {
        for unit in line.encode_utf16() {
            match u8::try_from(unit) {
                Ok(b'\\') => text.push_str("\\\\"),
                Ok(b'\n') => text.push_str("\\n\\\n  "),
                Ok(byte @ b' '..=b'~') => text.push(byte.into()),
                _ => _ = write!(text, "\\u{unit:04x}"),
            }
        }
        text.push('\n');
    }
    text
}

/// The lines that secure a node with the listeners CLIENTS, INTERNAL and CONTROLLER.
pub(in crate::cli) fn node_security(
    key_store: &Path,
    trust_store: &Path,
    audit_log: &Path,
    admin_password: &Secret,
) -> Vec<String> {
    let (key_store, trust_store) = (key_store.display(), trust_store.display());
    let (audit_log, password) = (audit_log.display(), &admin_password.0);
    let text = format!(
        "
# Clients log in over TLS. Nodes know each other by their certificates.
listener.security.protocol.map={CLIENTS}:SASL_SSL,{INTERNAL}:SSL,CONTROLLER:SSL
inter.broker.listener.name={INTERNAL}
controller.listener.names=CONTROLLER
listener.name.internal.ssl.client.auth=required
listener.name.controller.ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location={key_store}
ssl.truststore.type=PEM
ssl.truststore.location={trust_store}
ssl.principal.mapping.rules=RULE:^CN=([^,]+)$/$1/,DEFAULT

# `millstream users` manages the SCRAM users. The admin's password is here.
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN
listener.name.clients.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} required;
listener.name.clients.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} required;
listener.name.clients.plain.sasl.jaas.config={PLAIN_MODULE} required user_{ADMIN_USER}=\"{password}\";

# Other users may do only what `millstream acls` allows them.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{NODE_USER};User:{ADMIN_USER}
audit.log.file={audit_log}

# Metrics need a password or a certificate, and DESCRIBE on the cluster.
admin.ssl.enable=true
admin.login.enable=true
listener.name.admin.ssl.client.auth=requested"
    );
    text.lines().map(str::to_owned).collect()
}

impl SecureDirectory {
    /// Client properties that contain the authority's certificate, so that the file can be copied.
    fn client_properties(&self, comment: &str, bootstrap: &[String], login: &[String]) -> String {
        let mut lines =
            vec![format!("# {comment}"), format!("bootstrap.servers={}", bootstrap.join(","))];
        lines.extend_from_slice(login);
        lines.push("ssl.truststore.type=PEM".to_owned());
        lines.push(format!("ssl.truststore.certificates={}", self.authority.certificate().trim()));
        properties_text(&lines)
    }

    fn admin_login(&self) -> [(&'static str, String); 3] {
        let password = &self.admin_password.0;
        let jaas =
            format!("{PLAIN_MODULE} required username=\"{ADMIN_USER}\" password=\"{password}\";");
        [
            ("security.protocol", "SASL_SSL".to_owned()),
            ("sasl.mechanism", "PLAIN".to_owned()),
            ("sasl.jaas.config", jaas),
        ]
    }

    pub(in crate::cli) fn admin_connector(&self) -> Result<Connector, CliError> {
        let mut options = SecurityOptions::default();
        self.admin_login().iter().for_each(|(name, value)| options.set(name, value));
        options.set("ssl.truststore.certificates", self.authority.certificate());
        Connector::new(&options).map_err(failed)
    }

    pub(in crate::cli) fn admin_profile(
        &self,
        bootstrap: &[String],
        admin_ports: &[String],
    ) -> String {
        let mut login = vec![admin_addresses(admin_ports)];
        login.extend(self.admin_login().map(|(name, value)| format!("{name}={value}")));
        login.push("sasl.mechanism.of.other.users=SCRAM-SHA-256".to_owned());
        self.client_properties(
            "The super user, for Millstream's and Kafka's commands.",
            bootstrap,
            &login,
        )
    }

    /// The properties of a SCRAM user, without the name and the password.
    pub(in crate::cli) fn user_properties(&self, bootstrap: &[String]) -> String {
        let login = [
            "security.protocol=SASL_SSL".to_owned(),
            "sasl.mechanism=SCRAM-SHA-256".to_owned(),
            format!(
                "#sasl.jaas.config={SCRAM_MODULE} required username=\"NAME\" password=\"PASSWORD\";"
            ),
        ];
        self.client_properties(
            "For applications: add --user NAME, or fill in sasl.jaas.config.",
            bootstrap,
            &login,
        )
    }

    pub(super) fn certificate_properties(
        &self,
        bootstrap: &[String],
        admin_ports: &[String],
        key_store: &Path,
    ) -> String {
        let login = [
            admin_addresses(admin_ports),
            "security.protocol=SSL".to_owned(),
            "ssl.keystore.type=PEM".to_owned(),
            format!("ssl.keystore.location={}", key_store.display()),
        ];
        self.client_properties(
            "A client with a certificate, on the listener INTERNAL.",
            bootstrap,
            &login,
        )
    }
}

fn admin_addresses(ports: &[String]) -> String {
    let addresses: Vec<_> = ports.iter().map(|address| format!("https://{address}")).collect();
    format!("admin.address={}", addresses.join(","))
}
