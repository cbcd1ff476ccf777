"""The parts of `figures` that measure mirrors. Rates count the bytes of the source's segments."""

import os
import signal
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import admin
import benchmarks
import wire
from cluster import Cluster, expect, say
from freezing import freeze
from measurements import DEFAULTS, KAFKA_SERVER, ratio
from mirrors import logs, mirror_maker, proxy
from mirrors.commands import PATIENCE, Mirror
from mirrors.sites import Site, lay_out_kafka, start_standalone
from nodes import CLIENT_PORT, INTERNAL_PORT, Node
from sandbox import shell

SCALE = float(os.environ.get("MIRROR_SCALE", "1"))
ROUND_TRIP_SECONDS = 0.08
COMPRESSED = ("--compression", "lz4", "--payload", 0.3)
LARGE = ("--record-size", "16KiB", "--batch-bytes", "128KiB")
TUNED = {
    "tasks.max": 2, "new.producer.compression.type": "lz4", "new.producer.batch.size": 256 << 10,
    "new.producer.linger.ms": 20, "old.consumer.max.poll.records": 5000, "old.consumer.receive.buffer.bytes": -1,
    "new.producer.send.buffer.bytes": -1,
    # MirrorMaker 2 is frozen between its turns.
    "new.session.timeout.ms": 120_000, "new.rebalance.timeout.ms": 120_000,
}


def in_memory(cluster: Cluster) -> dict:
    """A real source does not use the target's disk."""
    return {"log.dirs": cluster.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))}


def kafka_site(cluster: Cluster, machines: int, settings: dict) -> Site:
    """One node that is not started yet."""
    site = Site(cluster, machines)
    site.settings = settings
    (node,) = lay_out_kafka(site, 1)
    node.java = KAFKA_SERVER
    node.settings["broker.session.timeout.ms"] = 60_000
    return site


def millstream_site(cluster: Cluster) -> Site:
    settings = DEFAULTS | in_memory(cluster)
    site = Site(cluster)
    start_standalone(site, settings)
    return site


def size(node: Node, topic: str) -> int:
    return sum(count for (name, _), count in admin.sizes(node).items() if name == topic)


def fill(node: Node, topic: str, megabytes: int, load: tuple) -> int:
    """Adds at least so much, and returns the bytes."""
    before, rate = size(node, topic), f"{400 * min(SCALE, 1):.0f}MB"
    options = ("--topic", topic, "--rate", rate, "--groups", 0, "--producers", 2, "--warm-up", 0)
    while (added := size(node, topic) - before) < megabytes * 1e6 * SCALE:
        benchmarks.result("--bootstrap", node.bootstrap, *options, *load, "--duration", 1)
    return added


def counter(site: Cluster, topic: str) -> Callable[[], int]:
    """Counts a topic's records over one connection, which costs the broker little."""
    indexes = logs.indexes(site, topic)
    topics = [{"name": topic, "partitions": [{"partition_index": it, "timestamp": admin.LATEST} for it in indexes]}]
    stream = site.enter_context(socket.create_connection((site[1].host, CLIENT_PORT), 60))

    def count() -> int:
        response = wire.checked(wire.send(stream, "ListOffsets", 6, replica_id=-1, topics=topics)())
        return sum(it.offset for it in response.topics[0].partitions)

    site.wait(f"the leaders of {topic}", lambda: count() >= 0)
    return count


def copy_seconds(source: Cluster, target: Cluster, topic: str, begin: Callable[[], object]) -> float:
    """The time from the last look that finds nothing new at the target, until it has all records."""
    end, count = counter(source, topic)(), counter(target, topic)
    shell("sync", "--file-system", target.folder)
    before, began = count(), time.monotonic()

    def is_complete() -> bool:
        nonlocal began
        asked, copied = time.monotonic(), count()
        if copied == before:
            began = asked
        return copied >= end

    proxy.spawn(begin)
    target.wait("the copy", is_complete, 0.02)
    expect("the copied records", count(), end)
    return time.monotonic() - began


