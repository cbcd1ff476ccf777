//! Apache Kafka as a peer: one node, installed from Maven Central, with its stock settings.

mod generator;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) use self::generator::{parse_load, produce};
use crate::Result;
use crate::broker::free_address;
use crate::peer::cache;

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

/// The command that runs a broker. Formats the storage if `directory` is new.
pub(crate) fn serve(directory: &Path, address: &str, settings: &[String]) -> Result<Command> {
    let (properties, logging) = (directory.join("properties"), directory.join("log4j2.properties"));
    if !directory.exists() {
        fs::create_dir_all(directory)?;
        fs::write(&logging, LOGGING)?;
        fs::write(&properties, properties_text(directory, address, settings)?)?;
        let log = File::create(directory.join("format.log"))?;
        let status = java("", "kafka.tools.StorageTool")?
            .args(["format", "--standalone", "-t", CLUSTER_ID, "-c"])
            .arg(&properties)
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

fn properties_text(directory: &Path, address: &str, settings: &[String]) -> Result<String> {
    let controller = free_address();
    Ok(format!(
        "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers={controller}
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
        directory.join("data").display(),
        settings.join("\n")
    ))
}
