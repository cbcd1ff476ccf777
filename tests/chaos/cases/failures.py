"""Nodes, networks and disks fail under traffic."""

import shutil

import admin
import batches
import codes
import faults
from cases import case
from cluster import PATIENT, expect, say
from disks import Disk, VolatileDisk
from judge import HEAVY, SHARED, SHARED_SETTINGS, Traffic, compare_replicas
from protection import ALL_PLAIN, ALL_SCRAM, BRIEF_SCRAM, MUTUAL_TLS
from sandbox import shell


def standby(cluster):
    return cluster.others(cluster.controller())[0]


def survive(cluster, traffic, fault, node):
    """The other nodes take over while the fault lasts."""
    admin.elect_preferred(cluster)
    with fault(cluster, node):
        cluster.settle()
        traffic.flows()


@case("chaos", MUTUAL_TLS)
def kills(cluster, load=SHARED):
    """kill -9 of each node, of the active controller with an immediate start, and of all at once."""
    nodes, traffic = cluster.found(SHARED_SETTINGS), Traffic(cluster, load=load)
    for node in nodes:
        survive(cluster, traffic, faults.killed, node)
    for _ in range(3):
        with faults.killed(cluster, cluster.controller()):
            pass
    traffic.flows()
    for node in nodes:
        node.kill()
    cluster.start(*nodes)
    return traffic.finish()


@case("long")
def kills_with_large_batches(cluster):
    """The same kills with records of up to 400 KiB, so that segments roll."""
    return kills(cluster, HEAVY)


@case("long")
def freezes(cluster):
    """SIGSTOP of the active controller, and of another node."""
    cluster.found()
    traffic = Traffic(cluster)
    survive(cluster, traffic, faults.frozen, cluster.controller())
    survive(cluster, traffic, faults.frozen, standby(cluster))
    return traffic.finish()


@case("chaos", BRIEF_SCRAM)
def partitions(cluster):
    """A node is cut off from all others, or from controllers only, while clients still reach it."""
    cluster.has_internal_listener = True
    cluster.found()
    traffic = Traffic(cluster)
    survive(cluster, traffic, faults.cut_off, cluster.controller())
    survive(cluster, traffic, faults.without_controllers, standby(cluster))
    return traffic.finish()


@case("chaos")
def stranded_leader(cluster):
    """A leader that is cut off sends producers and waiting consumers away, and still serves its old records."""
    node = cluster.found()[0]
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "before")
    admin.elect_preferred(cluster)
    with faults.cut_off(cluster, node):
        refused = codes.NOT_LEADER_OR_FOLLOWER
        cluster.wait("a refused fetch at the log end", lambda: admin.fetch(node, "events", 1).error_code == refused)
        expect("the code beyond the log end", admin.fetch(node, "events", 9).error_code, refused)
        expect("the code for a record", admin.offer(node, "events", "refused").error_code, refused)
        expect("the code for old records", admin.fetch(node, "events").error_code, 0)
    expect("the records", admin.read(cluster, "events"), ["before"])
    return compare_replicas(cluster)


@case("long")
def one_way_partitions(cluster):
    """A node only sends, only receives, or serves its followers and cannot follow."""
    cluster.found()
    traffic = Traffic(cluster)
    survive(cluster, traffic, faults.deaf, cluster.controller())
    survive(cluster, traffic, faults.mute, standby(cluster))
    follower = cluster.others(cluster.leader("verified"))[0]
    with faults.without_leaders(cluster, follower):
        cluster.wait_in_sync("verified", [node.id for node in cluster.live()])
        follower.is_apart = False
        traffic.flows(with_transactions=False)
    return traffic.finish()


