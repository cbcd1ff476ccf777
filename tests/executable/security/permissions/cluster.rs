//! Starts Millstream or Kafka from the same properties.

use std::fmt::Write as _;
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};

use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

use super::user::{ADMIN, PASSWORD};

const CLUSTER_ID: &str = "cGVybWlzc2lvbnMtdGVzdA";

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Layout {
    /// A standalone Millstream, or a Kafka node with both roles.
    Single,
    /// A broker in front of a controller.
    Forwarding,
}

struct KafkaProcess(Child);

impl Drop for KafkaProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct SecuredCluster {
    /// The address of the SASL listener.
    pub address: SocketAddr,
    millstream: Vec<Broker>,
    kafka: Vec<KafkaProcess>,
    folder: Folder,
}

impl SecuredCluster {
    /// Starts Kafka if `jars` names its directory, and otherwise Millstream.
    pub fn start(layout: Layout, users: &[&str], jars: Option<&Path>) -> Self {
        let (address, folder) = (free_address(), Folder::in_memory());
        let mut cluster = Self { address, millstream: Vec::new(), kafka: Vec::new(), folder };
        let mut common = super::data("server.properties");
        common.push_str(
            "listener.name.client.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required",
        );
        for user in users.iter().chain([&ADMIN]) {
            write!(common, " user_{user}=\"{PASSWORD}\"").unwrap();
        }
        for (index, own) in nodes(layout, address, jars.is_some()).iter().enumerate() {
            let (name, root) = (format!("{index}.properties"), cluster.folder.path());
            let text = format!("{common};\n{own}log.dirs={}/{index}\n", root.display());
            cluster.folder.write(&name, &text);
            let file = root.join(name);
            match jars {
                Some(jars) => cluster.kafka.push(start_kafka(jars, &file)),
                None => {
                    let admin = format!("admin.listen={}", free_address());
                    let audit = format!("audit.log.file={}/{index}.audit", root.display());
                    let options = [
                        "--config",
                        file.to_str().unwrap(),
                        "--cores",
                        "2",
                        "--set",
                        &admin,
                        "--set",
                        &audit,
                    ];
                    let broker = Broker::launch(&mut serve_command(None, &options), None).unwrap();
                    cluster.millstream.push(broker);
                }
            }
        }
        if let Some(broker) = cluster.millstream.last_mut() {
            broker.wait_until_serving().unwrap();
        }
        cluster
    }

    pub fn broker_log(&self) -> String {
        self.millstream.last().unwrap().last_words()
    }

    /// The API and the description of each change in the nodes' audit logs.
    pub fn audited_changes(&self) -> Vec<[String; 2]> {
        let names = (0..self.millstream.len()).map(|index| format!("{index}.audit.changes"));
        let logs = names.filter(|it| self.folder.has(it)).map(|it| self.folder.read(&it));
        let text = Vec::from_iter(logs).join("\n");
        let lines = text.lines().filter(|line| line.contains(r#""event":"change""#));
        // The last line may be incomplete.
        let changes = lines.filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        changes
            .map(|it| ["api", "description"].map(|name| it[name].as_str().unwrap().to_owned()))
            .collect()
    }
}

/// The properties in which the nodes differ. The broker is the last node.
fn nodes(layout: Layout, client: SocketAddr, is_kafka: bool) -> Vec<String> {
    let (internal, controller) = (free_address(), free_address());
    let broker = format!("CLIENT://{client},INTERNAL://{internal}");
    let quorum = |id: i32| {
        format!(
            "controller.listener.names=CONTROLLER\ncontroller.quorum.voters={id}@{controller}\n"
        )
    };
    let own =
        format!("node.id=1\ninter.broker.listener.name=INTERNAL\nadvertised.listeners={broker}\n");
    let controller = format!("CONTROLLER://{controller}");
    match layout {
        Layout::Single if !is_kafka => vec![format!("{own}listeners={broker}\n")],
        Layout::Single => vec![format!(
            "{own}{}process.roles=broker,controller\nlisteners={broker},{controller}\n",
            quorum(1)
        )],
        Layout::Forwarding => vec![
            format!("node.id=2\n{}process.roles=controller\nlisteners={controller}\n", quorum(2)),
            format!("{own}{}process.roles=broker\nlisteners={broker}\n", quorum(2)),
        ],
    }
}

fn start_kafka(jars: &Path, properties: &Path) -> KafkaProcess {
    let log = properties.with_extension("log");
    let java = |arguments: &[&str]| {
        let mut command = Command::new("java");
        command.args(["-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        command.args(["-Dlog4j2.level=INFO", "-cp"]).arg(jars.join("*"));
        let output = File::options().create(true).append(true).open(&log).unwrap();
        command.args(arguments).arg(properties).stderr(output.try_clone().unwrap()).stdout(output);
        command
    };
    let output = || std::fs::read_to_string(&log).unwrap();
    let format = java(&["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"]).status();
    assert!(format.unwrap().success(), "{}", output());
    let mut process = KafkaProcess(java(&["kafka.Kafka"]).spawn().unwrap());
    eventually(output, |log| {
        assert!(process.0.try_wait().unwrap().is_none(), "{log}");
        log.contains("Kafka Server started")
    });
    process
}
