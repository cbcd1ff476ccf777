"""Three nodes with default settings, badly behaved clients, restarts and power cuts, while retention runs."""

import collections
import contextlib
import json
import signal
import subprocess
import threading
import time

import admin
import faults
from cases import case
from cases.failover import at_once
from cases.failures import cut_power
from clients import COMPRESSIONS, HERE, PYTHON, command_of, consume, produce
from cluster import WAIT_SECONDS, expect, say
from data import Data
from disks import VolatileDisk
from freezing import freeze

WAIT_MAX_SECONDS = 5
# Each burst of a round has another of these clients, and of the codecs.
NEW_CLIENTS = ("confluent", "franz_go", "java", "sarama", "aiokafka")
# They have gzip only, and not all of them are idempotent, so they write between the faults.
OLD_CLIENTS = ("sarama-1.45.0", "kafka-clients-2.1.1", "librdkafka-1.9.2", "kafka-python-1.4.7", "kafka-python-2.0.2")
SLOW_READERS = 6


def create(cluster, topic):
    """Segments roll often, so that retention has some to judge."""
    cluster.run("topics", "create", topic, "--partitions", 3, "--set", "segment.ms=2000")
    cluster.wait(f"topic {topic}", lambda: all(cluster.partitions(node, topic) for node in cluster.live()))
    expect("the replicas of a new topic", len(cluster.partition(topic).replica_nodes), 3)


def data_of(path, count, size):
    return Data(path, [(b"key %d" % number, (b"record %d;" % number).ljust(size, b".")) for number in range(count)])


class Habit:
    """A producer of habits.py on a topic of its own."""

    def __init__(self, cluster, habit, number):
        self.cluster, self.topic = cluster, f"{habit}-{number}"
        self.output = cluster.folder / f"{self.topic}.told"
        create(cluster, self.topic)
        with open(self.output, "wb") as output:
            command = [PYTHON, HERE / "python" / "habits.py", habit, cluster.bootstrap, self.topic]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output)
        cluster.wait(f"records in {self.topic}", lambda: admin.offset(cluster, self.topic))

    def end(self):
        """What it has told, and how often the committed records have each number."""
        self.process.stdin.close()
        expect(f"the exit code of {self.topic}", self.process.wait(WAIT_SECONDS), 0)
        told = [json.loads(line) for line in self.output.read_text().splitlines()]
        # A marker of the last transaction may still be on its way.
        self.cluster.wait("all markers", lambda: "Prepare" not in self.cluster.run("transactions", "list", "--json"))
        read = admin.read(self.cluster, self.topic, "--isolation", "read_committed")
        return told, collections.Counter(map(int, read))


def check_steady(habit, outages):
    told, read = habit.end()
    expect(f"the failures of {habit.topic}", [it for it in told if it["error"]], [])
    expect(f"what {habit.topic} lacks or doubles", [it for it in told if read[it["number"]] != 1], [])

    def waited(record):
        excused = (min(end, record["done"]) - max(begin, record["sent"]) for begin, end in outages)
        return record["done"] - record["sent"] - sum(max(0, it) for it in excused)

    expect("the records that waited outside a fault", [it for it in told if waited(it) >= WAIT_MAX_SECONDS], [])
    return len(told), max(map(waited, told))


def check_aborting(habit):
    told, read = habit.end()
    copies = {"committed": {3}, "aborted": {0}, "unknown": {0, 3}}
    expect("the torn transactions", [it for it in told if read[it["number"]] not in copies[it["outcome"]]], [])
    expect("the outcomes", {"committed", "aborted"} - {it["outcome"] for it in told}, set())
    return len(told)


