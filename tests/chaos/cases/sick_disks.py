"""A broker with a full disk gives way."""

import admin
import codes
from cases import case
from cluster import PATIENT, expect
from disks import Disk
from judge import compare_replicas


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
