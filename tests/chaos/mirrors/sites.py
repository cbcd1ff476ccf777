"""Further clusters in a case. Their node ids overlap those of the first cluster, as at a real second site."""

import subprocess
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

import wire
from clients import Failed
from cluster import Cluster
from nodes import KafkaNode, Node, java_of
from sandbox import host

ZOOKEEPER_RELEASE, ZOOKEEPER_PORT = "2.8.2", 2181


class Site(Cluster):
    """Its node N runs on machine `machines + N`. It ends with the case's own cluster."""

    def __init__(self, first: Cluster, machines: int = 10) -> None:
        super().__init__(first.folder / f"site{machines}")
        self.folder.mkdir()
        self.machines = machines
        first.enter_context(self)

    def __exit__(self, kind: type | None, *details: object) -> None:
        super().__exit__(kind, *details)
        for node in self.nodes.values():
            if b"panicked" in node.log.read_bytes():
                raise Failed(f"{node} of {self.folder.name} has panicked")

    def add(self, number: int, roles: str = "broker,controller", controllers: tuple = (1, 2, 3),
            kind: type = Node) -> Node:
        node = super().add(self.machines + number, roles, [self.machines + it for it in controllers], kind)
        self.nodes[number] = self.nodes.pop(node.id)
        node.id = node.settings["node.id"] = number
        return node


class ZooKeeperSite(Site):
    """Kafka 2.8. ZooKeeper runs on the bridge, and is never killed."""

    def lay_out(self, count: int, settings: dict | None = None) -> list[Node]:
        options = ["-Dzookeeper.admin.enableServer=false", "-Djava.net.preferIPv4Stack=true"]
        server = ["org.apache.zookeeper.server.ZooKeeperServerMain", str(ZOOKEEPER_PORT), self.folder / "zookeeper"]
        background(self, [*java_of(ZOOKEEPER_RELEASE), *options, *server, "1000"], self.folder / "zookeeper.log")
        for number in range(1, count + 1):
            node = self.add(number, "broker", kind=KafkaNode)
            node.release = ZOOKEEPER_RELEASE
            node.settings = node.OWN_SETTINGS | self.settings | kafka_settings(count) | {
                "broker.id": number, "listeners": f"PLAINTEXT://{node.bootstrap}",
                "zookeeper.connect": f"{host(254)}:{ZOOKEEPER_PORT}", "zookeeper.connection.timeout.ms": 120_000,
                "zookeeper.session.timeout.ms": 6000 if count > 1 else 20_000,
            } | (settings or {})
        return list(self.nodes.values())

    def metadata(self, node: Node | None = None, topic: str | None = None) -> SimpleNamespace:
        node = node or self.live("broker")[0]
        return node.call("Metadata", 11, topics=topic and [{"name": topic}], allow_auto_topic_creation=False)

    def ask(self, api: str, version: int, tolerated: Sequence[int] = (), **fields: object) -> SimpleNamespace:
        """Asks the controller, since these brokers forward no requests to it."""

        def answer() -> SimpleNamespace | None:
            controller = self.nodes.get(self.metadata().controller_id)
            return controller and wire.checked(controller.call(api, version, **fields), tolerated)

        return self.wait(api, answer)

    def settle(self) -> None:
        self.settle_brokers()


def background(cluster: Cluster, command: list, log: Path) -> subprocess.Popen:
    """Starts a program that ends with the cluster."""
    with open(log, "ab") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    cluster.callback(process.kill)
    return process


def kafka_settings(count: int) -> dict:
    factors = ("default", "offsets.topic", "transaction.state.log")
    return {f"{it}.replication.factor": count for it in factors} | {
        "transaction.state.log.min.isr": min(count, 2), "auto.create.topics.enable": "false",
        "broker.session.timeout.ms": 6000, "replica.lag.time.max.ms": 30_000, "replica.fetch.backoff.ms": 200,
    }


def lay_out_kafka(site: Site, count: int) -> list[Node]:
    """Formatted nodes of Kafka 4, of which the first is the controller."""
    site.settings |= kafka_settings(count)
    for number in range(1, count + 1):
        node = site.add(number, "broker" if number > 1 else "broker,controller", (1,), KafkaNode)
        node.format(*(["--standalone"] if number == 1 else []), cluster_id=f"site{site.machines:017}A")
    return list(site.nodes.values())


def start_standalone(cluster: Cluster, settings: dict | None = None) -> Node:
    node = cluster.add(1, "broker")
    node.settings = node.OWN_SETTINGS | {
        "node.id": 1, "listeners": f"PLAINTEXT://{node.bootstrap}", "group.initial.rebalance.delay.ms": 0,
    } | (settings or {})
    node.start()
    cluster.settle_brokers()
    return node
