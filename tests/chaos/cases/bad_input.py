"""Mistakes of operators: the side that can act gets a clear error, and the cluster is not harmed."""

import os
import subprocess

import admin
import codes
import faults
import wire
from broker import BINARY
from cases import case
from clients import Failed
from cluster import PATIENT, expect, say
from judge import Traffic, compare_replicas
from nodes import CONTROLLER_PORT, INTERNAL_PORT
from protection import ALL_PLAIN, ALL_SCRAM
from sandbox import host, shell

DOUBLED = "duplicate|already|another (broker|node|process)"


def expect_complaint(cluster, node, pattern):
    """The node says what is wrong, and does not become a part of the cluster."""
    voters, node.may_end, node.is_apart = cluster.voters(), True, True
    node.start()
    say(cluster.wait(f"{node} to say /{pattern}/", lambda: node.says(pattern)))
    cluster.settle()
    hosts = {broker.host for broker in cluster.metadata().brokers}
    expect("brokers at the wrong node's address", hosts & {node.host}, set())
    expect("the voters", cluster.voters(), voters)
    node.kill()
    node.may_end = node.is_apart = False


@case("chaos")
def wrong_nodes(cluster):
    """A node of another cluster, a doubled or changed node id, a copied disk, and an unreachable voter."""
    stranger = cluster.add(5, controllers=[5])
    cluster.start(stranger)
    stranger.stop()
    first, second, third = cluster.found(PATIENT)
    traffic = Traffic(cluster)
    stranger.roles = "broker"
    stranger.listen()
    stranger.settings["controller.quorum.bootstrap.servers"] = first.controller_address
    expect_complaint(cluster, stranger, "cluster.id|another cluster")

    double = cluster.add(6)
    double.settings["node.id"] = second.id
    expect_complaint(cluster, double, DOUBLED)

    copy = cluster.add(7)
    with faults.stopped(cluster, third):
        shell("cp", "-a", "--sparse=always", third.data, copy.data)
    expect_complaint(cluster, copy, "node.id")
    copy.settings["node.id"] = third.id
    expect_complaint(cluster, copy, "is a copy")

    unreachable = cluster.add(8, "controller")
    unreachable.settings["advertised.listeners"] = f"CONTROLLER://{host(254)}:{CONTROLLER_PORT}"
    expect_complaint(cluster, unreachable, f"warn.*{host(254)}")
    with faults.killed(cluster, cluster.controller()):
        traffic.flows()
    return traffic.finish()


@case("chaos", ALL_PLAIN)
def doubled_controller(cluster):
    """A controller without the broker role is started with the node id of another."""
    cluster.start(*(cluster.add(number, "controller") for number in (1, 2, 3)), cluster.add(4, "broker"))
    for number, original in ((5, cluster.controller()), (6, cluster.others(cluster.controller())[0])):
        double = cluster.add(number, "controller")
        double.settings["node.id"] = original.id
        expect_complaint(cluster, double, DOUBLED)
    admin.create(cluster, "events", [[4]])
    admin.write(cluster, "events", "after")
    return compare_replicas(cluster)


@case("chaos")
def forgotten_mount(cluster):
    """A node starts once on an empty directory, and then on its own again. Its only replica waits for it."""
    node = cluster.found(PATIENT)[2]
    admin.create(cluster, "single", [[3]])
    admin.write(cluster, "single", "kept")
    node.stop()
    node.settings["log.dirs"] = node.folder / "empty"
    node.start()
    cluster.wait("its new vote", lambda: cluster.metadata(node) and cluster.voters().get(3) == node.identity("directory.id"))
    cluster.wait("a warning", lambda: cluster.controller().says("warn.*only complete replica of 1 partition"))
    expect("the leader without the disk", cluster.partition("single").leader_id, -1)
    node.stop()
    del node.settings["log.dirs"]
    node.start()
    cluster.settle_brokers()

    def status():
        command = [BINARY, "cluster", "status", "--bootstrap", cluster.bootstrap]
        ran = subprocess.run(command, capture_output=True, text=True, check=False)
        return ran.returncode, "cluster remove-voter 3" in ran.stdout

    cluster.wait("the status to show the lost vote", lambda: status() == (3, True), 0.5)
    cluster.run("cluster", "remove-voter", 3)
    cluster.run("cluster", "add-voter", 3)
    cluster.wait("a healthy status", lambda: status() == (0, False), 0.5)
    expect("the records", admin.read(cluster, "single"), ["kept"])
    return compare_replicas(cluster)


def expect_error(what, response, code):
    expect(f"the errors of {what}", {found for found, _ in wire.errors(response)}, {code})


def expect_refusal(what, request):
    """Kafka closes the connection if a listener does not serve an API."""
    try:
        if not wire.errors(request()):
            raise Failed(f"{what} was accepted")
    except ConnectionResetError:
        pass


