"""Followers whose logs cannot simply be continued, with either kind of broker on the other side."""

import admin
import codes
import faults
import wire
from cases import case
from cluster import PATIENT, expect
from judge import compare_replicas
from nodes import CLIENT_PORT, KafkaNode
from protection import MUTUAL_TLS

ALONE = {"min.insync.replicas": 1, "segment.bytes": 1 << 20}


def move(cluster, topic, *nodes):
    assignment = [[node.id for node in nodes]]
    admin.reassign(cluster, topic, assignment)
    admin.wait_assigned(cluster, topic, assignment)
    cluster.settle()
    admin.elect_preferred(cluster)


def trim(node, topic, offset, timeout_ms=50_000):
    topics = [{"name": topic, "partitions": [{"offset": offset}]}]
    return node.call("DeleteRecords", 2, seconds=60, topics=topics, timeout_ms=timeout_ms)


def begin_within_batch(cluster, leader, follower):
    """A replica is removed, and returns when the log starts within a batch. Deletions wait for it."""
    topic = f"trimmed-{leader.id}"
    admin.create(cluster, topic, [[leader.id, follower.id]], ALONE)
    admin.write(cluster, topic, 0, 1)
    move(cluster, topic, leader)
    cluster.wait("the removed replica to go", lambda: not follower.replica(topic, 0))
    admin.write(cluster, topic, *range(2, 10))
    wire.checked(trim(leader, topic, 5))
    move(cluster, topic, leader, follower)
    with faults.without_leaders(cluster, follower):
        expect("DeleteRecords", wire.errors(trim(leader, topic, 7, 300))[0][0], codes.REQUEST_TIMED_OUT)
    wire.checked(trim(leader, topic, 7))
    move(cluster, topic, follower, leader)
    expect("the follower's records", admin.read(cluster, topic), ["7", "8", "9"])


def truncate_segments(cluster, leader, follower):
    """A deposed leader cuts several segments off while it runs."""
    topic = f"cut-{leader.id}"
    admin.create(cluster, topic, [[leader.id, follower.id]], ALONE)
    admin.write(cluster, topic, "common")
    follower.drop([leader], f"tcp sport {CLIENT_PORT}")
    for _ in range(30):
        wire.checked(admin.offer(leader, topic, "lost" * 20_000, acks=1))
    move(cluster, topic, follower, leader)
    follower.heal()
    admin.write(cluster, topic, "successor")
    move(cluster, topic, leader, follower)
    expect("the former leader's records", admin.read(cluster, topic), ["common", "successor"])


def repair_both(cluster, first, second):
    cluster.start(first, second)
    for leader, follower in ((first, second), (second, first)):
        begin_within_batch(cluster, leader, follower)
        truncate_segments(cluster, leader, follower)
    first.kill()
    cluster.start(first)
    return compare_replicas(cluster)


@case("chaos", MUTUAL_TLS)
def repaired_logs(cluster):
    """A replica returns after its removal, begins within a batch, follows deletions, and truncates segments."""
    cluster.settings |= PATIENT
    return repair_both(cluster, cluster.add(2, controllers=[2]), cluster.add(1, "broker", [2]))


@case("long")
def repaired_beside_kafka(cluster):
    """The same with a Kafka broker as the leader, and as the follower."""
    cluster.settings |= PATIENT
    first, kafka = cluster.add(2, controllers=[2]), cluster.add(1, "broker", [2], KafkaNode)
    cluster.start(first)
    kafka.format(cluster_id=first.identity("cluster.id"))
    first.stop()
    return repair_both(cluster, first, kafka)