def cpu_seconds(*processes: subprocess.Popen) -> float:
    rows = [Path(f"/proc/{it.pid}/stat").read_text().rpartition(")")[2].split() for it in processes]
    return sum(int(row[11]) + int(row[12]) for row in rows) / os.sysconf("SC_CLK_TCK")


def mirror_of(source: Cluster, target: Cluster, topic: str, address: str = "") -> Mirror:
    """A mirror with the default settings."""
    mirror = Mirror(source, target, topic)
    mirror.run("create", "--source", address or source.bootstrap, "--topics", f"{topic}.*", *PATIENCE)
    return mirror


def mirror_rate(cluster: Cluster, rounds: int = 3) -> str:
    """Rate and CPU of a mirror of Kafka, in turns with a warm MirrorMaker 2 and its Kafka: 16 partitions, lz4."""
    source, theirs = kafka_site(cluster, 10, in_memory(cluster)), kafka_site(cluster, 20, {})
    for site in (source, theirs):
        site.start(site[1])
    admin.create(source, "load", [[1]] * 16)
    node = start_standalone(cluster, DEFAULTS)
    maker = mirror_maker.start(source, theirs, KAFKA_SERVER[:KAFKA_SERVER.index("-cp")], TUNED)
    mirror = mirror_of(source, cluster, "load")
    # The JVMs compile during this copy and the first round.
    fill(source[1], "load", 900, COMPRESSED)
    for target in (cluster, theirs):
        copy_seconds(source, target, "load", lambda: None)
    turns = {
        "the mirror": (cluster, [node.process], lambda: mirror.run("resume")),
        "MirrorMaker 2": (theirs, [maker, theirs[1].process], lambda: maker.send_signal(signal.SIGCONT)),
    }
    rates, costs = ({name: [] for name in turns} for _ in range(2))
    for number in range(rounds + 1):
        mirror.run("pause")
        freeze(maker)
        added = fill(source[1], "load", 300, COMPRESSED)
        for name, (target, processes, begin) in turns.items():
            before = cpu_seconds(*processes)
            rate = added / 1e6 / copy_seconds(source, target, "load", begin)
            cost = (cpu_seconds(*processes) - before) / (added / 1e9)
            say(f"{name}: {rate:.0f} MB/s, {cost:.2f} s/GB; its target has {size(target[1], 'load') / 1e6:.0f} MB")
            if number:
                rates[name].append(rate)
                costs[name].append(cost)
    return f"rate: {ratio('MB/s', rates)}; CPU with the target: {ratio('s/GB', costs)}"


def mirror_far(cluster: Cluster, rounds: int = 3) -> str:
    """The rate of a mirror of Kafka through a proxy with 80 ms of round trip, with 1 and 16 partitions in turns."""
    alone, source = proxy.measure(ROUND_TRIP_SECONDS), kafka_site(cluster, 10, in_memory(cluster))
    kafka = source[1]
    address = "{}:{}".format(*proxy.start((kafka.host, INTERNAL_PORT), ROUND_TRIP_SECONDS))
    kafka.settings["listeners"] += f",INTERNAL://0.0.0.0:{INTERNAL_PORT}"
    kafka.settings["advertised.listeners"] += f",INTERNAL://{address}"
    source.start(kafka)
    start_standalone(cluster, DEFAULTS)
    rates: dict[Mirror, list[float]] = {}
    for topic, count in (("one", 1), ("sixteen", 16)):
        admin.create(source, topic, [[1]] * count)
        rates[mirror_of(source, cluster, topic, address)] = []
    for _ in range(rounds):
        for mirror, values in rates.items():
            mirror.run("pause")
            added = fill(kafka, mirror.name, 300, LARGE)
            values.append(added / 1e6 / copy_seconds(source, cluster, mirror.name, lambda it=mirror: it.run("resume")))
    return f"the proxy alone: {alone}; partitions: {ratio('MB/s', {it.name: rates[it] for it in rates})}"


