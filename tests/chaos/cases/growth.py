"""Clusters begin, grow and shrink."""

import json
import os
import pathlib
import signal
import subprocess
import time

import admin
import benchmarks
import faults
import wire
from broker import BINARY, ROOT
from cases import case
from clients import Failed
from cluster import PATIENT, WAIT_SECONDS, expect
from judge import Traffic, compare_replicas
from protection import ALL_SCRAM, BRIEF_PLAIN, MUTUAL_TLS
from sandbox import shell

RELEASED = ROOT / "tests" / "released"


def factors(cluster, *topics):
    return {len(it.replica_nodes) for topic in topics for it in cluster.partitions(topic=topic).values()}


@case("chaos", ALL_SCRAM)
def founding(cluster):
    """Three property files start a cluster. Two nodes of three found none, and say for whom they wait."""
    nodes = first, second, last = [cluster.add(number) for number in (1, 2, 3)]
    voters = ",".join(f"{node.id}@{node.controller_address}" for node in nodes)
    for node in nodes:
        node.settings |= {"controller.quorum.bootstrap.servers": None, "controller.quorum.voters": voters}
    for node in (first, second):
        node.start()
        cluster.wait(f"{node} to name the missing node", lambda: node.says(f"wait.*{last.controller_address}"))
    cluster.start(last)
    ids = {node.identity("cluster.id") for node in nodes} | {cluster.metadata(node).cluster_id for node in nodes}
    expect("the number of cluster ids", len(ids), 1)
    admin.write(cluster, "created-on-use", "hello")
    expect("replicas", factors(cluster, "created-on-use"), {3})
    cluster.stop()
    cluster.start(*nodes)
    expect("the records after a restart", admin.read(cluster, "created-on-use"), ["hello"])
    status = json.loads(cluster.run("cluster", "status", "--json"))
    expect("the nodes in the status", [(it["voter"], it["fenced"]) for it in status["nodes"]], [(True, False)] * 3)
    benchmarks.result("-b", cluster.bootstrap, "--rate", 200, "-d", 1, "--warm-up", 0, "--partitions", 3, "--producers", 3)
    return Traffic(cluster).finish()


def expect_untouched_by(binary, node):
    """A single broker refuses the directories of a cluster's member."""
    def digests():
        return sorted(shell("find", *node.directories(), "-type", "f", "-exec", "cksum", "{}", "+").splitlines())

    before, command = digests(), [binary, "serve", "--data", node.settings["log.dirs"]]
    expect(f"the exit code of {binary}", subprocess.call(command, timeout=WAIT_SECONDS), 1)
    expect(f"the files after {binary}", digests(), before)


@case("chaos")
def released_node_grows(cluster, kept="format-2/killed"):
    """The data of a released single node becomes the first of three, and then survives without that node."""
    cluster.settings |= {
        "offsets.retention.minutes": 2**31 - 1, "default.replication.factor": None,
        "offsets.topic.num.partitions": None, "transaction.state.log.num.partitions": None,
    }
    first, packed = cluster.add(1, controllers=[1]), RELEASED / f"{kept}.tar.zst"
    shell("tar", "-S", "-I", "zstd --long=27", "-xf", packed, "-C", first.folder)
    first.settings["log.dirs"] = f"{first.folder / 'a'},{first.folder / 'b'}"
    cluster_id = first.identity("cluster.id")

    def expect_all_data():
        found = shell(RELEASED / "found", BINARY, cluster.bootstrap, cwd=cluster.folder)
        expect("what clients find", found, packed.with_name("found.txt").read_text())
        expect("the cluster id", cluster.metadata().cluster_id, cluster_id)

    cluster.start(first)
    expect_all_data()
    traffic = Traffic(cluster, [[1], [1]])
    for node in (cluster.add(2), cluster.add(3)):
        node.settings = node.OWN_SETTINGS | cluster.settings
        node.options = ["--node-id", str(node.id), "--listen", node.bootstrap, "--join", first.controller_address]
        cluster.start(node)
    topics = {topic for topic, _ in cluster.partitions()}
    for topic in topics - {"__consumer_offsets", "__transaction_state"}:
        cluster.run("topics", "alter", topic, "--replication-factor", 3)
    cluster.wait("three replicas of all topics", lambda: factors(cluster, *topics) == {3} and not admin.moving(cluster))
    cluster.settle()
    released = os.environ.get("MILLSTREAM_RELEASED")
    with faults.killed(cluster, first):
        cluster.settle()
        expect_all_data()
        for binary in filter(None, (BINARY, released)):
            expect_untouched_by(binary, first)
    return traffic.finish() + ("" if released else " (no released binary was tried: MILLSTREAM_RELEASED is not set)")


