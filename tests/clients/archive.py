"""Writes the class data archive, from which each JVM of the tests maps Kafka's classes instead of loading them."""

import subprocess
import tempfile
from pathlib import Path

from clients import ARCHIVE, CACHE, JAVA_SERVER, JVM
from ports import free_port
from secured import TLS_SCRAM, login_of, password_of, sasl_settings, tls_settings
from suites.kafka import PROPERTIES

TOOLS = "org.apache.kafka.tools"
CONSUME = f"{TOOLS}.consumer.ConsoleConsumer SERVER --topic t --from-beginning --max-messages 1"
# The paths are relative to the rehearsal's folder.
COMMANDS = (
    "kafka.tools.StorageTool format --standalone -t MkU3OEVBNTcwNTJENDM2Qg -c server "
    f"--add-scram {TLS_SCRAM.mechanism}=[name=admin,password={password_of('admin')}]",
    "broker server",
    f"{TOOLS}.TopicCommand SERVER --create --topic t",
    f"{TOOLS}.ProducerPerformance SERVER --topic t --throughput -1 --num-records 9 --record-size 9 "
    "--transactional-id t",
    f"{TOOLS}.ConsoleProducer SERVER --topic t --compression-codec lz4",
    f"{CONSUME} --group classic",
    f"{CONSUME} --group consumer --command-property group.protocol=consumer",
    f"{TOOLS}.consumer.group.ConsumerGroupCommand SERVER --describe --group classic",
    f"{TOOLS}.GetOffsetShell SERVER --topic t",
    f"{TOOLS}.MetadataQuorumCommand SERVER describe --status",
    "kafka.admin.ConfigCommand SERVER --describe --topic t",
    f"{TOOLS}.DumpLogSegments --deep-iteration --files data/t-0/{0:020}.log",
)


def rehearse(folder: Path) -> None:
    """Runs a secured Kafka with its tools, and lists the loaded classes in the file `classes`."""
    port, controller = free_port(), free_port()
    settings = [
        PROPERTIES.format(port=port, controller=controller, directory=folder),
        f"listeners=SASL_SSL://localhost:{port},CONTROLLER://localhost:{controller}",
        "listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
        "security.inter.broker.protocol=SASL_SSL", "group.initial.rebalance.delay.ms=0",
        *tls_settings(), *sasl_settings("SASL_SSL", {"admin": password_of("admin")}),
    ]
    (folder / "server").write_text("\n".join(settings))
    (folder / "client").write_text(login_of("admin", TLS_SCRAM).properties())
    server = f"--bootstrap-server localhost:{port} --command-config client"
    commands = [command.replace("SERVER", server).replace(" ", "\t") for command in COMMANDS]
    java = [word for word in JAVA_SERVER if str(ARCHIVE) not in word]
    subprocess.run(
        [*java, "-XX:DumpLoadedClassList=classes", "Rehearsal", *commands], cwd=folder, check=True, timeout=600
    )


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="millstream-archive-") as folder:
        rehearse(Path(folder))
        dump = ["-Xshare:dump", "-XX:SharedClassListFile=classes", f"-XX:SharedArchiveFile={ARCHIVE}"]
        subprocess.run([*JVM, *dump, "-cp", f"{CACHE / 'java'}/*"], cwd=folder, check=True)


if __name__ == "__main__":
    main()