def mirror_tail(cluster: Cluster, rounds: int = 3) -> str:
    """Acknowledgement p99 of another topic at 10 MB/s, in turns alone and beside a catch-up without a throttle."""
    source, node = millstream_site(cluster), start_standalone(cluster, DEFAULTS)
    admin.create(source, "backlog", [[1]] * 16)
    admin.create(cluster, "live", [[1]] * 16)
    added = fill(source[1], "backlog", 4000, LARGE)
    end = counter(source, "backlog")()
    # A real source does not use the target's CPU time.
    shell("chrt", "--all-tasks", "--idle", "--pid", 0, source[1].process.pid)

    # A catch-up needs 12 s to reach its highest rate.
    def tail() -> float:
        load = ("--topic", "live", "--rate", f"{10_000 * min(SCALE, 1):.0f}kB", "--groups", 0, "--duration", 15)
        return benchmarks.result("--bootstrap", node.bootstrap, *load)["parts"][0]["ack"]["quantiles_ms"]["p99"]

    alone, beside, rates, short = [], [], [], 0
    for _ in range(rounds):
        shell("sync", "--file-system", cluster.folder)
        alone.append(tail())
        mirror = mirror_of(source, cluster, "backlog")
        count = counter(cluster, "backlog")
        before, began = cluster.wait("the first records", count, 0.02), time.monotonic()
        beside.append(tail())
        copied = count()
        short += copied == end
        rates.append((copied - before) / end * added / 1e6 / (time.monotonic() - began))
        say(f"p99 {alone[-1]} ms alone, and {beside[-1]} ms beside {rates[-1]:.0f} MB/s")
        mirror.run("failover", "--execute")
        mirror.run("delete")
        admin.delete(cluster, "backlog")
        cluster.wait("the deletion", lambda: not list(node.data.glob("backlog-*")))
    expect("the catch-ups that ended before their measurement (raise MIRROR_SCALE)", short, 0)
    return f"catch-up at {statistics.median(rates):.0f} MB/s; p99 {ratio('ms', {'beside it': beside, 'alone': alone})}"


def mirror_idle(cluster: Cluster, rounds: int = 1) -> str:
    """The CPU of a broker that mirrors 10,000 idle partitions in 100 topics, and with the mirror paused."""
    source, node = millstream_site(cluster), start_standalone(cluster, DEFAULTS)
    topics = [f"idle-{number}" for number in range(max(1, round(100 * SCALE)))]
    source.run("topics", "create", *topics, "--partitions", 100)
    for topic in topics:
        source.run("produce", topic, "--key-separator", ":", stdin="".join(f"{it}:{it}\n" for it in range(1000)))
    mirror = mirror_of(source, cluster, "idle")

    def is_current() -> bool:
        status = mirror.status()
        return len(status["topics"]) == len(topics) and status["lag_records"] == 0

    def percent(seconds: int) -> list[float]:
        before = {it: it.cpu_seconds() for it in (node, source[1])}
        time.sleep(seconds)
        return [100 * (it.cpu_seconds() - used) / seconds for it, used in before.items()]

    cluster.wait("the copy", is_current, 1)
    # A start writes the copied records to their segments, which would otherwise happen during the measurement.
    node.stop()
    node.start()
    cluster.settle_brokers()
    cluster.wait("the checks", is_current, 1)
    time.sleep(3)
    # Each 30 s have one round of topics and settings.
    copying, at_source = percent(30 * rounds)
    expect("whether the mirror is still current", is_current(), True)
    mirror.run("pause")
    time.sleep(2)
    paused = percent(10)[0]
    return f"{100 * len(topics)} partitions: {copying:.2f} % of a core, paused {paused:.2f} %, source {at_source:.2f} %"


PARTS = {part.__name__: part for part in (mirror_rate, mirror_far, mirror_tail, mirror_idle)}
