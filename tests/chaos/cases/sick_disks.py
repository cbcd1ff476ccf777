"""A broker with a full, slow or hung disk gives way."""

import re
import urllib.request

import admin
import codes
from cases import case
from cluster import PATIENT, Cluster, expect
from disks import Disk, VolatileDisk
from judge import Traffic, compare_replicas
from nodes import Node


def roles(cluster, topic):
    """The leader and the in-sync replicas of each partition."""
    return [(it.leader_id, sorted(it.isr_nodes)) for _, it in sorted(cluster.partitions(topic=topic).items())]


def usable_bytes(node):
    return [it.usable_bytes for it in node.call("DescribeLogDirs", 4, topics=[]).results]


def code_of(node, topic, value, **options):
    return admin.offer(node, topic, value, **options).error_code


@case("chaos")
def full_directory_gives_way(cluster):
    """One of two directories fills up: its replicas give way, the other's stay, and all return with space."""
    # No lag and no lost session can explain a change.
    cluster.settings |= PATIENT | {"replica.lag.time.max.ms": 3_600_000}
    nodes = full, second, _ = [cluster.add(number) for number in (1, 2, 3)]
    disk = Disk(cluster, full)
    small, large = full.data, full.folder / "large"
    full.settings |= {"log.dirs": f"{large},{small}", "cores": 2}
    cluster.start(*nodes)
    admin.create(cluster, "events")
    for topic, replicas in (("alone", [1]), ("pair", [1, 2]), ("spared", [1, 2, 3])):
        admin.create(cluster, topic, [replicas])
        admin.write(cluster, topic, "before")
    move(cluster, full, {small: {"events": [0, 1, 2], "alone": [0], "pair": [0]}, large: {"spared": [0]}})
    cluster.settle()

    disk.fill()
    cluster.wait("the handover", lambda: roles(cluster, "events") == [(2, [2, 3]), (2, [2, 3]), (3, [2, 3])])
    expect("directories without usable bytes", usable_bytes(full).count(0), 1)
    for index in range(3):
        cluster.wait("a write", lambda it=index: code_of(cluster.leader("events", it), "events", "x", index=it) == 0)
    election = {"election_type": admin.PREFERRED, "topic_partitions": [{"topic": "events", "partitions": [0]}]}
    elected = second.call("ElectLeaders", 2, **election).replica_election_results[0].partition_result[0]
    expect("a preferred election is refused", elected.error_code != 0, True)
    expect("the other directory's partition", roles(cluster, "spared"), [(1, [1, 2, 3])])
    expect("a write to it", code_of(full, "spared", "meanwhile"), 0)
    expect("the only replica's records", admin.read(cluster, "alone"), ["before"])

    # One replica is too few for acks=all, so only a producer with acks=1 gains from a handover.
    cluster.wait("a refusal", lambda: code_of(full, "alone", "x") == codes.KAFKA_STORAGE_ERROR)
    expect("the pair", roles(cluster, "pair"), [(1, [1, 2])])
    cluster.wait("acks=1", lambda: code_of(cluster.leader("pair"), "pair", "x", acks=1) == 0)
    cluster.wait("the full replica to leave", lambda: roles(cluster, "pair") == [(2, [2])])
    # Deleting records is a way to get space, so it has to reach a replica that has given way.
    cluster.run("topics", "trim", "events", "--before", 1, "--execute")

    disk.free()
    cluster.settle()
    admin.elect_preferred(cluster)
    cluster.wait("usable bytes", lambda: all(usable_bytes(full)))
    admin.write(cluster, "events", "after")
    return compare_replicas(cluster)


def slow_directories(node: Node) -> list[str]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{node.host}:9644/metrics", timeout=60) as page:
        return re.findall(r'^millstream_device_slow\{log_directory="(.*)"\} 1$', page.read().decode(), re.M)


