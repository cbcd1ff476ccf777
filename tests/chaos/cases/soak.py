"""Random faults for as long as `--hours` says."""

import collections
import itertools
import os
import random
import time

import admin
import faults
from cases import case
from cluster import expect, say
from judge import Traffic

SECONDS = float(os.environ.get("CHAOS_HOURS", "0.05")) * 3600
# After this time the records are judged, the replicas compared, and the topics deleted.
ROUND_SECONDS = min(300, SECONDS / 2)


def disturb(cluster, traffic, choices):
    fault, node = choices.choice(faults.ALL), choices.choice([cluster.controller(), *cluster.live()])
    if choices.random() < 0.3:
        admin.reassign(cluster, choices.choice(traffic.topics), [choices.sample([1, 2, 3, 4], 3) for _ in range(3)])
    elif choices.random() < 0.5:
        admin.elect_preferred(cluster)
    with fault(cluster, node):
        # Short faults end in the middle of the failover.
        if choices.random() < 0.5:
            time.sleep(choices.random() * 3)
        else:
            node.is_apart &= fault not in (faults.lossy, faults.without_leaders)
            traffic.flows(with_transactions=fault is not faults.without_leaders)
    traffic.flows()
    return fault.__name__


@case("long")
def random_faults(cluster):
    """Four nodes under all faults of processes and networks, with reassignments."""
    seed = int(os.environ.get("CHAOS_SEED") or random.randrange(1 << 32))
    say(f"CHAOS_SEED={seed}")
    choices, end, counts = random.Random(seed), time.monotonic() + SECONDS, collections.Counter()
    cluster.settings["metadata.log.max.record.bytes.between.snapshots"] = 20_000
    cluster.settings["scrub.interval.ms"] = 30_000
    cluster.settings |= {"leader.imbalance.check.interval.seconds": 30, "log.retention.check.interval.ms": 30_000}
    nodes = cluster.start(*map(cluster.add, (1, 2, 3)), cluster.add(4, "broker"))
    records = 0
    for number in itertools.count(1):
        traffic, round_end = Traffic(cluster, suffix=f"-{number}"), min(end, time.monotonic() + ROUND_SECONDS)
        while time.monotonic() < round_end:
            counts[disturb(cluster, traffic, choices)] += 1
        say(traffic.finish())
        records += sum(count for verifier in traffic.verifiers for count in verifier.acknowledged())
        expect("nodes that report damage", [it for it in nodes if b"log damaged" in it.log.read_bytes()], [])
        if time.monotonic() >= end:
            return f"{counts.total()} faults {dict(counts)}, {records} records verified in {number} rounds"
        cluster.start(*nodes)
        for topic in traffic.topics:
            admin.delete(cluster, topic)
