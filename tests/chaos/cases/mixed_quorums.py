"""Quorums of Kafka's and Millstream's controllers: two and one either way, with each kind of leader killed."""

import itertools
import struct

import admin
import faults
from cases import case
from cluster import METADATA_TOPIC, expect, say
from nodes import CONTROLLER_PORT, KafkaNode, Node
from sandbox import host

VOTERS = (1, 2, 3)
BROKER = 4
# Each voter keeps its whole log, so that the logs can be compared.
SETTINGS = {"metadata.log.max.snapshot.interval.ms": 0}
TOPICS = map("topic-{}".format, itertools.count())


def add(cluster, number, kind, release, is_static):
    node = cluster.add(number, "controller" if number in VOTERS else "broker", kind=kind)
    if kind is KafkaNode:
        node.release = release
    if is_static and number in VOTERS:
        # Kafka 3.7 refuses to advertise a controller listener.
        node.settings |= {"listeners": node.settings["advertised.listeners"], "advertised.listeners": None}
    if is_static:
        node.settings["controller.quorum.bootstrap.servers"] = None
        node.settings["controller.quorum.voters"] = ",".join(f"{it}@{host(it)}:{CONTROLLER_PORT}" for it in VOTERS)
    return node


def convert(node, kind, release):
    """Gives a stopped node's address and directory to the other program."""
    kept = {name: value for name, value in node.settings.items() if name not in node.OWN_SETTINGS}
    node.__class__, node.settings = kind, kind.OWN_SETTINGS | kept
    node.release = release if kind is KafkaNode else None
    return node


def change_metadata(cluster):
    admin.create(cluster, next(TOPICS), [[BROKER]])


def elect(cluster, heir):
    """Kills the leader while the third voter lags. Only `heir` can win, and it needs the vote of that voter."""
    leader = cluster.controller()
    if leader is heir:
        return
    (third,) = (it for it in cluster.live("controller") if it not in (leader, heir))
    say(f"{heir} follows {leader} as the leader, with the vote of {third}")
    third.kill()
    change_metadata(cluster)
    leader.kill()
    third.start()
    cluster.wait(f"{heir} to lead", lambda: cluster.quorum().leader_id == heir.id)
    change_metadata(cluster)
    cluster.start(leader)


def metadata_batches(node):
    """The batches of a node's metadata log, by offset."""
    found = {}
    for path in node.replica(METADATA_TOPIC, 0).glob("*.log"):
        data, position = path.read_bytes(), 0
        while position + 12 <= len(data):
            offset, length = struct.unpack_from(">qi", data, position)
            if length <= 0:
                break
            found[offset] = data[position:position + 12 + length]
            position += 12 + length
    return found


def compare_logs(cluster):
    committed = cluster.wait("an active controller", cluster.quorum).high_watermark

    def equal_logs():
        logs = [metadata_batches(node) for node in cluster.live("controller")]
        first, *others = ({at: batch for at, batch in log.items() if at < committed} for log in logs)
        return all(log == first for log in others) and len(first)

    return cluster.wait("equal metadata logs", equal_logs)


def alternate(cluster, release, is_static):
    cluster.settings |= SETTINGS
    initial = ",".join(f"{it}@{host(it)}:{CONTROLLER_PORT}:{str(it) * 21}A" for it in VOTERS)
    for number in VOTERS:
        node = add(cluster, number, KafkaNode, release, is_static)
        # The third voter of a static quorum starts with an empty directory.
        if not is_static:
            node.format("--initial-controllers", initial)
        elif number != 3:
            node.format()
    convert(cluster[3], Node, release)
    add(cluster, BROKER, Node, release, is_static)
    cluster.start(*cluster.nodes.values())

    def swap(kind):
        cluster[2].stop()
        cluster.start(convert(cluster[2], kind, release))

    for heir in (1, 3, 2):
        elect(cluster, cluster[heir])
    say("Millstream takes over the directory of a Kafka voter")
    swap(Node)
    for heir in (2, 3, 1, 2):
        elect(cluster, cluster[heir])
    say("Kafka takes the directory back")
    swap(KafkaNode)
    change_metadata(cluster)
    for node in (cluster[1], cluster[2]):
        expect("Kafka's complaints about metadata", node.says("Encountered .* fault"), None)
    return f"{compare_logs(cluster)} equal batches"