@contextlib.contextmanager
def slow_readers(cluster, topic, data):
    """Half of the consumers freeze while the topic is filled, and the others crawl. All get every record."""
    create(cluster, topic)
    outputs = [cluster.folder / f"reader-{number}" for number in range(SLOW_READERS)]
    command = [*command_of("confluent"), "consume", cluster.bootstrap, topic, str(data.count)]
    with contextlib.ExitStack() as files:
        readers = [subprocess.Popen(command, stdout=files.enter_context(open(path, "wb"))) for path in outputs]
    ended = threading.Event()

    def crawl():
        while not ended.wait(0.5):
            for action in (signal.SIGCONT, signal.SIGSTOP):
                for reader in readers[::2]:
                    reader.send_signal(action)
                time.sleep(0.005)

    # Their fetches should wait at the brokers by now.
    time.sleep(3)
    for reader in readers:
        freeze(reader)
    crawling = threading.Thread(target=crawl, daemon=True)
    crawling.start()
    expect("the bulk's records", produce("franz_go", cluster[1].bootstrap, topic, "none", data.path), data.count)
    yield
    ended.set()
    crawling.join()
    for reader, output in zip(readers, outputs, strict=True):
        reader.send_signal(signal.SIGCONT)
        expect("the exit code of a slow reader", reader.wait(WAIT_SECONDS), 0)
        expect("what a slow reader finds wrong", data.differences(output), None)


def restart(cluster, fault, node):
    with fault(cluster, node):
        cluster.settle()


def one_round(cluster, disks, number):
    """Returns the numbers of records and transactions, and the longest wait outside a fault."""
    nodes, outages = list(disks), []
    burst, bulk = data_of(cluster.folder / "burst", 3000, 200), data_of(cluster.folder / "bulk", 300, 40_000)
    first, second, third = (nodes[(number + step) % 3] for step in range(3))
    disturbances = (
        lambda: restart(cluster, faults.stopped, first),
        lambda: cut_power(cluster, {second: disks[second]}, tears=True),
        lambda: restart(cluster, faults.killed, third),
        lambda: cut_power(cluster, disks),
        lambda: admin.elect_preferred(cluster),
    )
    steady, untimed, aborting = (Habit(cluster, habit, number) for habit in ("steady", "untimed", "aborting"))
    topics = []

    def write(client, codec, node, meanwhile=lambda: None):
        topics.append(topic := f"{client}-{number}".replace(".", "-"))
        create(cluster, topic)
        say(f"a burst of {client} with {codec}")
        at_once([client], lambda _: expect(
            f"the records of {client}", produce(client, node.bootstrap, topic, codec, burst.path), burst.count,
        ), meanwhile)

    with slow_readers(cluster, f"bulk-{number}", bulk):
        for step, disturb in enumerate(disturbances):
            def outage(disturb=disturb):
                cluster.wait("the burst to begin", lambda: admin.offset(cluster, topics[-1]), 0.01)
                begin = time.monotonic()
                disturb()
                outages.append((begin, time.monotonic()))

            write(NEW_CLIENTS[(step + number) % 5], COMPRESSIONS[(step + number // 5) % 5], nodes[step % 3], outage)
            write(OLD_CLIENTS[step], "gzip", nodes[step % 3])
    for topic in topics:
        consume("franz_go", nodes[0].bootstrap, topic, burst.count, cluster.folder / "read")
        expect(f"what is wrong in {topic}", burst.differences(cluster.folder / "read"), None)
        expect(f"the records of {topic}", sum(admin.offset(cluster, topic, index) for index in range(3)), burst.count)
    counts, waits = zip(*(check_steady(habit, outages) for habit in (steady, untimed)), strict=True)
    transactions = check_aborting(aborting)
    for topic in (*topics, f"bulk-{number}", steady.topic, untimed.topic, aborting.topic):
        admin.delete(cluster, topic)
    return sum(counts) + len(topics) * burst.count, transactions, max(waits)


@case("failover")
def bad_day(cluster, seconds=0):
    """Nothing acknowledged is lost, doubled or torn, and no steady producer waits 5 s outside a fault."""
    # Only the nodes' size and this timer differ from the defaults.
    cluster.settings = {"log.retention.check.interval.ms": 1000}
    disks = {node: VolatileDisk(cluster, node) for node in map(cluster.add, (1, 2, 3))}
    for node in disks:
        del node.settings["replica.slow.give.way.enable"]
    cluster.start(*disks)
    end, rounds = time.monotonic() + seconds, []
    while not rounds or time.monotonic() < end:
        rounds.append(one_round(cluster, disks, len(rounds)))
    records, transactions, waits = zip(*rounds, strict=True)
    return f"{sum(records)} records, {sum(transactions)} transactions, a longest wait of {max(waits):.1f} s"


@case("long")
def bad_hour(cluster):
    """`bad_day` for an hour."""
    signal.alarm(signal.alarm(0) + 3600)
    return bad_day(cluster, 3600)