@case("long")
def first_format_grows(cluster):
    """The same growth from the first released format."""
    return released_node_grows(cluster, "format-1/clean")


@case("long")
def rolling_upgrade(cluster):
    """A cluster of the first release with clusters gets this binary node by node, with a failover in each step."""
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    for node in nodes:
        node.binary = os.environ.get("MILLSTREAM_PREVIOUS")
        if not node.binary:
            raise Failed("MILLSTREAM_PREVIOUS is not set: `tests/run --long` builds that binary")
    cluster.start(*nodes)
    traffic = Traffic(cluster)
    for node in nodes:
        with faults.stopped(cluster, node):
            node.binary = BINARY
        admin.elect_preferred(cluster)
        traffic.flows()
        with faults.killed(cluster, cluster.controller()):
            traffic.flows()
    return traffic.finish()


def expect_no_replicas(cluster, node):
    places = list(cluster.partitions())
    cluster.wait(f"{node} to delete its replicas", lambda: not any(node.replica(*place) for place in places))


@case("chaos", BRIEF_PLAIN)
def reassignment(cluster):
    """Replicas move to a new broker, shrink to one and grow to three, with a kill in each step."""
    cluster.found()
    traffic = Traffic(cluster)
    cluster.start(cluster.add(4, "broker"))
    for assignment, victim in (([[4, 2, 3], [4, 3, 1], [1, 2, 4]], 4), ([[1], [2], [4]], 3), (admin.SPREAD, 1)):
        for topic in traffic.topics:
            admin.reassign(cluster, topic, assignment)
        with faults.killed(cluster, cluster[victim]):
            pass
        for topic in traffic.topics:
            admin.wait_assigned(cluster, topic, assignment)
        traffic.flows()
    expect_no_replicas(cluster, cluster[4])
    return traffic.finish()


@case("chaos", MUTUAL_TLS)
def throttle_and_cancel(cluster):
    """A throttle on either side bounds the bytes of a move; the move is cancelled, or ends without the throttle."""
    rate, size = 20_000, 8 << 20
    cluster.found(PATIENT | {"replica.fetch.max.bytes": 65536})
    admin.create(cluster, "bulk", [[1, 2]], {"min.insync.replicas": 1})
    cluster.run("produce", "bulk", "--batch-bytes", 16384, stdin=("x" * 1023 + "\n") * (size >> 10))

    def throttle(side, value):
        admin.configure(cluster, admin.TOPIC, "bulk", {f"{side}.replication.throttled.replicas": value and "*"})
        for node in cluster.live():
            admin.configure(cluster, admin.BROKER, node.id, {f"{side}.replication.throttled.rate": value})

    def copied():
        return admin.sizes(cluster[3]).get(("bulk", 0), 0)

    def begin_move(side):
        throttle(side, rate)
        start = time.monotonic()
        admin.reassign(cluster, "bulk", [[3, 2]])
        first = cluster.wait("the first bytes", copied)
        admin.write(cluster, "bulk", "in-sync replicas are not throttled")
        cluster.wait("more bytes", lambda: first >= size or copied() > first)
        # A rate is measured over eleven seconds, and one fetch may exceed it.
        if (found := copied()) > rate * (time.monotonic() - start + 11) + (1 << 20):
            raise Failed(f"{found} bytes were copied despite the {side}'s throttle")
        expect("the move", [(it.adding_replicas, it.removing_replicas) for it in admin.moving(cluster)], [([3], [1])])

    begin_move("leader")
    admin.reassign(cluster, "bulk", [None])
    cluster.wait("the old replicas", lambda: sorted(cluster.partition("bulk").replica_nodes) == [1, 2])
    expect_no_replicas(cluster, cluster[3])
    throttle("leader", None)
    begin_move("follower")
    throttle("follower", None)
    admin.wait_assigned(cluster, "bulk", [[3, 2]])
    return compare_replicas(cluster)


