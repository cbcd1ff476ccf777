"""One process of a cluster on a machine of its own: Millstream or Apache Kafka."""

import os
import pathlib
import re
import signal
import subprocess

import wire
from broker import BINARY
from clients import JAVA, Failed
from sandbox import Machine, shell

CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT = 9092, 9093, 9094
# Common in Compose files, and not the exact base64url form of 16 bytes.
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"
STOP_SECONDS = 90


def kafka_tool(name, *arguments):
    return shell(*JAVA, name if name.startswith("kafka.") else f"org.apache.kafka.tools.{name}", *arguments)


class Node(Machine):
    OWN_SETTINGS = {
        "cores": 1, "memory.bytes": 64 << 20, "wal.bytes.max": 64 << 20, "wal.file.bytes": 8 << 20,
        "socket.request.max.bytes": 4 << 20, "admin.listen": "0.0.0.0:9644",
    }
    STOPPED = 0

    def __init__(self, number, folder, roles):
        super().__init__(number)
        self.id, self.roles, self.folder = number, roles, folder / f"node{number}"
        self.folder.mkdir()
        self.data, self.log = self.folder / "data", self.folder / "log"
        self.log.touch()
        self.bootstrap = f"{self.host}:{CLIENT_PORT}"
        self.controller_address = f"{self.host}:{CONTROLLER_PORT}"
        self.settings, self.options, self.environment = dict(self.OWN_SETTINGS), [], {}
        self.binary, self.process, self.log_start = BINARY, None, 0
        # Set while a fault lasts: the node is not asked about the cluster.
        self.is_apart = False
        self.may_end = False

    def __repr__(self):
        return f"node {self.id}"

    def listen(self, has_internal=False):
        ports = {"PLAINTEXT": CLIENT_PORT} if "broker" in self.roles else {}
        ports |= {"INTERNAL": INTERNAL_PORT} if ports and has_internal else {}
        ports |= {"CONTROLLER": CONTROLLER_PORT} if "controller" in self.roles else {}
        self.settings |= {
            "process.roles": self.roles,
            "node.id": self.id,
            "listeners": ",".join(f"{name}://0.0.0.0:{port}" for name, port in ports.items()),
            "advertised.listeners": ",".join(f"{name}://{self.host}:{port}" for name, port in ports.items()),
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "INTERNAL" if has_internal else "PLAINTEXT",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
        }

    def properties(self):
        """Writes the file of settings. A value of None leaves the default."""
        path, settings = self.folder / "server.properties", {"log.dirs": self.data} | self.settings
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items() if value is not None))
        return path

    def format(self, *options, cluster_id=CLUSTER_ID):
        kafka_tool("kafka.tools.StorageTool", "format", f"--cluster-id={cluster_id}", "-c", self.properties(), *options)

    def command(self):
        return [self.binary, "serve", "--config", self.properties(), *self.options]

    def start(self):
        with open(self.log, "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(
                [*self.prefix, *self.command()], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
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
        self.process.send_signal(signal.SIGSTOP)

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

    def call(self, api, version, port=CLIENT_PORT, **fields):
        return wire.call((self.host, port), api, version, **fields)

    def directories(self):
        return [pathlib.Path(path) for path in str(self.settings.get("log.dirs", self.data)).split(",")]

    def replica(self, topic, index):
        """The folder of a replica, if it has one."""
        folders = [directory / f"{topic}-{index}" for directory in self.directories()]
        return next(filter(pathlib.Path.exists, folders), None)

    def identity(self, key):
        return re.search(f"{key}=(.*)", (self.directories()[0] / "meta.properties").read_text())[1]

    def cpu_seconds(self):
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class KafkaNode(Node):
    OWN_SETTINGS = {"log.cleaner.dedupe.buffer.size": 2 << 20}
    STOPPED = 128 + signal.SIGTERM
    java = JAVA

    def command(self):
        return [*self.java, "-Dlog4j2.level=warn", "-Djava.net.preferIPv4Stack=true", "kafka.Kafka", self.properties()]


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