@case("chaos")
def full_disk(cluster):
    """The founder's disk fills up: it leaves in-sync sets, metadata changes go on, and it returns with space."""
    nodes = full, _, _ = [cluster.add(number) for number in (1, 2, 3)]
    disk = Disk(cluster, full)
    cluster.start(*nodes)
    traffic = Traffic(cluster)
    admin.create(cluster, "bulk", [[2, 3, 1]], {"segment.bytes": 1 << 20})
    full.is_apart = True

    def has_left():
        disk.fill()
        admin.write(cluster, "bulk", *["x" * 10_000] * 200)
        return full.id not in cluster.partition("bulk").isr_nodes

    cluster.wait(f"{full} to leave the in-sync set", has_left)
    say(cluster.wait(f"{full} to report its disk", lambda: full.says(r"(warn|error).*\b(space|full)\b")))
    # More metadata than the last block of its log has room for.
    replicas = ",".join(f"{index}:9" for index in range(3000))
    admin.create(cluster, "meanwhile", [[2, 3, 1]], {"leader.replication.throttled.replicas": replicas})
    admin.write(cluster, "meanwhile", "acknowledged by two")
    say("free the disk")
    disk.free()
    full.is_apart = False
    cluster.settle()
    return traffic.finish()


@case("long")
def emptied_disk(cluster):
    """The founder returns with an empty disk: it founds no second cluster, and gets its replicas back."""
    founder, second, _ = cluster.found()
    traffic = Traffic(cluster)
    with faults.killed(cluster, founder):
        shutil.rmtree(founder.data)
    expect("the cluster id", founder.identity("cluster.id"), second.identity("cluster.id"))
    survive(cluster, traffic, faults.killed, second)
    return traffic.finish()


def back_up(node):
    shell("cp", "-a", "--sparse=always", node.data, node.folder / "backup")


def restore(node):
    shutil.rmtree(node.data)
    (node.folder / "backup").rename(node.data)


@case("long")
def restored_disk(cluster):
    """A leader returns at once with an old copy of its disk."""
    cluster.found()
    traffic, node = Traffic(cluster), cluster[2]
    with faults.stopped(cluster, node):
        back_up(node)
    admin.elect_preferred(cluster)
    traffic.flows()
    with faults.killed(cluster, node):
        restore(node)
    admin.elect_preferred(cluster)
    return traffic.finish()


@case("chaos", ALL_PLAIN)
def restored_snapshot(cluster):
    """An eligible replica returns on a snapshot that is marked as restored: it is not elected without its records."""
    cluster.settings |= PATIENT
    _, leader, node = cluster.start(cluster.add(1, controllers=[1]), *(cluster.add(it, "broker", [1]) for it in (2, 3)))
    admin.create(cluster, "events", [[2, 3]])
    admin.write(cluster, "events", "old")
    with faults.frozen(cluster, node):
        back_up(node)
    admin.write(cluster, "events", "new")
    node.kill()
    cluster.wait_in_sync("events", [2])
    leader.kill()
    cluster.wait_in_sync("events", [])
    restore(node)
    (node.data / "restored").touch()
    node.start()
    cluster.wait(f"{node} to serve", lambda: cluster.metadata(node))
    expect("the leader", cluster.partition("events").leader_id, -1)
    cluster.start(leader)
    expect("the records", admin.read(cluster, "events"), ["old", "new"])
    cluster.wait("the mark to go", lambda: not (node.data / "restored").exists())
    return compare_replicas(cluster)


@case("chaos")
def restored_last_replica(cluster):
    """In a cluster that grew from a standalone broker, a restored last in-sync replica gives way to an eligible one."""
    cluster.settings |= PATIENT
    first = cluster.add(1, controllers=[1])
    member, first.settings = first.settings, first.OWN_SETTINGS | {"listeners": f"PLAINTEXT://{first.bootstrap}"}
    first.start()
    cluster.wait("the standalone broker", cluster.metadata)
    admin.configure(cluster, admin.BROKER, first.id, {"min.insync.replicas": 2})
    first.stop()
    first.settings = member
    _, eligible, last = cluster.start(first, *(cluster.add(it, "broker", [1]) for it in (2, 3)))
    # The founder's min.insync.replicas applies to it.
    cluster.ask("CreateTopics", 7, topics=[admin.new_topic("events", [[3, 2]])])
    cluster.settle()
    admin.write(cluster, "events", "old")
    with faults.stopped(cluster, last):
        back_up(last)
    admin.write(cluster, "events", "new")
    eligible.stop()
    cluster.wait_in_sync("events", [3])
    last.stop()
    restore(last)
    (last.data / "restored").touch()
    last.start()
    cluster.wait(f"{last} to serve", lambda: cluster.metadata(last))
    cluster.start(eligible)
    expect("the records", admin.read(cluster, "events"), ["old", "new"])
    return compare_replicas(cluster)


