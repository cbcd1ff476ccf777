"""The cluster keeps its own health: latency objectives, and continuous balancing."""

import contextlib
import http.client
import json
import re
import socket
import time

import admin
import wire
from cases import case
from cluster import PATIENT, WAIT_SECONDS, expect
from disks import VolatileDisk
from judge import Traffic, compare_replicas
from nodes import CLIENT_PORT
from sandbox import shell

# A busy test machine must not be able to outweigh the fault.
LIMIT_SECONDS, FAULT_SECONDS = 1, 2.5
ROUNDS = 3


def standing(cluster, topic):
    return json.loads(cluster.run("slo", "--topic", topic, "--json"))["objectives"][0]


def delay(cluster, node, topic, begin, end):
    """Produces during a fault, which lasts for FAULT_SECONDS after the node has read the requests."""
    with contextlib.ExitStack() as stack:
        address, request = (node.host, CLIENT_PORT), admin.production(topic, "late", timeout_ms=1000 * WAIT_SECONDS)
        streams = [stack.enter_context(socket.create_connection(address, WAIT_SECONDS)) for _ in range(ROUNDS)]
        begin()
        responses = [wire.send(stream, "Produce", 11, **request) for stream in streams]
        cluster.wait(f"{node} to read the requests", lambda: all(has_read(node, stream) for stream in streams))
        time.sleep(FAULT_SECONDS)
        end()
        expect("the errors", [wire.errors(receive()) for receive in responses], [[]] * ROUNDS)


def has_read(node, stream):
    """Whether the receive queue of the node's end of a connection is empty."""
    listed = shell(*node.prefix, "ss", "-Htn", "dst", "{}:{}".format(*stream.getsockname()))
    return listed.split()[1:2] == ["0"]


def check_admin_port(node):
    """The port is open for Prometheus, so it has the figures and no records."""
    def call(path, body=None):
        with contextlib.closing(http.client.HTTPConnection(node.host, 9644, timeout=60)) as connection:
            connection.request("POST" if body else "GET", path, body, {"x-millstream-session": "", "host": "localhost"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    sample = f'missed_total{{topic="replication",objective="ack.p99<{LIMIT_SECONDS}s",cause="replication"}} '
    expect("the misses in /metrics", int(re.search(rf"{re.escape(sample)}(\d+)", call("/metrics")[1])[1]) > 0, True)
    expect("the objectives in the console", '"topic":"quota"' in call("/api/latency")[1], True)
    expect("the culprit in the console", "node 2, log directory /" in call("/api/latency")[1], True)
    expect("a search for records", call("/api/records", '{"topic": "met"}')[0], 403)


@case("chaos")
def objectives(cluster):
    """A slow disk, a slow follower and a quota each miss an objective, and `slo` names the cause."""
    # A stall during a checkpoint would count as the cause `checkpoint`.
    cluster.settings |= PATIENT | {"checkpoint.interval.ms": 3_600_000}
    first, second = cluster.add(1, controllers=[1]), cluster.add(2, "broker", controllers=[1])
    disk = VolatileDisk(cluster, second)
    cluster.start(first, second)
    objective = {"latency.objectives": f"ack.p99<{LIMIT_SECONDS}s"}
    for topic, replicas in (("disk", [2]), ("replication", [1, 2]), ("quota", [1])):
        admin.create(cluster, topic, [replicas], objective)
        admin.write(cluster, topic, "in time")
    admin.create(cluster, "met", [[1]], {"latency.objectives": "ack.max<60s"})
    admin.write(cluster, "met", "in time")

    stall = disk.stalled()
    delay(cluster, second, "disk", stall.__enter__, lambda: stall.__exit__(None, None, None))
    delay(cluster, first, "replication", second.freeze, second.thaw)
    cluster.wait("background work to yield", lambda: "work yields on node" in cluster.run("slo"))
    cluster.run("quotas", "set", "--default-client-id", "producer_byte_rate=10000")
    cluster.run("produce", "quota", "--batch-bytes", 30_000, stdin=f"{'x' * 25_000}\n" * 6)

    for topic in ("disk", "replication", "quota"):
        cluster.wait(f"misses of {topic}", lambda it=topic: standing(cluster, it)["hour"]["missed"])
        found = standing(cluster, topic)
        expect(f"the cause in {found}", found["hour"]["causes"][0]["cause"], topic)
        culprit = found["hour"]["culprits"][0]
        expected = (None, False) if topic == "quota" else (2, True)
        expect(f"the culprit in {found}", (culprit["node"], bool(culprit["log_directory"])), expected)
        expect("the budget is used up", found["budget_left"] < 0, True)
    expect("the exit code", cluster.refusal("slo", "--check")[:2], "3:")
    met = json.loads(cluster.run("slo", "--topic", "met", "--check", "--json"))["objectives"][0]
    expect("a met objective", (met["hour"]["requests"], met["hour"]["missed"], met["budget_left"]), (1, 0, 1))
    check_admin_port(first)
    second.freeze()
    refusal = cluster.refusal("slo", "--topic", "met", "--check")
    second.thaw()
    expect("a verdict without a broker", "could not be judged" in refusal, True)
    return "three causes named"


def is_even(cluster):
    totals = [sum(admin.sizes(node).values()) for node in cluster.live("broker")]
    return max(totals) <= 1.1 * min(totals) and not admin.moving(cluster)


@case("chaos")
def balancing(cluster):
    """Under load, a new broker fills by itself, and the replicas of a dead one are replaced."""
    cluster.found({"replica.balancing.interval.ms": 300, "replica.balancing.base.bytes": 1000})
    admin.create(cluster, "stored", [[1, 2]] * 24)
    for index in range(24):
        cluster.run("produce", "stored", "--partition", index, stdin=f"{'x' * 100_000}\n" * (1 + index % 7))
    traffic = Traffic(cluster)
    cluster.run("configs", "set", "--all-brokers", "replica.balancing=bytes", "replica.balancing.replace.delay.ms=2s")
    added = cluster.add(4, "broker")
    added.start()
    cluster.wait("four even brokers", lambda: is_even(cluster))
    traffic.flows()

    added.kill()
    cluster.wait("its replacement", lambda: all(4 not in it.replica_nodes for it in cluster.partitions().values()))
    cluster.wait("three even brokers", lambda: is_even(cluster))
    verified = traffic.verdict()
    cluster.run("configs", "set", "--all-brokers", "replica.balancing=off")
    cluster.wait("the last moves", lambda: not admin.moving(cluster))
    cluster.settle()
    expect("the copies", {len(it.isr_nodes) for it in cluster.partitions(topic="stored").values()}, {2})
    expect("the records", len(admin.read(cluster, "stored")), sum(1 + index % 7 for index in range(24)))
    del cluster.nodes[4]
    return f"{verified}, {compare_replicas(cluster)}"
