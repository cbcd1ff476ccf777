//! Apache Kafka as a peer: installed from Maven Central, with its stock settings.

mod generator;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

pub(crate) use self::generator::{parse_load, produce};
use crate::Result;
use crate::broker::free_address;
use crate::peer::cache;
use crate::site::{Node, Site};

/// The JVM options of `kafka-server-start.sh`.
const SERVER_OPTIONS: &str = "-Xms1G -Xmx1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
    -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true";
const LOGGING: &str = "\
status=error
appender.c.type=Console
appender.c.name=C
appender.c.layout.type=PatternLayout
appender.c.layout.pattern=[%d] %p %m (%c)%n
rootLogger.level=info
rootLogger.appenderRef.c.ref=C
";
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// The directory of Kafka's jars: `KAFKA_LIB` if set, otherwise the cache, which Maven fills on
/// first use.
fn library() -> Result<PathBuf> {
    if let Some(library) = std::env::var_os("KAFKA_LIB") {
        return Ok(library.into());
    }
    let library = cache().join("kafka");
    if !library.exists() {
        eprintln!("installing Apache Kafka in {}", library.display());
        let partial = library.with_extension("partial");
        let status = Command::new("mvn")
            .args(["-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime", "-f"])
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/clients/java/pom.xml"))
            .arg(format!("-DoutputDirectory={}", partial.display()))
            .status()
            .map_err(|error| format!("mvn, which installs Kafka: {error}"))?;
        if !status.success() {
            return Err("Kafka was not installed; KAFKA_LIB may name a directory with it".into());
        }
        fs::rename(partial, &library)?;
    }
    Ok(library)
}

/// The command that runs one of Kafka's main classes.
fn java(options: &str, class: &str) -> Result<Command> {
    let mut command = Command::new("java");
    command.args(options.split_whitespace()).arg("-cp").arg(library()?.join("*")).arg(class);
    Ok(command)
}

/// The command that runs a broker. Formats the storage if the node is new.
pub(crate) fn serve(site: &Site, node: &Node, settings: &[String]) -> Result<Command> {
    let directory = &node.directory.join("kafka");
    let (properties, logging) = (directory.join("properties"), directory.join("log4j2.properties"));
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        fs::write(&logging, LOGGING)?;
        fs::write(&properties, properties_text(site, node, settings))?;
        let log = File::create(directory.join("format.log"))?;
        let status = java("-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool")?
            .args(["format", "-t", CLUSTER_ID, "-c"])
            .arg(&properties)
            .args(node.controller.is_none().then_some("--standalone"))
            .stdout(log.try_clone()?)
            .stderr(log)
            .status()?;
        if !status.success() {
            return Err(fs::read_to_string(directory.join("format.log"))?.into());
        }
    }
    let logging = format!("{SERVER_OPTIONS} -Dlog4j2.configurationFile={}", logging.display());
    let mut command = java(&logging, "kafka.Kafka")?;
    command.arg(properties);
    Ok(command)
}

fn properties_text(site: &Site, node: &Node, settings: &[String]) -> String {
    let Node { id, address, .. } = node;
    let controller = node.controller.clone().unwrap_or_else(free_address);
    let voter = |it: &Node| Some(format!("{}@{}", it.id, it.controller.as_ref()?));
    let quorum = match site.nodes.iter().map(voter).collect::<Option<Vec<_>>>() {
        Some(voters) => format!("voters={}", voters.join(",")),
        None => format!("bootstrap.servers={controller}"),
    };
    format!(
        "\
process.roles=broker,controller
node.id={id}
controller.quorum.{quorum}
listeners=PLAINTEXT://{address},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{address}
controller.listener.names=CONTROLLER
log.dirs={}
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
{}
",
        node.log_dirs.join(","),
        settings.join("\n")
    )
}
