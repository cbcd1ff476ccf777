"""Transactions of one client: commit, abort, group offsets, a broker that is killed, and fencing."""

import base64
import json
import re
import subprocess
import threading
import time

from clients import CANNOT_CONSUME, TIMEOUT_SECONDS, Failed, command_of, consume, environment_of
from data import PARTITIONS

# Java 4 and franz-go speak the protocol of KIP-890, the others the older one.
CLIENTS = (
    "java", "kafka-clients-3.9.2", "kafka-clients-2.8.2", "confluent", "kafka_python", "aiokafka", "kafkajs",
    "franz_go", "sarama",
)
# It commits offsets only as a member of the group, which its own TestTxnEtl does.
WITHOUT_OFFSETS = {"franz_go"}


class Producer:
    """A client's verb `transact`. Transactional id and group have the name of the topic."""

    def __init__(self, name, broker, topic, errors):
        self.name, self.errors = name, errors
        with open(errors, "wb") as out:
            self.process = subprocess.Popen(
                [*command_of(name), "transact", broker.bootstrap, topic], text=True,
                env=environment_of(broker.bootstrap, "transactor"),
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=out,
            )
        self.watchdog = threading.Timer(TIMEOUT_SECONDS, self.process.kill)
        self.watchdog.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.watchdog.cancel()
        self.process.kill()
        self.process.wait()

    def tries(self, step):
        print(step, file=self.process.stdin, flush=True)
        # Java's logging may write here too.
        return "done\n" in self.process.stdout

    def do(self, *steps):
        for step in steps:
            if not self.tries(step):
                raise Failed(f"`{step[:40]}` failed: {self.errors.read_text()[-1500:]}")

    def send(self, value):
        self.do(*(f"send {partition} {value}" for partition in range(PARTITIONS)))

    def open(self, value, offset):
        """Begins a transaction with a record in each partition, and an offset of the group."""
        self.do("begin")
        self.send(value)
        if offset and self.name not in WITHOUT_OFFSETS:
            self.do(f"offset {offset}")


def by_partition(records):
    return [[value for at, value in records if at == partition] for partition in range(PARTITIONS)]


def visible(broker, topic, isolation):
    printed = broker.run("consume", topic, "--isolation", isolation, "--format", "json")
    return by_partition([(it["partition"], it["value"]) for it in map(json.loads, printed.splitlines())])


def expect(name, broker, values, offset):
    """Markers are written after the commit is answered, so this waits for them."""
    expected = [values] * PARTITIONS, None if name in WITHOUT_OFFSETS else offset
    end = time.monotonic() + TIMEOUT_SECONDS
    while (found := (visible(broker, name, "read_committed"), broker.committed(name).get(0))) != expected:
        if time.monotonic() > end:
            raise Failed(f"committed records and offset are {found} instead of {expected}")
        time.sleep(0.1)


def lives(name, broker, scratch, fenced_offset=4, wait_for_others=lambda: None):
    broker.create_topic(name, PARTITIONS)
    with Producer(name, broker, name, scratch / f"first-{name}") as first:
        first.open("committed", 1)
        first.do("commit")
        first.open("aborted", 2)
        first.do("abort")
        wait_for_others()
        first.open("before-kill", 3)
        expect(name, broker, ["committed"], 1)
        broker.kill()
        broker.start()
        expect(name, broker, ["committed"], 1)
        first.send("after-kill")
        first.do("commit")
        first.open("fenced", fenced_offset)
        with Producer(name, broker, name, scratch / f"second-{name}") as second:
            second.open("successor", 5)
            if first.tries("commit"):
                raise Failed("a fenced producer has committed")
            if not re.search("fence[ds]|old epoch", first.errors.read_text(), re.I):
                raise Failed(f"the fenced producer says {first.errors.read_text()[-1500:]}")
            expect(name, broker, ["committed", "before-kill", "after-kill"], 3)
            second.do("commit")
    committed = ["committed", "before-kill", "after-kill", "successor"]
    expect(name, broker, committed, 5)
    written = ["committed", "aborted", "before-kill", "after-kill", "fenced", "successor"]
    if (found := visible(broker, name, "read_uncommitted")) != [written] * PARTITIONS:
        raise Failed(f"the log has {found}")
    reader, output = "confluent" if name in CANNOT_CONSUME else name, scratch / f"committed-{name}"
    consume(reader, broker.bootstrap, name, len(committed) * PARTITIONS, output, "read_committed")
    records = [json.loads(line) for line in output.read_text().splitlines() if line.startswith("{")]
    found = by_partition([(it["p"], base64.b64decode(it["v"]).decode()) for it in records])
    if found != [committed] * PARTITIONS:
        raise Failed(f"{reader} reads {found}")
    return "3 committed, 1 aborted, 1 fenced"