def refuses_wrong_peers(cluster):
    controller, cluster_id = cluster.controller(), cluster.metadata().cluster_id
    stale = {"broker_id": 2, "broker_epoch": 0}
    for api, version in (("BrokerHeartbeat", 1), ("AlterPartition", 3), ("AllocateProducerIds", 0)):
        expect_error(api, controller.call(api, version, CONTROLLER_PORT, **stale), codes.STALE_BROKER_EPOCH)
        expect_refusal(f"{api} on a client listener", lambda: controller.call(api, version, **stale))
    expect_refusal("an unknown broker", lambda: controller.call("BrokerHeartbeat", 1, CONTROLLER_PORT, broker_id=77))
    old = {
        "broker_id": 77, "incarnation_id": os.urandom(16), "log_dirs": [os.urandom(16)],
        "listeners": [{"name": "INTERNAL", "host": host(254), "port": INTERNAL_PORT}],
        "features": [{"name": "metadata.version", "min_supported_version": 1, "max_supported_version": 14}],
    }
    for named, code in ((cluster_id, codes.UNSUPPORTED_VERSION), ("A" * 22, codes.INCONSISTENT_CLUSTER_ID)):
        response = controller.call("BrokerRegistration", 4, CONTROLLER_PORT, cluster_id=named, **old)
        expect_error("a registration", response, code)


def refuses_wrong_followers(cluster):
    leader, topic_id = cluster.leader("events"), cluster.metadata(topic="events").topics[0].topic_id
    topics = [{"topic_id": topic_id, "partitions": [{"fetch_offset": 1, "partition_max_bytes": 1000}]}]

    def fetch(replica, epoch, **options):
        state = {"replica_id": replica, "replica_epoch": epoch}
        return leader.call("Fetch", 17, topics=topics, replica_state=state, **options)

    expect_refusal("a follower's fetch on a client listener", lambda: fetch(2, -1))
    for api, version, fields in (
        ("ListOffsets", 7, {"replica_id": 2, "topics": [{"name": "events", "partitions": [{"timestamp": -1}]}]}),
        ("OffsetForLeaderEpoch", 4, {"replica_id": 2, "topics": [{"topic": "events", "partitions": [{}]}]}),
        ("AddPartitionsToTxn", 4, {}),
    ):
        wire.checked(leader.call(api, version, INTERNAL_PORT, **fields))
        expect_refusal(f"a broker's {api} on a client listener", lambda: leader.call(api, version, **fields))
    expect_refusal("a fetch with an old broker epoch", lambda: fetch(2, 0, port=INTERNAL_PORT))
    expect_refusal("a fetch of an unknown broker", lambda: fetch(77, -1, port=INTERNAL_PORT))


@case("chaos")
def wrong_requests(cluster):
    """Calls between nodes on the wrong listener or with wrong ids, epochs or versions; impossible placements."""
    cluster.has_internal_listener = True
    first = cluster.found(PATIENT)[0]
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "before")
    before = cluster.partitions(), cluster.voters()
    refuses_wrong_peers(cluster)
    refuses_wrong_followers(cluster)
    for replicas in ([1, 2, 77], [1, 1, 2], []):
        response = first.call("AlterPartitionReassignments", 0, **admin.reassignment("events", [replicas]))
        expect_error(f"a move to {replicas}", response, codes.INVALID_REPLICA_ASSIGNMENT)
    for command, words in (
        ("topics create wide --replication-factor 4", "3 broker"),
        ("topics alter events --replication-factor 4", "has 3"),
        ("cluster drain 77", "77"), ("cluster add-voter 77", "77"), ("cluster remove-voter 77", "77"),
    ):
        if words not in (message := cluster.refusal(*command.split())):
            raise Failed(f"the refusal of `{command}` does not name {words}: {message}")
    expect("partitions and voters", (cluster.partitions(), cluster.voters()), before)
    admin.write(cluster, "events", "after")
    return compare_replicas(cluster)


@case("chaos", ALL_SCRAM)
def no_majority(cluster):
    """The last of three nodes says what is missing, acknowledges nothing, and still stops on SIGTERM."""
    nodes = cluster.found()
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "before")
    last = cluster.leader("events")
    for node in cluster.others(last):
        node.kill()
    say(cluster.wait("a warning", lambda: last.says("warn.*majority")))
    expect_refusal("acks=all", lambda: admin.offer(last, "events", "unknown", timeout_ms=500))
    cluster.wait("acks=1 to be refused", lambda: admin.offer(last, "events", "unknown", acks=1).error_code)
    cluster.refusal("topics", "create", "impossible", "--replication-factor", 1, "--timeout", 2)
    last.stop()
    cluster.start(*nodes)
    admin.write(cluster, "events", "after")
    expect("the records", [it for it in admin.read(cluster, "events") if it != "unknown"], ["before", "after"])
    return compare_replicas(cluster)
