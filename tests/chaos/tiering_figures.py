"""The parts of `figures` that measure tiered storage, with MinIO as the bucket."""

import json
import os
import pathlib
import shutil
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import admin
import benchmarks
from broker import BINARY
from cases.tiering import LATEST_TIERED, listed
from cluster import expect, say
from measurements import DEFAULTS, bench, ratio
from sandbox import shell
from stores import BUCKET, Minio

SEGMENT_BYTES = 128 << 20
PLAIN = {"segment.bytes": SEGMENT_BYTES}
TIERED = {"remote.storage.enable": "true"}
UPLOADED_ONLY = TIERED | {"local.retention.bytes": 0}
EAGER = {"remote.log.manager.task.interval.ms": 1000, "log.retention.check.interval.ms": 1000}
READER = ("--producers", 0, "--from-beginning", "--warm-up", 0, "--consumers", 1)


def found(cluster, store, count):
    cluster.settings = DEFAULTS | store.settings() | EAGER
    nodes = [cluster.add(number, controllers=range(1, count + 1)) for number in range(1, count + 1)]
    return cluster.start(*nodes)


def fill(cluster, topic, replicas, size):
    """Creates a topic of one partition, and returns its bytes."""
    node = cluster[replicas[0]]
    admin.create(cluster, topic, [replicas], PLAIN | {"min.insync.replicas": 1})
    load = ("--topic", topic, "--rate", "200MB", "--groups", 0, "--warm-up", 0, "--batch-bytes", "128KiB")
    while (missing := size - admin.sizes(node).get((topic, 0), 0)) > 0:
        benchmarks.result("-b", node.bootstrap, *load, "--record-size", "16KiB", "-d", max(1, missing // 200_000_000))
    return admin.sizes(node)[topic, 0]


def tier(cluster, topic, settings):
    """Waits until all closed segments are uploaded, and with UPLOADED_ONLY, until they have left the disk."""
    node = cluster.leader(topic)
    active = max(int(path.stem) for path in node.replica(topic, 0).glob("*.log"))
    admin.configure(cluster, admin.TOPIC, topic, settings)
    start, size = time.monotonic(), admin.sizes(node)[topic, 0]
    # Each wait has a limit.
    for end in (active // 3, 2 * active // 3, active):
        cluster.wait("the uploads", lambda it=end: listed(node, topic, LATEST_TIERED).offset + 1 >= it, 0.5)
    say(f"uploaded {size / 1e6 / (time.monotonic() - start):.0f} MB/s")
    if settings is UPLOADED_ONLY:
        cluster.wait("local retention", lambda: admin.sizes(node)[topic, 0] <= SEGMENT_BYTES, 0.5)
    shell("sync", "--file-system", cluster.folder)


def cold_read(cluster, rounds=5):
    """One consumer reads 3 GiB that are only in the bucket, in turns with curl, which downloads the same objects."""
    store = Minio(cluster)
    (node,) = found(cluster, store, 1)
    fill(cluster, "cold", [1], 3 << 30)
    tier(cluster, "cold", UPLOADED_ONLY)
    keys = [key for key in store.keys() if key.endswith(".log")]

    def download(streams):
        def size(key):
            return int(store.request(f"{BUCKET}/{key}", "--output", os.devnull, "--write-out", "%{size_download}"))

        start = time.monotonic()
        with ThreadPoolExecutor(streams) as pool:
            total = sum(pool.map(size, keys))
        return total / 1e6 / (time.monotonic() - start)

    def consume():
        # A start empties the cache, and the topic is larger than it: a second pass is cold too.
        node.stop()
        cluster.start(node)
        before = node.cpu_seconds()
        speed = bench(node, "--topic", "cold", *READER, "--duration", 5)["consumed"]["mb_per_second"]
        say(f"{speed:.0f} MB/s with {(node.cpu_seconds() - before) / 5:.2f} cores of the broker")
        return speed

    turns = [(consume(), download(1), download(4)) for _ in range(rounds)]
    names = ("the consumer", "one download at a time", "four at a time")
    return ratio("MB/s", dict(zip(names, zip(*turns, strict=True), strict=True)))


def disk_speed(folder):
    """Bytes per second of a bare durable writer."""
    path, start = folder / "written", time.monotonic()
    shell("dd", "if=/dev/zero", f"of={path}", "bs=1M", "count=1024", "oflag=direct,dsync")
    seconds = time.monotonic() - start
    path.unlink()
    return (1 << 30) / seconds


def tiered_tail(cluster, rounds=4):
    """Acknowledgement p99 at 10 MB/s, in turns alone and beside uploads and a cold reader."""
    # A real bucket and a real consumer are on other machines: these take neither the broker's disk nor its CPU time.
    memory = pathlib.Path(cluster.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
    store = Minio(cluster, has_tls=True, parent=memory)
    shell("chrt", "--all-tasks", "--idle", "--pid", 0, store.process.pid)
    disk, seconds = disk_speed(cluster.folder), 8
    rate = int(disk / 6)
    (node,) = found(cluster, store, 1)
    fill(cluster, "cold", [1], rate * (seconds + 6))
    tier(cluster, "cold", UPLOADED_ONLY)
    limits = {f"remote.log.manager.{kind}.max.bytes.per.second": rate for kind in ("copy", "fetch")}
    cluster.run("configs", "set", "--all-brokers", *(f"{name}={value}" for name, value in limits.items()))

    def tail():
        load = ("--rate", "10MB", "--groups", 0, "--duration", seconds)
        return bench(node, *load)["ack"]["quantiles_ms"]["p99"]

    def stored():
        return int(shell("du", "--summarize", "--bytes", store.folder).split()[0])

    samples, speeds = {"beside them": [], "alone": []}, []
    for number in range(rounds):
        topic = f"backlog-{number}"
        fill(cluster, topic, [1], rate * (seconds + 6))
        node.stop()
        shell("sync", "--file-system", cluster.folder)
        cluster.start(node)
        samples["alone"].append(tail())
        before, start = stored(), time.monotonic()
        admin.configure(cluster, admin.TOPIC, topic, TIERED)
        read = ("--bootstrap", node.bootstrap, "--topic", "cold", *READER, "--duration", seconds + 2)
        with ThreadPoolExecutor() as pool:
            reader = pool.submit(shell, "chrt", "--idle", 0, BINARY, "bench", "--json", *read)
            samples["beside them"].append(tail())
        uploaded = (stored() - before) / 1e6 / (time.monotonic() - start)
        speeds.append((uploaded, json.loads(reader.result())["parts"][0]["consumed"]["mb_per_second"]))
        say(f"{samples}, {speeds[-1]}")
        admin.delete(cluster, topic)
    uploads, reads = (statistics.median(it) for it in zip(*speeds, strict=True))
    return f"disk {disk / 1e6:.0f} MB/s, uploads {uploads:.0f}, cold reads {reads:.0f}; p99 {ratio('ms', samples)}"


def refill(cluster, rounds=2):
    """The time from the start of an emptied broker until its replica of 5 GiB is in sync: tiered, and before that."""
    store = Minio(cluster)
    found(cluster, store, 1)
    cluster.settings["controller.quorum.auto.join.enable"] = "false"
    (node,) = cluster.start(cluster.add(3, "broker", [1]))
    size = fill(cluster, "large", [1, 3], 5 << 30)

    def seconds():
        node.stop()
        cluster.wait_in_sync("large", [1])
        shutil.rmtree(node.data)
        shell("sync", "--file-system", cluster.folder)
        start = time.monotonic()
        node.start()
        cluster.wait("the replica", lambda: len(cluster.partition("large").isr_nodes) == 2, 0.02)
        return time.monotonic() - start

    plain = [seconds() for _ in range(rounds)]
    tier(cluster, "large", TIERED)
    tiered = [seconds() for _ in range(rounds)]
    copied = admin.sizes(node)["large", 0]
    expect("whether only the open segment was copied", copied <= SEGMENT_BYTES, True)
    times = ratio("s", {"tiered": tiered, "not tiered": plain})
    return f"{size >> 20} MiB, of which {copied >> 20} are copied; {times}"


PARTS = {part.__name__: part for part in (cold_read, tiered_tail, refill)}
