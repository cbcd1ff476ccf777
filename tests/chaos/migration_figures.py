"""The parts of `figures` that compare a move from Apache Kafka with Kafka's own restarts."""

import time

import admin
import swaps
import wire
from cluster import say
from measurements import KAFKA_SERVER, Pulse, bench, ratio, spread
from nodes import KafkaNode, Node
from sandbox import shell

PARTITIONS, BYTES = 1000, 10 << 30


def as_shipped(node):
    """Leaves out the small limits of the cases."""
    node.settings |= dict.fromkeys(node.OWN_SETTINGS)
    return node


def seconds_to_serve(cluster, node):
    """From the start of the process until all partitions have their leader, and the last one takes a record."""
    def serves():
        led = all(it.leader_id == node.id for it in cluster.partitions(node, "wide").values())
        return led and wire.checked(admin.offer(node, "wide", "again", index=PARTITIONS - 1))

    start = time.monotonic()
    as_shipped(node).start()
    cluster.wait(f"{node} to serve", serves, 0.02)
    say(f"{type(node).__name__} serves after {time.monotonic() - start:.2f} s")
    return time.monotonic() - start


def in_place(cluster, rounds=3):
    """The start on 1,000 partitions and 10 GiB that Kafka left, in turns with Kafka's own: after SIGTERM and a kill."""
    cluster.settings = {}
    node = cluster.add(1, controllers=[1], kind=KafkaNode)
    node.java = KAFKA_SERVER
    node.format("--standalone")
    cluster.start(as_shipped(node))
    cluster.run("topics", "create", "wide", "--partitions", PARTITIONS)
    load = ("--topic", "wide", "--flat-out", "--groups", 0, "--warm-up", 0, "--duration", 5)
    while sum(admin.sizes(node).values()) < BYTES:
        bench(node, *load, "--batch-bytes", "128KiB", "--record-size", "16KiB")
    size, summaries = sum(admin.sizes(node).values()), []
    for name, end in (("after SIGTERM", Node.stop), ("after a kill", Node.kill)):
        samples = {"Millstream": [], "Kafka": []}
        for _ in range(rounds):
            for values, kind in zip(samples.values(), (Node, KafkaNode), strict=True):
                end(node)
                shell("sync", "--file-system", cluster.folder)
                values.append(seconds_to_serve(cluster, swaps.convert(node, kind, None)))
                if kind is Node:
                    node.stop()
                    seconds_to_serve(cluster, swaps.hand_over(node, KafkaNode))
        summaries.append(f"{name}: {ratio('s', samples)}")
    return f"{size / (1 << 30):.1f} GiB; {'; '.join(summaries)}"


def rolling_swap(cluster, rounds=2):
    """The produce gap of each node's step in a rolling restart of Kafka, a swap to Millstream, and a swap back."""
    cluster.settings = {"default.replication.factor": 3}
    nodes = swaps.found_kafka(cluster, java=KAFKA_SERVER)
    pulse, gaps = Pulse(cluster), {"restart of Kafka": [], "swap to Millstream": [], "swap to Kafka": []}
    for _ in range(rounds):
        for values, kind in zip(gaps.values(), (None, Node, KafkaNode), strict=True):
            controller = cluster.controller()
            for node in sorted(nodes, key=lambda it, last=controller: it is last):
                admin.elect_preferred(cluster)
                pulse.take_gap()
                node.stop()
                cluster.start(as_shipped(swaps.hand_over(node, kind) if kind else node))
                admin.elect_preferred(cluster)
                values.append(pulse.take_gap())
                say(f"gap {values[-1]:.2f} s")
    return "; ".join([*(f"{name} {spread(values)}" for name, values in gaps.items()), pulse.finish()])


PARTS = {part.__name__: part for part in (in_place, rolling_swap)}