@case("chaos")
def restored_compacted_replica(cluster):
    """A backup has a key whose tombstone has expired since: the replica is copied again, and the key stays deleted."""
    node = cluster.found({"log.cleaner.backoff.ms": 50, "checkpoint.interval.ms": 100})[2]
    admin.create(cluster, "table", [[3, 1, 2]], {
        "cleanup.policy": "compact", "delete.retention.ms": 0, "segment.ms": 1, "min.compaction.lag.ms": 0,
        "min.cleanable.dirty.ratio": 0,
    })

    def write(key, value):
        shell("kcat", "-b", cluster.bootstrap, "-P", "-t", "table", "-K:", "-Z", stdin=f"{key}:{value}\n")

    def is_gone():
        write("other", "kept")
        folders = [it.replica("table", 0) for it in cluster.live()]
        return all(folders) and not any(b"doomed" in it.bytes for folder in folders for it in batches.stored(folder))

    write("doomed", "deleted")
    with faults.stopped(cluster, node):
        back_up(node)
    write("doomed", "")
    cluster.wait("the tombstone to expire", lambda: is_gone() and set(admin.read(cluster, "table")) == {"kept"})
    with faults.killed(cluster, node):
        restore(node)
    admin.elect_preferred(cluster)
    expect("the values", set(admin.read(cluster, "table")), {"kept"})
    return compare_replicas(cluster, ["table"])


def cut_power(cluster, disks, tears=False):
    say(f"cut the power of {list(disks)}")
    for node, disk in disks.items():
        disk.cut(tears)
        node.process.kill()
    for node in disks:
        node.kill()
    for disk in disks.values():
        disk.power_on()
    cluster.start(*disks)


@case("chaos", ALL_SCRAM)
def power_cuts(cluster, rounds=2):
    """The active controller loses power in a write, and then all nodes at once, right after a metadata change."""
    disks = {node: VolatileDisk(cluster, node) for node in map(cluster.add, (1, 2, 3))}
    cluster.start(*disks)
    traffic = Traffic(cluster)
    for number in range(rounds):
        before = [disk.lost_sectors for disk in disks.values()]
        # All sectors of a torn write may survive.
        while before == [disk.lost_sectors for disk in disks.values()]:
            controller = cluster.controller()
            cut_power(cluster, {controller: disks[controller]}, tears=True)
            traffic.flows()
        admin.create(cluster, f"last-{number}", [[1, 2, 3]])
        admin.write(cluster, f"last-{number}", "acknowledged")
        cut_power(cluster, disks)
        expect("the last record before the cut", admin.read(cluster, f"last-{number}"), ["acknowledged"])
    return f"{traffic.finish()}, {sum(disk.lost_sectors for disk in disks.values())} sectors lost"


@case("chaos")
def durable_acknowledgements(cluster):
    """No record is acknowledged while a follower's disk stalls, and one outlasts a power cut right after its commit."""
    # An idle controller's records would flush the disk by themselves.
    cluster.settings |= PATIENT | {"metadata.max.idle.interval.ms": 0}
    nodes = leader, follower, _ = [cluster.add(number) for number in (1, 2, 3)]
    disk = VolatileDisk(cluster, follower)
    cluster.start(*nodes)
    for topic, replicas in (("pair", [1, 2]), ("single", [2])):
        admin.create(cluster, topic, [replicas])
        admin.write(cluster, topic, "first")
    with disk.stalled():
        error = admin.offer(leader, "pair", "early", timeout_ms=1000).error_code
    expect("the answer before the follower's commit", error, codes.REQUEST_TIMED_OUT)
    admin.write(cluster, "pair", "last")
    # A power cut keeps some of the unflushed sectors, so the record has many.
    value = "x" * 40_000
    expect("the answer after the commit", admin.offer(follower, "single", value).error_code, 0)
    cut_power(cluster, {follower: disk})
    expect("the sizes of the records after the cut", [*map(len, admin.read(cluster, "single"))], [5, len(value)])
    return f"{disk.lost_sectors} sectors lost"


