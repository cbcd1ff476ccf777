"""Commands and nodes with and without DescribeNode work together."""

import json
import os

import admin
from broker import BINARY
from cases import case
from clients import Failed
from cluster import PATIENT, expect
from sandbox import shell


@case("long")
def mixed_queries(cluster):
    """The commands of both releases read the figures of a node of each, through either node."""
    released = os.environ.get("MILLSTREAM_FORMAT_10")
    if not released:
        raise Failed("MILLSTREAM_FORMAT_10 is not set: `tests/run --long` builds that binary")
    cluster.settings |= PATIENT
    nodes = cluster.add(1, controllers=[1]), cluster.add(2, "broker", controllers=[1])
    nodes[0].binary = released
    cluster.start(*nodes)
    for number in (1, 2):
        admin.create(cluster, f"on-{number}", [[number]], {"latency.objectives": "ack.p99<60s"})
        admin.write(cluster, f"on-{number}", "record")

    def counts(binary, node):
        found = json.loads(shell(binary, "slo", "--json", "--bootstrap", node.bootstrap))["objectives"]
        return {it["topic"]: it["hour"]["requests"] for it in found}

    for binary in (released, BINARY):
        for node in nodes:
            cluster.wait("both nodes' figures", lambda it=(binary, node): counts(*it) == {"on-1": 1, "on-2": 1})
            status = json.loads(shell(binary, "cluster", "status", "--json", "--bootstrap", node.bootstrap))
            expect("the nodes in the status", len(status["nodes"]), 2)
    return "2 commands read 2 nodes"
