"""One process of a cluster on a machine of its own: Millstream or Apache Kafka."""

import os
import pathlib
import re
import signal
import subprocess

import sessions
import without_ring
from broker import BINARY
from clients import JAVA, JAVA_SERVER, OLD_JVM, Failed
from freezing import freeze
from logins import Endpoint, Login
from protection import AUTHORIZER, protocol_of
from sandbox import HERE, Machine, shell

CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT = 9092, 9093, 9094
# Common in Compose files, and not the exact base64url form of 16 bytes.
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"
STOP_SECONDS = 90
POLLED_APIS = {"Metadata", "DescribeQuorum", "ListOffsets", "FindCoordinator", "OffsetFetch", "DescribeLogDirs"}
# Cases have no network, so their stage installs these with `earlier-kafka`.
EARLIER_KAFKA = HERE.parents[1] / ".cache" / "kafka"


def java_of(release):
    """The command that runs classes of a Kafka release; by default, of the release of the Java clients."""
    if release is None:
        return JAVA
    if not (EARLIER_KAFKA / release).is_dir():
        raise Failed(f"Kafka {release} is not installed: run tests/chaos/earlier-kafka {release}")
    return [*OLD_JVM, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{EARLIER_KAFKA / release}/*"]


def kafka_tool(name, *arguments, release=None):
    return shell(*java_of(release), name if name.startswith("kafka.") else f"org.apache.kafka.tools.{name}", *arguments)


class Node(Machine):
    OWN_SETTINGS = {
        "cores": 1, "memory.bytes": 64 << 20, "wal.bytes.max": 64 << 20, "wal.file.bytes": 8 << 20,
        "socket.request.max.bytes": 4 << 20, "admin.listen": "0.0.0.0:9644",
    }
    STOPPED = 0
    # The Kafka release that formats the node, and that a Kafka node runs.
    release = None

    def __init__(self, number, folder, roles):
        super().__init__(number)
        self.id, self.roles, self.folder = number, roles, folder / f"node{number}"
        self.folder.mkdir()
        self.data, self.log = self.folder / "data", self.folder / "log"
        self.log.touch()
        self.bootstrap = f"{self.host}:{CLIENT_PORT}"
        self.controller_address = f"{self.host}:{CONTROLLER_PORT}"
        self.settings, self.options, self.environment = dict(self.OWN_SETTINGS), [], {}
        self.protection = self.authority = None
        # For each of the three usual ports: the port that the test uses instead, and its login there.
        self.routes = {}
        # The name in the certificate, for the ports whose certificate lacks the node's address.
        self.certified = {}
        self.kept = sessions.Kept()
        self.binary, self.process, self.log_start = BINARY, None, 0
        # Set while a fault lasts: the node is not asked about the cluster.
        self.is_apart = False
        self.may_end = False

    def __repr__(self):
        return f"node {self.id}"

    def listen(self, has_internal=False):
        clients = "CLIENTS" if self.protection else "PLAINTEXT"
        ports = {clients: CLIENT_PORT} if "broker" in self.roles else {}
        ports |= {"INTERNAL": INTERNAL_PORT} if ports and has_internal else {}
        ports |= {"CONTROLLER": CONTROLLER_PORT} if "controller" in self.roles else {}
        self.open(ports)
        self.settings |= {
            "process.roles": self.roles,
            "node.id": self.id,
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "INTERNAL" if has_internal else clients,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
        }
        if self.protection:
            self.secure(ports)

    def open(self, ports):
        for setting, address in (("listeners", "0.0.0.0"), ("advertised.listeners", self.host)):
            self.settings[setting] = ",".join(f"{name}://{address}:{port}" for name, port in ports.items())

    def key_store(self, authority):
        return authority.key_store(f"node{self.id}", f"IP:{self.host}")

    def secure(self, ports):
        """A node without the broker role gets no credentials for the brokers' listeners."""
        protection, authority = self.protection, self.authority
        mechanisms = {
            "CLIENTS": protection.clients, "INTERNAL": protection.brokers, "CONTROLLER": protection.controllers,
        }
        self.settings |= AUTHORIZER | {
            "listener.security.protocol.map": ",".join(f"{name}:{protocol_of(it)}" for name, it in mechanisms.items()),
            "sasl.mechanism.controller.protocol": protection.controllers or None,
            "connections.max.reauth.ms": protection.session_ms or None,
        }
        if "broker" in self.roles:
            own = mechanisms[self.settings["inter.broker.listener.name"]]
            self.settings["sasl.mechanism.inter.broker.protocol"] = own or None
        for name in {*ports, "CONTROLLER"}:
            self.settings |= authority.listener_settings(name, mechanisms[name], self.key_store(authority))
        self.routes = {port: (port, authority.administrator(mechanisms[name])) for name, port in ports.items()}
        self.bootstrap = Endpoint(self.bootstrap, authority.administrator(protection.clients))

    def properties(self):
        """Writes the file of settings. A value of None leaves the default."""
        path, settings = self.folder / "server.properties", {"log.dirs": self.data} | self.settings
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items() if value is not None))
        return path

    def format(self, *options, cluster_id=CLUSTER_ID):
        arguments = ("format", f"--cluster-id={cluster_id}", "-c", self.properties(), *options)
        kafka_tool("kafka.tools.StorageTool", *arguments, release=self.release)

    def command(self):
        # The shards of node 2 share their connections, as those of a large machine do.
        shares = self.id == 2 and self.binary == BINARY and self.settings.get("memory.bytes")
        sharing = ["--set", "replica.fetch.connections=1"] if shares else []
        # Many nodes share the disk, so a measurement of it would say little.
        rates = ("disk.bytes.per.second=2000000000", "disk.operations.per.second=1000000")
        disk = [f"--set={rate}" for rate in rates if self.binary == BINARY]
        return [self.binary, "serve", "--config", self.properties(), *sharing, *disk, *self.options]

    def start(self):
        self.kept = sessions.Kept()
        # Node 3 has no io_uring. Earlier releases need it, and measurements run with the default settings.
        lacks_ring = self.id == 3 and self.binary == BINARY and self.settings.get("memory.bytes")
        prefix = [*self.prefix, *(without_ring.PREFIX if lacks_ring else ())]
        with open(self.log, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(
                [*prefix, *self.command()], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=os.environ | self.environment, cwd=self.folder,
            )

    def kill(self):
        process, self.process = self.process, None
        if process:
            process.kill()
            process.wait()

    def stop(self):
        stop([self])

    def freeze(self):
        self.is_apart = True
        freeze(self.process)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)
        self.is_apart = False

    def has_ended(self):
        """Whether it ended by itself."""
        process = self.process
        return process is not None and process.poll() is not None and self.process is process

    def says(self, pattern):
        """The first line of its present run that matches."""
        lines = self.log.read_bytes()[self.log_start:].decode(errors="replace").splitlines()
        return next((line for line in lines if re.search(pattern, line, re.IGNORECASE)), None)

    def call(self, api, version, port=CLIENT_PORT, login=None, **fields):
        port, own = self.routes.get(port, (port, Login()))
        # A kept connection would outlast a short SASL session, and would not test another login.
        is_kept = api in POLLED_APIS and self.protection and not self.protection.session_ms and not login
        return self.call_at((port, login or own), api, version, self.kept.call if is_kept else sessions.call, **fields)

    def call_at(self, route, api, version, call=sessions.call, **fields):
        port, login = route
        return call((self.host, port, self.certified.get(port, self.host)), login, api, version, **fields)

    def directories(self):
        return [pathlib.Path(path) for path in str(self.settings.get("log.dirs", self.data)).split(",")]

    def metadata_directory(self):
        return pathlib.Path(self.settings.get("metadata.log.dir") or self.directories()[0])

    def replica(self, topic, index):
        """The folder of a replica, if it has one."""
        folders = [directory / f"{topic}-{index}" for directory in (*self.directories(), self.metadata_directory())]
        return next(filter(pathlib.Path.exists, folders), None)

    def identity(self, key):
        return re.search(f"{key}=(.*)", (self.metadata_directory() / "meta.properties").read_text())[1]

    def cpu_seconds(self):
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class KafkaNode(Node):
    OWN_SETTINGS = {"log.cleaner.dedupe.buffer.size": 2 << 20}
    STOPPED = 128 + signal.SIGTERM
    java = JAVA_SERVER

    def command(self):
        java = java_of(self.release) if self.release else self.java
        return [*java, "-Dlog4j2.level=warn", "-Djava.net.preferIPv4Stack=true", "kafka.Kafka", self.properties()]


def stop(nodes):
    """Stops nodes at the same time, by SIGTERM."""
    processes = {node: node.process for node in nodes}
    for node, process in processes.items():
        node.process = None
        process.terminate()
    try:
        for node, process in processes.items():
            if process.wait(STOP_SECONDS) != node.STOPPED:
                raise Failed(f"{node} ended with {process.returncode} after SIGTERM")
    finally:
        for process in processes.values():
            process.kill()