@case("long")
def many_power_cuts(cluster):
    """Forty power cuts."""
    return power_cuts(cluster, 20)


@case("long")
def stalled_disk(cluster):
    """A disk completes no request for a while, first of the active controller: other nodes take over."""
    # A change of the metadata would end the node's session by itself, since it could not store it.
    cluster.settings |= {"metadata.max.idle.interval.ms": 0, "replica.lag.time.max.ms": 600_000}
    nodes = node, _, _ = [cluster.add(number) for number in (1, 2, 3)]
    disk = VolatileDisk(cluster, node)
    cluster.start(*nodes)
    traffic = Traffic(cluster)
    for _ in range(2):
        admin.elect_preferred(cluster)
        node.is_apart = True
        with disk.stalled():
            cluster.settle()
            traffic.flows()
        node.is_apart = False
        cluster.settle()
    return traffic.finish()


@case("long")
def rotten_segments(cluster):
    """Damaged batches are repaired from other replicas. A follower finds its own by a scrub, a leader by a reader."""
    leader, follower, _ = cluster.found()
    values = [f"{number:1000}" for number in range(3000)]
    admin.create(cluster, "events", [[1, 2, 3]], {"segment.bytes": 1 << 20})
    cluster.run("produce", "events", "--batch-bytes", 8192, stdin="".join(f"{value}\n" for value in values))
    follower.settings["scrub.interval.ms"] = 1000
    intact = {}
    for node, places in ((leader, [(0, 100, 1)]), (follower, [(0, 500_000, 50_000), (1, 0, 512), (2, 4096, 4096)])):
        with faults.stopped(cluster, node):
            for segment, position, length in places:
                intact |= faults.rot(node, "events", segment, position, length)
    admin.elect_preferred(cluster)

    def is_repaired():
        admin.fetch(leader, "events")
        return faults.are_repaired(intact)

    cluster.wait("the repairs", is_repaired)
    expect("the records", admin.read(cluster, "events"), values)
    return compare_replicas(cluster)


@case("chaos", ALL_PLAIN)
def failed_directory(cluster):
    """One of two disks of a node fails: other nodes lead its partitions. It returns, fails again, and is given up."""
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    node, disk = cluster[3], VolatileDisk(cluster, cluster[3])
    node.settings["log.dirs"] = f"{node.folder / 'first'},{node.data}"
    cluster.start(*nodes)
    traffic = Traffic(cluster, [[3, 1, 2]] * 4)
    for directories in (node.settings["log.dirs"], node.folder / "first"):
        admin.elect_preferred(cluster)
        say("the disk fails")
        disk.cut()
        cluster.wait("offline replicas", lambda: any(it.offline_replicas for it in cluster.partitions().values()))
        traffic.flows()
        with faults.killed(cluster, node):
            disk.power_on()
            node.settings["log.dirs"] = directories
    cluster.run("cluster", "health", "--wait", "60s")
    return traffic.finish()


@case("chaos", BRIEF_SCRAM)
def separate_roles(cluster):
    """Three controllers and three brokers. Traffic goes on while no controller runs."""
    cluster.settings["replica.lag.time.max.ms"] = 30_000
    controllers = [cluster.add(number, "controller", (7, 8, 9)) for number in (7, 8, 9)]
    brokers = [cluster.add(number, "broker", (7, 8, 9)) for number in (1, 2, 3)]
    cluster.start(*brokers, *controllers)
    expect("the voters", sorted(cluster.voters()), [7, 8, 9])
    traffic = Traffic(cluster)
    with faults.killed(cluster, cluster.controller()):
        survive(cluster, traffic, faults.killed, cluster[1])
    for node in controllers:
        node.kill()
    traffic.flows()
    cluster.start(*controllers)
    survive(cluster, traffic, faults.stopped, cluster[2])
    return traffic.finish()
