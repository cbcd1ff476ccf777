"""The parts of `figures`. Times are printed and never asserted; a lost record fails the part."""

import contextlib
import json
import math
import socket
import statistics
import threading
import time

import confluent_kafka

import admin
import faults
import wire
from broker import BINARY
from clients import CACHE
from cluster import expect, say
from nodes import CLIENT_PORT, KafkaNode, Node
from sandbox import shell

# Each node has one shard; all else is as it comes.
DEFAULTS = dict.fromkeys(Node.OWN_SETTINGS) | {"cores": 1}
# As kafka-server-start.sh runs it.
KAFKA_SERVER = [
    "java", "-Xms1G", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35", "-cp", f"{CACHE / 'java'}/*",
]


def found(cluster, settings=None):
    cluster.settings = dict(DEFAULTS)
    return cluster.found(settings)


class Pulse(threading.Thread):
    """An idempotent librdkafka producer that writes to each partition every 10 ms."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.sent, self.errors, self.ended = cluster, 0, [], threading.Event()
        self.acknowledged, self.latest, self.gap = [-1] * 3, [time.monotonic()] * 3, 0
        admin.create(cluster, "pulse")
        # With the default back-offs and refresh interval the figure would be the client's.
        self.producer = confluent_kafka.Producer({
            "bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "linger.ms": 0, "log_level": 2,
            "retry.backoff.ms": 20, "retry.backoff.max.ms": 100, "reconnect.backoff.ms": 20,
            "reconnect.backoff.max.ms": 100, "topic.metadata.refresh.interval.ms": 250, "metadata.max.age.ms": 60_000,
            "socket.timeout.ms": 1000, "socket.connection.setup.timeout.ms": 1000, "request.timeout.ms": 1000,
        })
        self.start()

    def run(self):
        while not self.ended.wait(0.01):
            for index in range(3):
                self.producer.produce("pulse", str(self.sent), partition=index, on_delivery=self.delivered)
            self.sent += 1
            self.producer.poll(0)
        self.producer.flush(60)

    def delivered(self, error, message):
        if error:
            self.errors.append(error)
        index, now = message.partition(), time.monotonic()
        self.gap = max(self.gap, now - self.latest[index])
        self.latest[index], self.acknowledged[index] = now, int(message.value())

    def take_gap(self):
        """Waits for new records, and returns the longest time without acknowledgements in a partition."""
        sent = self.sent
        self.cluster.wait("acknowledgements", lambda: min(self.acknowledged) > sent, 0.02)
        gap, self.gap = self.gap, 0
        return gap

    def finish(self):
        self.ended.set()
        self.join()
        expect("the producer's errors", self.errors, [])
        for index in range(3):
            records = admin.read(self.cluster, "pulse", "--partition", index)
            expect(f"the records of partition {index}", list(map(int, records)), list(range(self.sent)))
        return f"{3 * self.sent} records, 0 lost, 0 doubled"


def spread(seconds):
    ordered = sorted(seconds)
    p99 = ordered[math.ceil(len(ordered) * 0.99) - 1]
    return f"p50 {statistics.median(ordered):.2f} s, p99 {p99:.2f} s, max {ordered[-1]:.2f} s of {len(ordered)}"


def gaps(cluster, fault, rounds, settings=None):
    found(cluster, settings)
    pulse, seconds = Pulse(cluster), []
    for number in range(rounds):
        controller = cluster.controller()
        admin.elect_preferred(cluster)
        pulse.take_gap()
        with fault(cluster, cluster.others(controller)[number // 2 % 2] if number % 2 else controller):
            seconds.append(pulse.take_gap())
            say(f"gap {seconds[-1]:.2f} s")
    return f"produce gap {spread(seconds)}; active controller only: {spread(seconds[::2])}; {pulse.finish()}"


def kill(cluster, rounds=30):
    """The produce gap after kill -9, every second time of the active controller."""
    return gaps(cluster, faults.killed, rounds)


def silent(cluster, rounds=6):
    """The same after SIGSTOP, with a session timeout of 3 s."""
    return "session timeout 3 s, " + gaps(cluster, faults.frozen, rounds, {"broker.session.timeout.ms": 3000})


def shutdown(cluster, rounds=16):
    """The same during a controlled shutdown."""
    return gaps(cluster, faults.stopped, rounds)


def bench(node, *options):
    return json.loads(shell(BINARY, "bench", "--json", "--bootstrap", node.bootstrap, *options))["parts"][0]


def ratio(unit, samples):
    """Compares the median of the first series with those of the others."""
    medians = {name: statistics.median(values) for name, values in samples.items()}
    texts = [f"{name} {medians[name]:.2f} {unit} ({min(it):.2f} to {max(it):.2f})" for name, it in samples.items()]
    first, *others = medians.values()
    return f"{', '.join(texts)}: {' and '.join(f'{first / other:.2f}' for other in others)} times"


def copies(cluster, rounds=4):
    """Acknowledgement p50 with three copies and with one, in turns, at 1,000 records of 1 KiB a second."""
    node, samples = found(cluster)[0], {"three copies": [], "one copy": []}
    load = ("--rate", 1000, "--linger", 0, "--producers", 1, "--partitions", 3, "--groups", 0, "--duration", 3)
    for _ in range(rounds):
        for values, factor in zip(samples.values(), (3, 1)):
            values.append(bench(node, *load, "--replication-factor", factor)["ack"]["quantiles_ms"]["p50"])
    return ratio("ms", samples)


@contextlib.contextmanager
def beside(nodes):
    """For starting a second cluster."""
    for node in nodes:
        node.is_apart = True
    yield
    for node in nodes:
        node.is_apart = False


def cpu(cluster, rounds=3):
    """CPU of three nodes per GiB, in turns with three Kafka nodes: three copies, batches of 16 KiB, flat out."""
    ours = found(cluster)
    cluster.settings = {"controller.quorum.auto.join.enable": "true"}
    kafka = [cluster.add(number, controllers=[4], kind=KafkaNode) for number in (4, 5, 6)]
    for node in kafka:
        node.java = KAFKA_SERVER
        node.format("--standalone" if node.id == 4 else "--no-initial-controllers")
    with beside(ours):
        cluster.start(*kafka)

    def cost(nodes, seconds):
        before, size = sum(node.cpu_seconds() for node in nodes), sum(admin.sizes(nodes[0]).values())
        load = ("--topic", "load", "--flat-out", "--groups", 0, "--warm-up", 0, "--duration", seconds)
        written = bench(nodes[0], *load)["acknowledged"]
        used = sum(node.cpu_seconds() for node in nodes) - before
        say(f"{nodes}: {written['mb_per_second']:.0f} MB/s, {used:.1f} s of CPU")
        # Kafka's unwritten pages would slow down the next turn.
        shell("sync", "--file-system", cluster.folder)
        # The log also has the batches that were in flight when the time was up.
        return used / ((sum(admin.sizes(nodes[0]).values()) - size) / (1 << 30))

    # The JVMs compile for a long time.
    for nodes, warm_up in ((ours, 1), (kafka, 10 * rounds)):
        shell(BINARY, "topics", "create", "load", "-p", 12, "-r", 3, "--bootstrap", nodes[0].bootstrap)
        cost(nodes, warm_up)
    turns = [(cost(ours, 3), cost(kafka, 3)) for _ in range(rounds)]
    return ratio("s/GiB", dict(zip(("Millstream", "Kafka"), zip(*turns))))


def metadata(cluster, rounds=150):
    """CreateTopics of one partition with one replica: to three nodes, one node and a standalone broker, in turns."""
    nodes, voter, standalone = found(cluster), cluster.add(5, controllers=[5]), cluster.add(7)
    standalone.settings = DEFAULTS | {"listeners": f"PLAINTEXT://{standalone.bootstrap}"}
    for node in (voter, standalone):
        node.start()
        cluster.wait(f"{node}", lambda: cluster.metadata(node))
    streams = [socket.create_connection((node.host, CLIENT_PORT), 30) for node in (*nodes, voter, standalone)]
    samples = {"three nodes": [], "a cluster of one node": [], "a standalone broker": []}
    for number in range(rounds):
        topics = [{"name": f"topic-{number}", "num_partitions": 1, "replication_factor": 1}]
        for values, stream in zip(samples.values(), (streams[number % 3], *streams[3:])):
            start = time.monotonic()
            receive = wire.send(stream, "CreateTopics", 7, topics=topics)
            # The time that this script needs to decode the response does not count.
            stream.recv(1, socket.MSG_PEEK)
            values.append((time.monotonic() - start) * 1000)
            wire.checked(receive())
            time.sleep(0.02)
    return ratio("ms", samples)


def partitions(cluster, rounds=10):
    """Creates 10,000 partitions with three replicas, then kills and starts a node that has them all."""
    found(cluster)
    topics, start = [f"wide-{number}" for number in range(rounds)], time.monotonic()
    cluster.run("topics", "create", *topics, "--partitions", 1000, "--replication-factor", 3)
    created = time.monotonic() - start
    for index in (997, 998, 999):
        cluster.run("produce", topics[-1], "--partition", index, stdin="last\n")
    written, node = time.monotonic() - start, cluster.others(cluster.controller())[0]
    admin.create(cluster, "own", [[node.id]])
    node.kill()
    cluster.settle()
    start = time.monotonic()
    node.start()
    cluster.wait("the node to serve", lambda: wire.checked(admin.offer(node, "own", "again")), 0.02)
    serving = time.monotonic() - start
    cluster.settle()
    return (
        f"{rounds * 1000} partitions created in {created:.2f} s, the last ones written after {written:.2f} s; a node "
        f"acknowledges {serving:.2f} s after its process starts, and is in sync after {time.monotonic() - start:.1f} s"
    )


PARTS = {part.__name__: part for part in (kill, silent, shutdown, copies, cpu, metadata, partitions)}