@case("chaos", ALL_SCRAM)
def replaced_node(cluster):
    """A fourth node becomes a voter; the active controller is drained and removed; then another may die."""
    cluster.found()
    traffic, old, new = Traffic(cluster), cluster.controller(), cluster.add(4)
    cluster.refusal("cluster", "drain", old.id)
    new.settings["controller.quorum.auto.join.enable"] = "false"
    new.start()
    cluster.settle_brokers()
    expect("the voters", sorted(cluster.voters()), [1, 2, 3])
    cluster.run("cluster", "add-voter", new.id)
    expect("the voters", sorted(cluster.voters()), [1, 2, 3, 4])
    cluster.run("cluster", "drain", old.id)
    expect_no_replicas(cluster, old)
    cluster.run("cluster", "remove-voter", old.id)
    cluster.wait("another controller", lambda: cluster.controller() is not old)
    traffic.flows()
    old.stop()
    expect("the voters", sorted(cluster.voters()), [node.id for node in cluster.live()])
    with faults.killed(cluster, cluster.controller()):
        traffic.flows()
    return traffic.finish()


@case("chaos")
def dead_node_removed(cluster):
    """A dead node with replicas is drained at a throttled rate and removed, under traffic."""
    dead = cluster.found()[2]
    traffic = Traffic(cluster)
    cluster.start(cluster.add(4))
    dead.kill()
    cluster.settle()
    cluster.run("cluster", "drain", dead.id, "--throttle", "1MiB")
    cluster.run("cluster", "remove-voter", dead.id)
    cluster.run("cluster", "unregister", dead.id)
    cluster.settle()
    expect("the replicas", {tuple(sorted(it.replica_nodes)) for it in cluster.partitions().values()}, {(1, 2, 4)})
    expect("the voters", sorted(cluster.voters()), [1, 2, 4])
    return traffic.finish()


@case("chaos", MUTUAL_TLS)
def spare_controller(cluster):
    """The status names a controller that does not vote, and the command that makes it a voter."""
    cluster.start(cluster.add(1, controllers=[1]))
    spare = cluster.add(3, "controller", [1])
    spare.settings["controller.quorum.auto.join.enable"] = "false"
    spare.start()
    cluster.wait("the hint", lambda: "cluster add-voter 3" in cluster.run("cluster", "status"), 0.5)
    cluster.run("cluster", "add-voter", spare.id)
    expect("the voters", sorted(cluster.voters()), [1, 3])
    return compare_replicas(cluster)


@case("chaos")
def development_cluster(cluster):
    """`millstream cluster dev` runs three nodes, and one Ctrl-C ends them."""
    process = subprocess.Popen([BINARY, "cluster", "dev", "--nodes", "3"], cwd=cluster.folder, start_new_session=True)
    cluster.wait("three brokers", lambda: len(wire.call(("127.0.0.1", 9092), "Metadata", 12).brokers) == 3)
    shell(BINARY, "topics", "create", "events", "--replication-factor", 3)
    shell(BINARY, "produce", "events", stdin="hello\n")
    expect("the records", shell(BINARY, "consume", "events"), "hello\n")
    os.killpg(process.pid, signal.SIGINT)
    expect("the exit code", process.wait(WAIT_SECONDS), 0)
    expect("the processes of the case", [path.name for path in pathlib.Path("/proc").glob("[0-9]*")], ["1"])
    return "three nodes started and ended"