@case("chaos")
def slow_disk_gives_way(cluster: Cluster) -> str:
    """The active controller's disk slows down under load: the node gives up its roles, and returns when idle."""
    # No lag and no lost session can explain a change.
    cluster.settings |= PATIENT | {"replica.lag.time.max.ms": 3_600_000}
    nodes = slow, second, _ = [cluster.add(number) for number in (1, 2, 3)]
    disk = VolatileDisk(cluster, slow)
    cluster.start(*nodes)
    expect("the founder", cluster.controller(), slow)
    admin.create(cluster, "pair", [[1, 2]], {"min.insync.replicas": 1})
    admin.create(cluster, "strict", [[2, 1, 3]], {"min.insync.replicas": 3})
    traffic = Traffic(cluster)
    admin.configure(cluster, admin.BROKER, slow.id, {"replica.slow.give.way.enable": "true"})
    with disk.slowed():
        slow.is_apart = True
        cluster.wait("the handover", lambda: roles(cluster, "verified") == [(2, [2, 3]), (2, [2, 3]), (3, [2, 3])])
        cluster.wait("another controller", cluster.quorum)
        expect("the metric", [slow_directories(it) for it in (slow, second)], [[str(slow.data)], []])
        expect("the log", f"{slow.data} is slow" in slow.log.read_text(), True)
        expect("the doctor", f"{slow.data} of node 1 is on a slow" in cluster.refusal("cluster", "doctor"), True)
        kept = roles(cluster, "pair") + roles(cluster, "strict")
        expect("the partitions that need the replica", kept, [(1, [1, 2]), (2, [1, 2, 3])])
        verdict = traffic.verdict()
    slow.is_apart = False
    cluster.settle()
    expect("the metric afterwards", slow_directories(slow), [])
    return f"{verdict}, {compare_replicas(cluster)}"


@case("long")
def hung_directory_gives_way(cluster: Cluster) -> str:
    """The second of two disks hangs: its replicas give way, and the broker serves those of the first."""
    cluster.settings |= {"broker.session.timeout.ms": 3000, "replica.lag.time.max.ms": 3_600_000}
    nodes = sick, second, _ = [cluster.add(number) for number in (1, 2, 3)]
    disk = VolatileDisk(cluster, sick)
    hung, sound = sick.data, sick.folder / "sound"
    sick.settings["log.dirs"] = f"{sound},{hung}"
    cluster.start(*nodes)
    for topic in ("hit", "spared"):
        admin.create(cluster, topic, [[1, 2], [2, 1]], {"min.insync.replicas": 1})
    move(cluster, sick, {hung: {"hit": [0, 1]}, sound: {"spared": [0, 1]}})
    cluster.settle()
    with disk.stalled():
        code = code_of(second, "hit", "waits", index=1, timeout_ms=500)
        expect("a write that needs the disk", code, codes.REQUEST_TIMED_OUT)
        cluster.wait("the handover", lambda: roles(cluster, "hit") == [(2, [2]), (2, [2])])
        expect("the metric", slow_directories(sick), [str(hung)])
        for index, leader in enumerate((sick, second)):
            expect("a write to the other disk", code_of(leader, "spared", "x", index=index), 0)
            cluster.wait("a write", lambda it=index: code_of(second, "hit", "x", index=it) == 0)
        expect("the other disk's partitions", roles(cluster, "spared"), [(1, [1, 2]), (2, [1, 2])])
    cluster.settle()
    return compare_replicas(cluster)


def move(cluster, node, places):
    """Moves replicas between the log directories of a node."""
    dirs = [
        {"path": str(path), "topics": [{"name": name, "partitions": indexes} for name, indexes in topics.items()]}
        for path, topics in places.items()
    ]

    def has_moved():
        node.call("AlterReplicaLogDirs", 2, dirs=dirs)
        found = {
            directory.log_dir: {
                topic.name: sorted(it.partition_index for it in topic.partitions) for topic in directory.topics
            }
            for directory in node.call("DescribeLogDirs", 4, topics=None).results
        }
        return found == {str(path): topics for path, topics in places.items()}

    cluster.wait("the replicas to be in their directories", has_moved)
