"""What decides a case: `millstream verify` during the faults, and the replicas' files afterwards."""

import itertools
import json
import signal
import subprocess

import admin
import batches
import users
from broker import BINARY
from clients import Failed
from cluster import METADATA_TOPIC, say
from nodes import KafkaNode

# Records a second. Each is a request of its own, which is far more expensive in a JVM that has just started.
RATE, RATE_BESIDE_KAFKA = "100", "30"
SHARED = ("--share-consumers", "2")
SHARED_SETTINGS = {
    "share.coordinator.state.topic.num.partitions": 3,
    "group.share.min.heartbeat.interval.ms": 500, "group.share.heartbeat.interval.ms": 500,
}
HEAVY = ("--rate", "30", "--record-size", "400KiB", "--batch-bytes", "400KiB")


def login_options(cluster, login):
    """A file on the command line replaces the administrator's, which the environment names."""
    if not login:
        return []
    path = cluster.folder / "application.properties"
    if not path.exists():
        path.write_text(login.properties())
    return ["--command-config", path]


class Verifier:
    """One run of `millstream verify`, which lasts until its verdict is asked for."""

    def __init__(self, cluster, topic, *options):
        self.cluster, self.topic = cluster, topic
        self.journal, self.output = (cluster.folder / f"{topic}.{kind}" for kind in ("journal", "verdict"))
        command = [
            BINARY, "verify", "--bootstrap", ",".join([cluster.bootstrap, *cluster.later_brokers]), "--topic", topic,
            "--journal", self.journal, "--duration", "86400", "--timeout", "300", *options,
        ]
        if "--rate" not in options:
            command += ["--rate", RATE_BESIDE_KAFKA if KafkaNode in map(type, cluster.nodes.values()) else RATE]
        with open(self.output, "wb") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        cluster.wait(f"verify to write to {topic}", self.acknowledged)

    def acknowledged(self):
        """Records by producer, up to a second ago."""
        if self.process.poll() not in (None, 0):
            raise Failed(f"verify ended with {self.process.returncode}: {self.output.read_text()[-3000:]}")
        return [it["acknowledged"] for it in json.loads(self.journal.read_text())["producers"].values()]

    def verdict(self):
        self.cluster.wait(f"the verdict on {self.topic}", lambda: self.process.poll() is not None)
        say(self.output.read_text())
        return sum(self.acknowledged())


class Traffic:
    """Idempotent and transactional producers, consumers and a group, all checked by `millstream verify`."""

    def __init__(self, cluster, assignment=admin.SPREAD, suffix="", load=(), login=None):
        self.cluster, self.verifiers = cluster, []
        login = login or cluster.protection and users.application(cluster)
        producers = len(assignment)
        runs = {f"verified{suffix}": ["--producers", str(producers), *load]}
        # A transactional producer writes to two partitions.
        pairs = str((producers + 1) // 2)
        runs[f"transacted{suffix}"] = ["--producers", pairs, "--transactions", "--members", "0"]
        self.topics = list(runs)
        for topic, options in runs.items():
            admin.create(cluster, topic, assignment, {"segment.bytes": 1 << 20})
            self.verifiers.append(Verifier(cluster, topic, *options, *login_options(cluster, login)))
        self.indexes = range(producers)
        self.flows()

    def progress(self, verifiers):
        yield from (count for verifier in verifiers for count in verifier.acknowledged())
        yield from (admin.offset(self.cluster, it.topic, index) for it in verifiers for index in self.indexes)

    def flows(self, with_transactions=True):
        """Waits until each producer has new acknowledgements, and each partition a new high watermark."""
        verifiers = self.verifiers if with_transactions else self.verifiers[:1]
        before = list(self.progress(verifiers))

        def has_advanced():
            return all(now > then for now, then in zip(self.progress(verifiers), before))

        self.cluster.wait(f"traffic after {before}", has_advanced, 0.25)
        say("traffic flows")

    def verdict(self):
        self.flows()
        for verifier in self.verifiers:
            verifier.process.send_signal(signal.SIGINT)
        return f"{sum(verifier.verdict() for verifier in self.verifiers)} records verified"

    def finish(self):
        """Ends the traffic and the cluster."""
        return f"{self.verdict()}, {compare_replicas(self.cluster)}"


def compare(replicas, topic, index, start, end):
    """The number of batches between two offsets, which all replicas must have without a gap."""
    logs = {}
    for node in replicas:
        stored = batches.stored(folder) if (folder := node.replica(topic, index)) else []
        logs[node] = log = [batch for batch in stored if start < batch.end and batch.base < end]
        bounds = zip([start, *(batch.end for batch in log)], [*(max(start, batch.base) for batch in log), end])
        if gaps := [pair for pair in bounds if pair[0] != pair[1]]:
            raise Failed(f"{node} lacks the offsets {gaps[:5]} of {topic}-{index}")
    for row in itertools.zip_longest(*logs.values()):
        if len(set(row)) > 1:
            found = {node: batch and batch[:3] for node, batch in zip(logs, row)}
            raise Failed(f"replicas of {topic}-{index} differ; base offset, end and leader epoch are {found}")
    return len(logs[replicas[0]])


def compare_replicas(cluster, compacted=()):
    """Stops the cluster. Up to the high watermark all replicas are equal byte for byte, the metadata log too."""
    cluster.settle_brokers()
    ranges = [
        ([cluster[it] for it in partition.replica_nodes], *place,
         admin.offset(cluster, *place, admin.EARLIEST), admin.offset(cluster, *place))
        for place, partition in cluster.partitions().items() if place[0] not in compacted
    ]
    voters = [node for node in cluster.live("controller") if node.id in cluster.voters()]
    end = cluster.wait("an active controller", cluster.quorum).high_watermark
    cluster.wait("all voters", lambda: all(it.log_end_offset >= end for it in cluster.quorum().current_voters))
    cluster.stop()
    count = sum(compare(*arguments) for arguments in ranges)
    logs = [batches.stored(node.replica(METADATA_TOPIC, 0)) for node in voters]
    compare(voters, METADATA_TOPIC, 0, min(end, max(log[0].base if log else end for log in logs)), end)
    return f"{count} batches equal on all replicas"
