"""The clients: how each is run, and what it cannot do."""

import os
import pathlib
import subprocess
import threading

from logins import login_at

HERE = pathlib.Path(__file__).resolve().parent
CACHE = HERE.parent.parent / ".cache" / "clients"
PYTHON = CACHE / "python" / "bin" / "python"
ARCHIVE = CACHE / "java.jsa"
# These JVMs run for seconds, so the options make the start cheap.
JVM = [
    "java", "-Xmx512M", "-Xmn32M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", "-XX:ArchiveRelocationMode=0",
    "-XX:CompileThresholdScaling=5", "-Dlog4j2.disable.jmx=true", "--enable-native-access=ALL-UNNAMED",
    # The archive fits only a JVM with the same exports. Logins.java needs this one.
    "--add-exports=java.base/sun.security.tools.keytool=ALL-UNNAMED",
]
# Kafka's SASL before 3.9.1 needs a method that Java 23 has disabled, so earlier releases run on Debian's Java.
OLD_JVM = ["/usr/lib/jvm/default-java/bin/java", *JVM[1:]]
# Kafka's classes, and ours behind them: the archive is for those who begin with Kafka's.
CLASSES = [f"-XX:SharedArchiveFile={ARCHIVE}", "-cp", f"{CACHE / 'java'}/*:{CACHE / 'java-classes'}"]
# Without the optimizing compiler AES-GCM is very slow, so Kafka's nodes, Streams and Connect use ChaCha20.
CIPHERS = ",".join(f"TLS_{key}CHACHA20_POLY1305_SHA256" for key in ("", "ECDHE_RSA_WITH_", "ECDHE_ECDSA_WITH_"))
JAVA_SERVER = [*JVM, *(f"-Djdk.tls.{side}.cipherSuites={CIPHERS}" for side in ("client", "server")), *CLASSES]
# Clients and tools print their errors without Log4j's core, which is slow to start.
JAVA = [*JVM, "-Dlog4j.provider=org.apache.logging.log4j.simple.internal.SimpleProvider", *CLASSES]

COMPRESSIONS = ("none", "gzip", "snappy", "lz4", "zstd")
CLIENTS = {
    "java": [*JAVA, "Client"],
    "console": [PYTHON, HERE / "console" / "client.py"],
    "confluent": [PYTHON, HERE / "python" / "confluent.py"],
    "kcat": [PYTHON, HERE / "kcat" / "client.py"],
    "kafka_python": [PYTHON, HERE / "python" / "kafka_python.py"],
    "aiokafka": [PYTHON, HERE / "python" / "aio_kafka.py"],
    "kafkajs": ["node", HERE / "kafkajs" / "client.js"],
    "franz_go": [CACHE / "go" / "franz_go"],
    "kafka_go": [CACHE / "go" / "kafka_go"],
    "sarama": [CACHE / "go" / "sarama"],
    "rskafka": [CACHE / "rskafka" / "debug" / "client"],
}


def generations():
    """Earlier versions of clients, run with the programs of the present ones."""
    yield "librdkafka-1.9.2", [CACHE / "go" / "librdkafka"]
    yield "sarama-1.45.0", [CACHE / "go" / "sarama-1.45.0"]
    for line in (HERE / "generations.txt").read_text().splitlines():
        name = line.replace(" ", "-")
        if line.startswith("kafka-clients "):
            yield name, [*OLD_JVM, "-cp", f"{CACHE / name}/*:{CACHE / 'java-classes'}", "Client"]
        else:
            program = HERE / "python" / "kafka_python.py"
            yield name, ["env", f"PYTHONPATH={CACHE / name}", PYTHON, program]


GENERATIONS = dict(generations())
CANNOT_CONSUME = {
    "kafkajs": "it consumes only as a member of a group",
}
# A retry may write again what was written: they do not produce while the broker is killed.
NOT_IDEMPOTENT = {"kafka_go", "rskafka"}
# The members of each group in the order in which they join, and then again: client and protocol.
TEAMS = {
    **{f"{name}-classic": [(name, "classic")] for name in (
        "java", "confluent", "franz_go", "kafka_python", "aiokafka", "kafkajs", "kafka_go", "sarama",
    )},
    **{f"{name}-consumer": [(name, "consumer")] for name in ("java", "confluent", "franz_go")},
    "java-both": [("java", "classic"), ("java", "consumer")],
    # Each member has a partition, so that each is missed.
    "mixed": [("java", "classic"), ("confluent", "consumer"), ("franz_go", "consumer")],
    "mixed-again": [("franz_go", "consumer"), ("confluent", "classic"), ("java", "consumer")],
}
# The members of a share group, in the same form.
SHARERS = [("confluent", "share"), ("java", "share")]
# A commit that it was about to do when it was frozen it does as a member of the next generation, and so
# takes the group back. Kafka allows that too.
NOT_FROZEN = {"kafka_go"}
# If its session ends during a rebalance, this client joins under a new member id, keeps its old positions,
# and commits them. Kafka accepts those commits too.
NOT_FROZEN_IN_REBALANCE = {("franz_go", "classic")}
CONSUMERS = [name for name in CLIENTS if name not in CANNOT_CONSUME]
# These take lines: their data has no newlines.
LINES_ONLY = {"console"}
ENVIRONMENT = {
    **os.environ,
    # The modules of kafkajs are in the cache, its program is here.
    "NODE_PATH": str(CACHE / "kafkajs" / "node_modules"),
}
TIMEOUT_SECONDS = 600


class Failed(Exception):
    pass


def command_of(name):
    return CLIENTS.get(name) or GENERATIONS[name]


def environment_of(bootstrap, role):
    return {**ENVIRONMENT, **login_at(bootstrap, role).environment()}


def produce(name, bootstrap, topic, compression, path, told=lambda count: None):
    """Runs a producer to its end; `told` hears the number of acknowledged records as it grows."""
    command = [*command_of(name), "produce", bootstrap, topic, compression, path]
    said, environment = [], environment_of(bootstrap, "producer")
    with subprocess.Popen(
        command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, env=environment, text=True
    ) as child:
        watchdog = threading.Timer(TIMEOUT_SECONDS, child.kill)
        watchdog.start()
        acknowledged = 0
        for line in child.stderr:
            if line.startswith("acked "):
                acknowledged = int(line.split()[1])
                told(acknowledged)
            else:
                said.append(line)
        child.wait()
        watchdog.cancel()
    if child.returncode:
        raise Failed(f"{name} produce ended with {child.returncode}: {''.join(said)[-1500:]}")
    return acknowledged


def consume(name, bootstrap, topic, count, output, isolation="read_uncommitted"):
    """Runs a consumer to its end, with what it reads in a file."""
    command = [*command_of(name), "consume", bootstrap, topic, str(count)]
    environment = {**environment_of(bootstrap, "consumer"), "ISOLATION": isolation}
    with open(output, "wb") as out:
        try:
            ran = subprocess.run(
                command, stdout=out, stderr=subprocess.PIPE, env=environment, text=True,
                timeout=TIMEOUT_SECONDS, check=False,
            )
        except subprocess.TimeoutExpired:
            raise Failed(f"{name} consume did not end in {TIMEOUT_SECONDS} s") from None
    if ran.returncode:
        raise Failed(f"{name} consume ended with {ran.returncode}: {ran.stderr[-1500:]}")
