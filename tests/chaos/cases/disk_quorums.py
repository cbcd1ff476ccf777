"""With `ack.durability=quorum`, the default, no single disk delays a commit, and a majority of disks keeps it."""

import os
import random
import re
import shutil
import urllib.request

import admin
import codes
import faults
import swaps
import wire
from broker import BINARY
from cases import case
from cases.followers import trim
from cases.peer import MIXED, SETTINGS
from clients import Failed
from cluster import PATIENT, expect, say
from disks import VolatileDisk
from judge import Traffic, compare_replicas
from nodes import KafkaNode


def found_on_disks(cluster, settings):
    cluster.settings |= settings
    disks = {node: VolatileDisk(cluster, node) for node in map(cluster.add, (1, 2, 3))}
    cluster.start(*disks)
    return disks


def metrics_of(node):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{node.host}:9644/metrics", timeout=60) as page:
        return page.read().decode()


def await_open(cluster, count=None):
    """Waits until this many partitions commit by a majority of their disks; by default all do."""
    def counted():
        pages = [metrics_of(node) for node in cluster.live() if type(node) is not KafkaNode]
        pattern = r"^millstream_disk_quorum_partitions\S* (\d+)$"
        return sum(int(it) for page in pages for it in re.findall(pattern, page, re.M))

    cluster.wait("the disk quorums", lambda: counted() == (len(cluster.partitions()) if count is None else count))


def kill_together(nodes):
    """No node sees another one end, so their disk quorums stay open."""
    for node in nodes:
        node.freeze()
    for node in nodes:
        node.kill()
        node.is_apart = False


def switch(cluster, value):
    cluster.run("configs", "set", "--all-brokers", f"ack.durability={value}")
    await_open(cluster, None if value == "quorum" else 0)


@case("chaos")
def any_disk_may_stall(cluster):
    """Records and offsets commit while any one disk stalls, but not while two do, or with `disk`."""
    disks = found_on_disks(cluster, PATIENT)
    leader, second, third = disks
    admin.create(cluster, "events", [[1, 2, 3]])
    cluster.wait("a commit", lambda: admin.commit(cluster, "readers", "events", 0) == 0)
    await_open(cluster)
    expect("the description", "on 2 disks" in cluster.run("topics", "describe", "events"), True)
    for node, disk in disks.items():
        with disk.stalled():
            codes_seen = [admin.offer(leader, "events", f"{node.id}-{it}").error_code for it in range(3)]
            codes_seen.append(admin.commit(cluster, "readers", "events", node.id))
            expect(f"the answers while the disk of {node} stalls", codes_seen, [0] * 4)
            expect("the high watermark", admin.fetch(leader, "events").high_watermark, 3 * node.id)
    with disks[leader].stalled():
        expect("the answer", admin.offer(leader, "events", "deleted").error_code, 0)
        code = wire.errors(trim(leader, "events", 10, 500))[0][0]
        expect("DeleteRecords beyond the leader's disk", code, codes.REQUEST_TIMED_OUT)
    wire.checked(trim(leader, "events", 10))
    for pair in ((leader, second), (second, third)):
        with disks[pair[0]].stalled(), disks[pair[1]].stalled():
            code = admin.offer(leader, "events", "waits", timeout_ms=500).error_code
        expect(f"the answer without the disks of {pair}", code, codes.REQUEST_TIMED_OUT)
        admin.write(cluster, "events", "afterwards")
    switch(cluster, "disk")
    with disks[third].stalled():
        code = admin.offer(leader, "events", "waits", timeout_ms=500).error_code
    expect("the answer with ack.durability=disk", code, codes.REQUEST_TIMED_OUT)
    return compare_replicas(cluster)


def cut_while_stalled(cluster, disks, stalled, values):
    """Has `values` acknowledged while one disk stalls, and then cuts the power of all nodes."""
    leader = cluster.leader("events")
    with disks[stalled].stalled():
        for value in values:
            expect("the answer", admin.offer(leader, "events", value).error_code, 0)
        say(f"cut the power while the disk of {stalled} stalls")
        for node, disk in disks.items():
            if node is not stalled:
                disk.cut()
            node.process.kill()
    disks[stalled].cut()
    for node in disks:
        node.kill()
    for disk in disks.values():
        disk.power_on()


@case("chaos")
def majority_keeps_commits(cluster, rounds=3, absent_every=1):
    """All nodes lose power while a disk stalls. Two of them resume with all acknowledged records."""
    # The minimum is that of a new cluster's topics. With 1, a stalled node's fencing could leave one candidate.
    disks = found_on_disks(cluster, {"replica.lag.time.max.ms": 120_000, "min.insync.replicas": 2})
    nodes, dice, acknowledged, verdicts = list(disks), random.Random(1), [], []
    admin.create(cluster, "events", [[1, 2, 3]])
    traffic = Traffic(cluster)
    for number in range(rounds):
        # A group never settles between the cuts, and its judge gives up after five minutes.
        if number and number % 50 == 0:
            verdicts.append(traffic.verdict())
            traffic = Traffic(cluster, suffix=f"-{number}")
        await_open(cluster)
        stalled = nodes[number % 3]
        values = [f"{number}-{it}" for it in range(3)]
        cut_while_stalled(cluster, disks, stalled, values)
        acknowledged += values
        # Without a node that had them on its disk, the records depend on the only other one.
        absent = [dice.choice([it for it in nodes if it is not stalled])] if number % absent_every == 0 else []
        cluster.start(*(it for it in nodes if it not in absent))
        admin.write(cluster, "events", f"{number}-resumed")
        acknowledged.append(f"{number}-resumed")
        expect("the records after the cut", admin.read(cluster, "events"), acknowledged)
        cluster.start(*absent)
    lost = sum(disk.lost_sectors for disk in disks.values())
    return "; ".join([*verdicts, traffic.finish(), f"{lost} sectors lost"])


