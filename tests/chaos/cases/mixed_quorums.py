"""Quorums of Kafka's and Millstream's controllers: two and one either way, with each kind of leader killed."""

import collections
import itertools
import struct

import admin
import faults
from cases import case
from cluster import METADATA_TOPIC, expect, say
from disks import Disk
from nodes import KafkaNode, Node, kafka_tool
from swaps import VOTERS, convert, initial_controllers, make_static

BROKER = 4
# Each voter keeps its whole log, so that the logs can be compared.
SETTINGS = {"metadata.log.max.snapshot.interval.ms": 0}
TOPICS = map("topic-{}".format, itertools.count())


def add(cluster, number, kind, release, is_static):
    node = cluster.add(number, "controller" if number in VOTERS else "broker", kind=kind)
    if kind is KafkaNode:
        node.release = release
    if is_static:
        make_static(node)
    return node


def change_metadata(cluster):
    admin.create(cluster, next(TOPICS), [[BROKER]])


def elect(cluster, heir, first_decision=change_metadata):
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
    first_decision(cluster)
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
    for number in VOTERS:
        node = add(cluster, number, KafkaNode, release, is_static)
        # The third voter of a static quorum starts with an empty directory.
        if not is_static:
            node.format(*initial_controllers())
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
def dynamic_quorum_with_4_4(cluster):
    """Voters at metadata.version 33. Each program unregisters a controller of the other, which registers again."""
    summary = alternate(cluster, "4.4.0", is_static=False)

    def registrations():
        """Each registration of a controller names this feature once."""
        return sum(batch.count(b"metadata.version") for batch in metadata_batches(cluster[2]).values())

    for active, removed in ((1, 3), (3, 1)):
        elect(cluster, cluster[active])
        compare_logs(cluster)
        before = registrations()
        target = ("--bootstrap-server", cluster[BROKER].bootstrap, "--id", removed)
        kafka_tool("ClusterTool", "unregister-controller", *target, release="4.4.0")
        cluster.wait(f"controller {removed} to register again", lambda count=before: registrations() > count)
    expect("Kafka's complaints about metadata", cluster[2].says("Encountered .* fault"), None)
    return summary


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


def wait_for_complete_replica_across(cluster, ours, kafka):
    """Millstream's controller does not elect the last leader after its restore. Kafka's then elects the other one."""
    topic = next(TOPICS)
    admin.create(cluster, topic, [[5, 6]], {"min.insync.replicas": 1})
    admin.write(cluster, topic, "kept")
    elect(cluster, ours)
    cluster[6].stop()
    cluster[5].stop()
    (cluster[5].data / "restored").touch()
    for node in (cluster[5], cluster[6]):
        node.start()
        cluster.wait(f"{node}", lambda it=node: it.says("started in"))
    expect("the leader", cluster.partition(topic).leader_id, -1)
    elect(cluster, kafka, lambda _: cluster.run("cluster", "elect-leaders", "--unclean", "--yes"))
    expect("the kept records", admin.read(cluster, topic), ["kept"])


def hand_over_across(cluster, disk, ours, kafka):
    """Millstream's controller takes a partition from a leader with a full disk, and Kafka's gives it back."""
    topic = next(TOPICS)
    admin.create(cluster, topic, [[4, 5, 6]])
    admin.write(cluster, topic, "before")
    elect(cluster, ours)
    disk.fill()
    cluster.wait_in_sync(topic, [5, 6])
    admin.write(cluster, topic, "meanwhile")
    disk.free()
    elect(cluster, kafka)
    cluster.settle()
    admin.elect_preferred(cluster)
    expect("the records", admin.read(cluster, topic), ["before", "meanwhile"])


def idle_across(cluster, ours, kafka):
    """Kafka's voters stay with a leader that has stopped writing empty records, and take over from it."""
    elect(cluster, ours)
    epoch, ends = cluster.quorum().leader_epoch, collections.deque(maxlen=3)

    def is_idle():
        ends.append(cluster.quorum().high_watermark)
        return len(ends) == ends.maxlen and len(set(ends)) == 1

    cluster.wait("the end of the empty records", is_idle, 3)
    expect("the quorum's epoch", cluster.quorum().leader_epoch, epoch)
    elect(cluster, kafka)


@case("long")
def controllers_alternate(cluster):
    """Kafka's controller and Millstream's take over from each other in the middle of a decision."""
    cluster.settings |= SETTINGS
    for number in VOTERS:
        add(cluster, number, KafkaNode, None, is_static=True).format()
    kafka, ours = cluster[1], convert(cluster[2], Node, None)
    for number in (4, 5, 6):
        add(cluster, number, Node, None, is_static=True)
    disk = Disk(cluster, cluster[4])
    cluster.start(*cluster.nodes.values())
    for first, second in ((kafka, ours), (ours, kafka)):
        move_across(cluster, first, second)
        elect_eligible_across(cluster, second)
    wait_for_complete_replica_across(cluster, ours, kafka)
    hand_over_across(cluster, disk, ours, kafka)
    idle_across(cluster, ours, kafka)
    expect("Kafka's complaints about metadata", kafka.says("Encountered .* fault"), None)
    return f"{compare_logs(cluster)} equal batches"
