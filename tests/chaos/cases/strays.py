"""Metadata and disks that are older than the records."""

import shutil

import admin
import faults
from cases import case
from cluster import PATIENT, expect

METADATA_LOG = "__cluster_metadata-0"


def kept(node):
    """The bytes of the segments in each stray directory, by the name that it had."""
    folders = node.data.glob("*-stray")
    return {it.name.partition(".")[0]: b"".join(path.read_bytes() for path in it.glob("*.log")) for it in folders}


@case("chaos")
def restored_controller(cluster):
    """Brokers keep what a restored controller does not know, and delete what it removes while they are down."""
    cluster.settings["checkpoint.interval.ms"] = 600_000
    controller = cluster.add(9, "controller", (9,))
    first, second = (cluster.add(number, "broker", (9,)) for number in (1, 2))
    cluster.start(controller, first, second)
    for topic, assignment in {"moved": [[1]], "grown": [[2]], "deleted": [[2]], "shrunk": [[1, 2]]}.items():
        # The restored controller may fence the brokers in either order.
        admin.create(cluster, topic, assignment, {"min.insync.replicas": 1, "unclean.leader.election.enable": "true"})
        admin.write(cluster, topic, f"of {topic}")
    backup = controller.folder / "backup"
    with faults.stopped(cluster, controller):
        shutil.copytree(controller.data, backup)

    admin.create(cluster, "newer", [[2]])
    admin.reassign(cluster, "moved", [[2]])
    admin.wait_assigned(cluster, "moved", [[2]])
    grown = {"name": "grown", "count": 2, "assignments": [{"broker_ids": [2]}]}
    cluster.ask("CreatePartitions", 3, topics=[grown], timeout_ms=30_000)
    cluster.wait("the new partition", lambda: len(cluster.partitions(second, "grown")) == 2)
    cluster.run("produce", "grown", "--partition", 1, stdin="of grown\n")
    admin.write(cluster, "newer", "of newer")
    # After a kill, only the write-ahead logs have these records.
    for node in (controller, first, second):
        node.kill()
    shutil.rmtree(controller.data)
    backup.rename(controller.data)
    for node in (first, second):
        shutil.rmtree(node.data / METADATA_LOG)
    controller.start()
    first.start()
    cluster.wait("the first broker", lambda: cluster.partition("shrunk").isr_nodes == [1])
    admin.delete(cluster, "deleted")
    admin.reassign(cluster, "shrunk", [[1]])
    admin.wait_assigned(cluster, "shrunk", [[1]])

    for _ in range(2):
        cluster.start(second)
        strays = kept(second)
        expect("the strays", sorted(strays), ["grown-1", "moved-0", "newer-0"])
        expect("their records", [name for name, data in strays.items() if f"of {name[:-2]}".encode() not in data], [])
        expect("the partitions", len(cluster.partitions(second, "grown")), 1)
        cluster.wait("the deletions", lambda: not [*second.data.glob("deleted-*"), *second.data.glob("shrunk-*")])
        second.kill()
    expect("the log lines", second.log.read_text().count("-stray"), 3)
    return "3 replicas kept, 2 deleted"


@case("chaos")
def replaced_disk(cluster):
    """A new second disk is offline until it is marked. Then one start fills it, also where it had the leaders."""
    cluster.settings |= PATIENT
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    node = cluster[3]
    first, disk = node.folder / "first", node.data
    node.settings |= {"log.dirs": f"{first},{disk}", "cordoned.log.dirs": first}
    cluster.start(*nodes)
    admin.create(cluster, "copied", [[3, 1]], {"min.insync.replicas": 1})
    admin.create(cluster, "alone", [[3]])
    for topic in ("copied", "alone"):
        admin.write(cluster, topic, "old")
    node.kill()
    shutil.rmtree(disk)
    disk.mkdir()
    node.start()
    cluster.wait("the advice", lambda: node.says(f"touch {disk}/replaced"))

    def offline():
        return [it.log_dir for it in node.call("DescribeLogDirs", 2, topics=None).results if it.error_code]

    expect("the offline directories", cluster.wait("an offline directory", offline), [str(disk)])
    with faults.stopped(cluster, node):
        (disk / "replaced").touch()
    expect("the offline directories", offline(), [])
    cluster.wait_in_sync("copied", [1, 3])
    admin.elect_preferred(cluster)
    admin.write(cluster, "alone", "new")
    expect("the records", [admin.read(cluster, topic) for topic in ("copied", "alone")], [["old"], ["new"]])
    return "2 replicas on the new disk"


@case("chaos")
def given_up_last_replica(cluster):
    """The last in-sync replica is set aside. It does not lead again, so the other replica keeps its records."""
    cluster.settings |= PATIENT
    controller = cluster.add(9, "controller", (9,))
    first, second = (cluster.add(number, "broker", (9,)) for number in (1, 2))
    cluster.start(controller, first, second)
    admin.create(cluster, "events", [[1, 2]], {"min.insync.replicas": 1})
    admin.write(cluster, "events", "copied")
    second.stop()
    cluster.wait_in_sync("events", [1])
    first.stop()
    (first.replica("events", 0) / "set-aside").touch()
    first.start()
    second.start()
    cluster.wait("both brokers", lambda: len(cluster.metadata().brokers) == 2)
    expect("the leader", cluster.partition("events").leader_id, -1)
    admin.configure(cluster, admin.TOPIC, "events", {"unclean.leader.election.enable": "true"})
    cluster.wait_in_sync("events", [1, 2])
    expect("the records", admin.read(cluster, "events"), ["copied"])
    expect("the strays", list(kept(first)), ["events-0"])
    return "the other replica leads"
