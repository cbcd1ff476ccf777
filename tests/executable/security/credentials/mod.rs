//! The APIs for ACLs, SCRAM users and delegation tokens, and secrets on disk. Kafka 4.3.1 gives the
//! error codes and results that these tests expect.

mod acls;
mod files;
mod sessions;
mod tokens;
mod users;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::client::Client;
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ANONYMOUS_IS_SUPER: &str = "super.users=User:ANONYMOUS";

/// A node with a plaintext listener, and a SASL listener for alice, bob and eve.
struct TestNode {
    running: Option<Broker>,
    folder: Folder,
    plain: SocketAddr,
    sasl: SocketAddr,
    /// The settings that stay the same across restarts.
    fixed: Vec<String>,
}

impl TestNode {
    /// A node that is not started yet. In a cluster, node 1 is the controller at `controller`.
    fn new(id: i32, controller: Option<SocketAddr>) -> Self {
        let (folder, plain, sasl) = (Folder::temporary(), free_address(), free_address());
        let mut listeners = format!("listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}");
        let mut fixed = vec![
            format!("node.id={id}"),
            format!("log.dirs={}", folder.path().join("data").display()),
            "admin.listen=127.0.0.1:0".to_owned(),
            "sasl.enabled.mechanisms=PLAIN".to_owned(),
            "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_alice=\"p\" user_bob=\"p\" user_eve=\"p\";"
                .to_owned(),
        ];
        if let Some(controller) = controller {
            let roles = if id == 1 { "broker,controller" } else { "broker" };
            listeners.extend((id == 1).then(|| format!(",CONTROLLER://{controller}")));
            fixed.extend([
                format!("process.roles={roles}"),
                format!("controller.quorum.voters=1@{controller}"),
                "controller.listener.names=CONTROLLER".to_owned(),
                "controlled.shutdown.enable=false".to_owned(),
            ]);
        }
        fixed.push(listeners);
        Self { running: None, folder, plain, sasl, fixed }
    }

    fn standalone(settings: &[&str]) -> Self {
        let mut node = Self::new(1, None);
        node.restart(settings);
        node
    }

    /// A controller with a broker, and a second broker.
    fn cluster(settings: &[&str]) -> [Self; 2] {
        let controller = free_address();
        [1, 2].map(|id| {
            let mut node = Self::new(id, Some(controller));
            node.restart(settings);
            node
        })
    }

    /// Kills the node if it runs, and starts it with these further settings.
    fn restart(&mut self, settings: &[&str]) {
        if let Some(broker) = self.running.take() {
            broker.kill().unwrap();
        }
        let broker = Broker::launch(&mut self.command(settings), None).unwrap();
        self.running.insert(broker).wait_until_serving().unwrap();
    }

    fn command(&self, settings: &[&str]) -> Command {
        let all = self.fixed.iter().map(String::as_str).chain(settings.iter().copied());
        let mut options = vec!["--cores", "2"];
        options.extend(all.flat_map(|setting| ["--set", setting]));
        serve_command(None, &options)
    }

    /// Stops the node, and returns its log.
    fn stop(&mut self) -> String {
        self.running.take().unwrap().stop_cleanly()
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn anonymous(&self) -> Client {
        Client::connect(self.plain)
    }

    fn login(&self, user: &str) -> Client {
        use millstream::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
        use millstream::protocol::messages::sasl_handshake::SaslHandshakeRequest;
        let (mut client, token) = (Client::connect(self.sasl), format!("\0{user}\0p"));
        let handshake = SaslHandshakeRequest { mechanism: "PLAIN" };
        assert_eq!(client.ask(1, &handshake, |response| response.error_code), 0);
        let login = SaslAuthenticateRequest { auth_bytes: token.as_bytes() };
        assert_eq!(client.ask(2, &login, |response| response.error_code), 0);
        client
    }
}

/// Runs a test against a standalone broker, and against a broker that forwards to a controller.
fn alone_and_forwarded(settings: &[&str], test: impl Fn(&mut TestNode)) {
    test(&mut TestNode::standalone(settings));
    let [_controller, mut broker] = TestNode::cluster(settings);
    test(&mut broker);
}
