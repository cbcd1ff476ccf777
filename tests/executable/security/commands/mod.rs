//! The commands against a secured broker.

mod acls;
mod connecting;
mod hidden;
mod load;
mod queries;
mod suggest;
mod users;

use std::process::{Command, Output};

use millstream::security::tls::authority::{Authority, Validity};
use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::command::{binary, finish};
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;

/// A broker with an authorizer and a listener of each protocol. Its super user is `admin`, who has a
/// certificate, and a password for PLAIN in the profile `admin`.
struct SecuredBroker {
    /// Declared before `folder`, so that the process ends before its files are removed.
    _broker: Broker,
    folder: Folder,
    /// The variables of [`SecuredBroker::shell`] that hold the addresses.
    addresses: Vec<(&'static str, String)>,
}

impl SecuredBroker {
    fn start(settings: &str) -> Self {
        let folder = Folder::temporary();
        let authority = Authority::create("authority", Validity::days(1)).unwrap();
        let issue = |name, hosts| authority.issue(name, hosts, Validity::days(1)).unwrap();
        let (node, admin) = (issue("node", &["127.0.0.1"]), issue("admin", &[]));
        folder.write("ca.pem", authority.certificate());
        folder.write("node.pem", &node.key_store());
        folder.write("admin.crt", &admin.certificate);
        folder.write("admin.key", &admin.key);
        let names = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL", "ADMIN"];
        let addresses = names.map(|name| (name, free_address().to_string()));
        let listeners = addresses[..4].iter().map(|(name, at)| format!("{name}://{at}"));
        let listeners = listeners.collect::<Vec<_>>().join(",");
        let [.., (_, secure), (_, admin_port)] = &addresses;
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
        let server = format!(
            "listeners={listeners}\nadmin.listen={admin_port}\nlog.dirs=data\n\
             ssl.keystore.type=PEM\nssl.keystore.location=node.pem\nssl.truststore.type=PEM\n\
             ssl.truststore.location=ca.pem\nlistener.name.ssl.ssl.client.auth=required\n\
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512\n\
             listener.name.sasl_ssl.plain.sasl.jaas.config={module} user_admin=\"top-secret\";\n\
             listener.name.sasl_plaintext.plain.sasl.jaas.config={module} user_admin=\"top-secret\";\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:admin;User:CN=admin\ngroup.initial.rebalance.delay.ms=0\n\
             offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\n{settings}"
        );
        folder.write("server.properties", &server);
        let profile = format!(
            "bootstrap.servers={secure}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={module} username=\"admin\" password=\"top-secret\";\n\
             ssl.truststore.type=PEM\nssl.truststore.location=../../ca.pem\n\
             admin.address={admin_port}\nacks=all\n"
        );
        folder.write("millstream/profiles/admin.properties", &profile);
        let mut serve = serve_command(None, &["--config", "server.properties", "--cores", "1"]);
        let mut broker = Broker::launch(serve.current_dir(folder.path()), None).unwrap();
        broker.wait_until_serving().unwrap();
        Self { _broker: broker, folder, addresses: addresses.into() }
    }

    fn shell(&self, line: &str) -> Output {
        shell(&self.folder, &self.addresses, line)
    }

    /// Runs a line that must succeed, with the admin's profile. Returns its standard output.
    fn admin(&self, line: &str) -> String {
        self.succeeds(&format!("export MILLSTREAM_PROFILE=admin; {line}"))
    }

    fn succeeds(&self, line: &str) -> String {
        let output = self.shell(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a line that must fail with this message, and not for a timeout.
    fn fails(&self, line: &str, expected: &str) {
        let output = self.shell(line);
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{line}: {message}");
        assert!(message.contains(expected), "{line}: {message}");
        assert!(
            !message.contains("gave up") && !message.contains("top-secret"),
            "{line}: {message}"
        );
    }

    /// Creates a user. Returns the options with which it logs in.
    fn add_user(&self, name: &str) -> String {
        self.admin(&format!("millstream users create {name} --generate > {name}.password"));
        format!("-b $SASL_SSL --tls-ca ca.pem --user {name} --password-file {name}.password")
    }
}

/// Runs a line of bash in `folder`, which also holds the profiles.
fn shell(folder: &Folder, variables: &[(&str, String)], line: &str) -> Output {
    let mut command = Command::new("bash");
    let function = "millstream() { \"$BINARY\" \"$@\"; }; export -f millstream";
    command.args(["-ec", &format!("{function}; {line}")]).current_dir(folder.path());
    command.env("BINARY", binary()).env("XDG_CONFIG_HOME", folder.path());
    command.envs(variables.iter().cloned());
    finish(command, b"")
}