@case("chaos")
def hung_node_names_successors(cluster):
    """A node whose only disk hangs cannot store metadata, but sends its clients to the new leaders."""
    disks = found_on_disks(cluster, PATIENT)
    hung = next(node for node in disks if node is not cluster.controller())
    others = [node.id for node in disks if node is not hung]
    admin.create(cluster, "events", [[hung.id, *others]])
    admin.configure(cluster, admin.BROKER, hung.id, {"replica.slow.give.way.enable": "true"})
    await_open(cluster)

    def refusal():
        answer = admin.offer(hung, "events", "more")
        return answer.current_leader and answer.current_leader.leader_id in others and answer

    with disks[hung].stalled():
        answer = cluster.wait("a refusal that names the successor", refusal, 0.01)
        successor = answer.current_leader.leader_id
        expect("the producer's error", answer.error_code, codes.NOT_LEADER_OR_FOLLOWER)
        expect("the leader in Metadata", cluster.partitions(hung, "events")["events", 0].leader_id, successor)
        fetched = admin.fetch(hung, "events", admin.fetch(hung, "events").high_watermark)
        expect("the error of a consumer at the end", fetched.error_code, codes.NOT_LEADER_OR_FOLLOWER)
        cluster.wait("the successor", lambda: admin.offer(cluster[successor], "events", "last").error_code == 0)
    cluster.settle()
    return compare_replicas(cluster)


@case("chaos")
def replaced_disks_spare_the_others(cluster):
    """All nodes are killed, and two get a new second disk. A partition on their first disks resumes."""
    nodes = cluster.found()
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "kept")
    cluster.stop()
    for node in nodes:
        node.settings["log.dirs"] = f"{node.data},{node.folder / 'second'}"
    cluster.start(*nodes)
    await_open(cluster)
    kill_together(nodes)
    for node in nodes[1:]:
        shutil.rmtree(node.folder / "second")
        (node.folder / "second").mkdir()
        (node.folder / "second/replaced").touch()
    cluster.start(*nodes)
    expect("the records", admin.read(cluster, "events"), ["kept"])
    return compare_replicas(cluster)


@case("long")
def majority_keeps_many_commits(cluster):
    """Two hundred such power cuts. After every fourth, one node stays away at first."""
    return majority_keeps_commits(cluster, 200, 4)


@case("long")
def upgrade_to_disk_quorums(cluster):
    """A cluster of format 15 upgrades node by node under load, keeps `disk`, and then switches both ways."""
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    for node in nodes:
        node.binary = os.environ.get("MILLSTREAM_FORMAT_15")
        if not node.binary:
            raise Failed("MILLSTREAM_FORMAT_15 is not set: `tests/run --long` builds that binary")
    cluster.start(*nodes)
    traffic = Traffic(cluster)
    for node in nodes:
        with faults.stopped(cluster, node):
            node.binary = BINARY
        admin.elect_preferred(cluster)
        traffic.flows()
    await_open(cluster, 0)
    for value in ("quorum", "disk", "quorum"):
        switch(cluster, value)
        with faults.killed(cluster, cluster.controller()):
            traffic.flows()
    return traffic.finish()


@case("long")
def disk_quorums_and_kafka(cluster):
    """A partition with a Kafka replica waits for all disks, and an export after a crash is refused until a start."""
    cluster.has_internal_listener = True
    nodes = cluster.found(SETTINGS)
    admin.create(cluster, "events")
    await_open(cluster, 3)
    kafka = cluster.add(4, "broker", kind=KafkaNode)
    kafka.format(cluster_id=cluster.metadata().cluster_id)
    cluster.start(kafka)
    admin.create(cluster, "mixed", MIXED)
    admin.write(cluster, "mixed", "beside Kafka")
    await_open(cluster, 3)
    admin.delete(cluster, "mixed")
    kafka.stop()
    values = [str(number) for number in range(1000)]
    admin.write(cluster, "events", *values)
    # A restart empties the write-ahead logs, which would be another reason to refuse.
    cluster.stop()
    cluster.start(*nodes)
    await_open(cluster, 3)
    kill_together(nodes)
    try:
        swaps.migrate(nodes[0], "export")
    except Failed as refusal:
        expect("the reason", "only a majority of its disks" in str(refusal), True)
    else:
        raise Failed("the export after a crash was not refused")
    cluster.start(*nodes)
    await_open(cluster, 3)
    cluster.stop()
    cluster.start(*(swaps.hand_over(node, KafkaNode) for node in nodes))
    expect("the records under Kafka", admin.read(cluster, "events"), values)
    return f"{len(values)} records kept"