@case("long")
def static_quorum_with_3_7(cluster):
    """Voters without pre-votes and directory ids."""
    return alternate(cluster, "3.7.2", is_static=True)


@case("long")
def static_quorum_with_3_9(cluster):
    """Voters without pre-votes, from the settings."""
    return alternate(cluster, "3.9.1", is_static=True)


@case("long")
def dynamic_quorum_with_3_9(cluster):
    """Voters without pre-votes, from the log."""
    return alternate(cluster, "3.9.1", is_static=False)


@case("long")
def dynamic_quorum_with_4_1(cluster):
    """Voters with pre-votes, of an earlier release."""
    return alternate(cluster, "4.1.1", is_static=False)


@case("long")
def static_quorum_with_4_3(cluster):
    """Voters of the current release, from the settings."""
    return alternate(cluster, None, is_static=True)


@case("long")
def dynamic_quorum_with_4_3(cluster):
    """Voters of the current release, from the log."""
    return alternate(cluster, None, is_static=False)


def move_across(cluster, first, second):
    """One controller starts and ends a move. In between, the other changes its target and adds a partition."""
    topic = next(TOPICS)
    admin.create(cluster, topic, [[4, 5]])
    admin.write(cluster, topic, "moved")
    with faults.stopped(cluster, cluster[6]):
        elect(cluster, first)
        admin.reassign(cluster, topic, [[4, 6]])
        elect(cluster, second)
        admin.reassign(cluster, topic, [[5, 6]])
        cluster.ask("CreatePartitions", 3, topics=[{"name": topic, "count": 2, "assignments": None}], timeout_ms=30_000)
        elect(cluster, first)
        expect("moving partitions", len(admin.moving(cluster)), 1)
    cluster.wait("the end of the move", lambda: cluster.partition(topic).replica_nodes == [5, 6])
    expect("the moved records", admin.read(cluster, topic), ["moved"])


def elect_eligible_across(cluster, second):
    """One controller makes a replica eligible, and the other elects it. Millstream's changes min.insync.replicas in
    between; Kafka's would forget the eligible replicas and the last leader."""
    topic = next(TOPICS)
    admin.create(cluster, topic, [[5, 6]])
    admin.write(cluster, topic, "kept")
    cluster[6].stop()
    cluster[5].stop()
    for controller in (cluster.controller(), second):
        elect(cluster, controller)
        if not isinstance(controller, KafkaNode):
            admin.configure(cluster, admin.TOPIC, topic, {"min.insync.replicas": 1})
    cluster[5].start()
    expect("the leader", cluster.leader(topic), cluster[5])
    cluster.start(cluster[6])
    expect("the kept records", admin.read(cluster, topic), ["kept"])


@case("long")
def controllers_alternate(cluster):
    """Kafka's controller and Millstream's take over from each other in the middle of a decision."""
    cluster.settings |= SETTINGS
    for number in VOTERS:
        add(cluster, number, KafkaNode, None, is_static=True).format()
    kafka, ours = cluster[1], convert(cluster[2], Node, None)
    for number in (4, 5, 6):
        add(cluster, number, Node, None, is_static=True)
    cluster.start(*cluster.nodes.values())
    for first, second in ((kafka, ours), (ours, kafka)):
        move_across(cluster, first, second)
        elect_eligible_across(cluster, second)
    expect("Kafka's complaints about metadata", kafka.says("Encountered .* fault"), None)
    return f"{compare_logs(cluster)} equal batches"
