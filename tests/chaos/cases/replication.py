"""Rules of replication, record by record. The controller is a node of its own, so that any broker may fail."""

import socket

import admin
import batches
import codes
import faults
import wire
from cases import case
from clients import Failed
from cluster import METADATA_TOPIC, PATIENT, expect
from judge import compare_replicas
from nodes import CLIENT_PORT
from protection import ALL_PLAIN, MUTUAL_TLS, SCRAM_BROKERS


def three_brokers(cluster, settings=PATIENT):
    cluster.settings |= settings
    brokers = [cluster.add(number, "broker", [9]) for number in (1, 2, 3)]
    for node in brokers:
        node.settings["broker.rack"] = f"rack-{node.id}"
    cluster.start(cluster.add(9, "controller", [9]), *brokers)
    return brokers


def shown(node, topic, **fields):
    records = wire.checked(admin.fetch(node, topic, **fields)).records
    return [value.decode() for value in batches.values(batches.split(records or b""))]


def expect_waiting_for(cluster, follower, topic):
    """A record is neither acknowledged nor shown before an in-sync follower has it."""
    leader, end = cluster.leader(topic), admin.offset(cluster, topic)
    with faults.without_leaders(cluster, follower):
        expect("acks=all", admin.offer(leader, topic, "waits", timeout_ms=500).error_code, codes.REQUEST_TIMED_OUT)
        expect("records above the high watermark", shown(leader, topic, offset=end), [])
    cluster.wait("the record", lambda: shown(leader, topic, offset=end) == ["waits"])


@case("chaos", MUTUAL_TLS)
def divergence(cluster):
    """Records that only a killed leader had are truncated; acks=all waits for each in-sync replica."""
    first, second, third = three_brokers(cluster)
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "common")
    expect_waiting_for(cluster, third, "events")
    for follower in (second, third):
        follower.drop([first])
    for _ in range(3):
        wire.checked(admin.offer(first, "events", "lost", acks=1))
    with faults.killed(cluster, first):
        admin.write(cluster, "events", "successor")
        for follower in (second, third):
            follower.heal()
    admin.elect_preferred(cluster)
    expect("the former leader's records", admin.read(cluster, "events"), ["common", "waits", "successor"])
    return compare_replicas(cluster)


@case("chaos")
def zombie_leader(cluster):
    """A leader that was frozen for longer than its session acknowledges no acks=all, and soon no acks=1 either."""
    three_brokers(cluster, {})
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "before")
    zombie = cluster.leader("events")
    stream = socket.create_connection((zombie.host, CLIENT_PORT), 60)
    with faults.cut_off(cluster, zombie):
        zombie.freeze()
        cluster.settle()
        admin.write(cluster, "events", "after")
        receive = wire.send(stream, "Produce", 11, **admin.production("events", "zombie", -1, 500))
        zombie.thaw()
        expect("acks=all is refused", bool(wire.errors(receive())), True)
        cluster.wait("the leader to be stranded", lambda: zombie.says("lacks in-sync followers"))
        refusal = admin.offer(zombie, "events", "zombie", acks=1).error_code
        expect("the error of acks=1", refusal, codes.NOT_LEADER_OR_FOLLOWER)
    expect("the records", admin.read(cluster, "events"), ["before", "after"])
    return compare_replicas(cluster)


def elect_uncleanly(cluster):
    """By setting and by command. Only the records that the elected replica never had are missing."""
    topics = {"automatic": "true", "manual": "false"}
    for topic, is_enabled in topics.items():
        admin.create(cluster, topic, [[1, 2]], {"min.insync.replicas": 1, "unclean.leader.election.enable": is_enabled})
        admin.write(cluster, topic, "common")
    cluster.settle()
    cluster[2].stop()
    for topic in topics:
        cluster.wait_in_sync(topic, [1])
        admin.write(cluster, topic, "lost", "lost too")
    with faults.stopped(cluster, cluster[1]):
        cluster[2].start()
        expect("the leader", cluster.leader("automatic").id, 2)
        expect("the leader without an unclean election", cluster.partition("manual").leader_id, -1)
        expect("the election", cluster.run("cluster", "elect-leaders", "manual", "--unclean"), "elected 1 leader\n")
        for topic in topics:
            admin.write(cluster, topic, "elected")
    admin.elect_preferred(cluster)
    for topic in topics:
        expect(f"the records of {topic}", admin.read(cluster, topic), ["common", "elected"])


@case("chaos")
def unclean_election(cluster):
    """After an unclean election all replicas are equal, and only what it cost is missing."""
    three_brokers(cluster)
    elect_uncleanly(cluster)
    return compare_replicas(cluster)


@case("chaos", SCRAM_BROKERS)
def eligible_leader(cluster):
    """Below min.insync.replicas nothing is committed, so the replica that left last may lead (KIP-966)."""
    first, second, third = three_brokers(cluster)
    admin.create(cluster, "events", [[1, 2, 3]])
    third.kill()
    admin.write(cluster, "events", "on two")
    second.kill()
    cluster.wait_in_sync("events", [1])
    described = cluster.ask("DescribeTopicPartitions", 0, topics=[{"name": "events"}]).topics[0].partitions[0]
    expect("eligible leader replicas", described.eligible_leader_replicas, [2])
    expect("acks=all", admin.offer(first, "events", "refused").error_code, codes.NOT_ENOUGH_REPLICAS)
    wire.checked(admin.offer(first, "events", "on one", acks=1))
    expect("the visible records", shown(first, "events"), ["on two"])
    with faults.killed(cluster, first):
        third.start()
        cluster.wait("a partition without a leader", lambda: cluster.partition("events").leader_id == -1)
        cluster.start(second)
        admin.write(cluster, "events", "after")
    expect("the records", admin.read(cluster, "events"), ["on two", "after"])
    return compare_replicas(cluster)


@case("chaos")
def refused_commit(cluster):
    """Below min.insync.replicas an offset commit gets an error on which clients retry."""
    brokers = three_brokers(cluster, PATIENT | {"min.insync.replicas": 2, "offsets.commit.timeout.ms": 1000})
    admin.create(cluster, "events", [[1, 2, 3]])

    def commit(offset):
        return admin.commit(cluster, "readers", "events", offset)

    cluster.wait("a commit", lambda: commit(1) == 0)
    cluster.settle()
    coordinator = admin.coordinator(cluster, "readers")
    others = [node for node in brokers if node is not coordinator]
    for node in others:
        node.kill()
    cluster.wait_in_sync("events", [coordinator.id])
    expect("the commit", commit(2), codes.COORDINATOR_NOT_AVAILABLE)
    expect("the committed offsets", admin.committed(cluster, "readers"), {0: 1})
    cluster.start(*others)
    cluster.wait("a commit", lambda: commit(3) == 0)
    return compare_replicas(cluster)


@case("chaos")
def patient_followers(cluster):
    """A leader holds a fetch back until it has replica.fetch.min.bytes."""
    limits = {"replica.fetch.min.bytes": 100_000, "replica.fetch.wait.max.ms": 20_000}
    leader = three_brokers(cluster, PATIENT | limits)[0]
    admin.create(cluster, "events", [[1, 2, 3]])

    def is_held_back():
        return admin.offer(leader, "events", "small", timeout_ms=2000).error_code == codes.REQUEST_TIMED_OUT

    # Right after a change of the metadata, followers ask for short waits.
    cluster.wait("a small record to wait", is_held_back, 0.5)
    expect("a large record", admin.offer(leader, "events", "x" * 200_000).error_code, 0)
    return compare_replicas(cluster)


@case("chaos", SCRAM_BROKERS)
def uncontrolled_shutdown(cluster):
    """With controlled.shutdown.enable=false a broker stops without asking the controller."""
    cluster.settings |= PATIENT
    controller, asking, silent = cluster.add(9, "controller", [9]), *(cluster.add(it, "broker", [9]) for it in (1, 2))
    silent.settings["controlled.shutdown.enable"] = "false"
    cluster.start(controller, asking, silent)
    for node, reason in ((silent, "its listener refuses"), (asking, "it is shutting down")):
        node.stop()
        cluster.wait(f"{node} to be fenced", lambda: controller.says(f"fenced broker {node.id}: {reason}"))
    return "both brokers were fenced"


@case("chaos", ALL_PLAIN)
def long_absence(cluster):
    """While a broker is down, topics are replaced, trimmed and compacted; a new one starts from a snapshot."""
    settings = {"metadata.log.max.record.bytes.between.snapshots": 1000, "log.cleaner.backoff.ms": 200}
    absent = three_brokers(cluster, PATIENT | settings)[0]
    compacted = {
        "cleanup.policy": "compact", "segment.bytes": 1 << 20, "min.compaction.lag.ms": 0,
        "min.cleanable.dirty.ratio": 0.01,
    }
    admin.create(cluster, "compacted", [[1, 2, 3]], compacted)
    for topic in ("replaced", "deleted", "trimmed"):
        admin.create(cluster, topic, [[1, 2, 3]])
        admin.write(cluster, topic, "old", "older")
    keyed = [(str(number % 10), f"{number:01000}") for number in range(3000)]
    with faults.killed(cluster, absent):
        for topic in ("replaced", "deleted"):
            admin.delete(cluster, topic)
        admin.create(cluster, "replaced", [[1, 2, 3]])
        admin.write(cluster, "replaced", "new")
        admin.write(cluster, "trimmed", "gone", "gone", "kept")
        trim = [{"name": "trimmed", "partitions": [{"offset": 4}]}]
        wire.checked(cluster.leader("trimmed").call("DeleteRecords", 2, seconds=60, topics=trim, timeout_ms=50_000))
        cluster.run("produce", "compacted", "--key-separator", ":", stdin="".join(f"{k}:{v}\n" for k, v in keyed))
        cluster.wait("compaction", lambda: len(admin.read(cluster, "compacted")) < len(keyed))
    admin.elect_preferred(cluster)
    expect("the replaced topic", admin.read(cluster, "replaced"), ["new"])
    expect("the trimmed topic", admin.read(cluster, "trimmed"), ["kept"])
    expect("last values", dict(map(str.split, admin.read(cluster, "compacted", "--format", "key-value"))), dict(keyed))
    cluster.wait("the deleted replica to go", lambda: not absent.replica("deleted", 0))
    snapshots = cluster[9].replica(METADATA_TOPIC, 0)
    cluster.wait("a snapshot", lambda: any(int(it.name[:20]) for it in snapshots.glob("*.checkpoint")))
    cluster.start(cluster.add(4, "broker", [9]))
    expect("the new broker's metadata", cluster.partitions(cluster[4]), cluster.partitions(absent))
    return compare_replicas(cluster, ["compacted"])


@case("chaos")
def racks(cluster):
    """Replicas are placed in different racks, consumers read in their own, and errors name the leader."""
    selector = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
    first, second, _ = three_brokers(cluster, PATIENT | selector)
    cluster.add(4, "broker", [9]).settings["broker.rack"] = "rack-3"
    cluster.start(cluster[4])
    cluster.run("topics", "create", "placed", "--partitions", 12, "--replication-factor", 3)
    for index in range(12):
        if {3, 4} <= set(replicas := cluster.partition("placed", index).replica_nodes):
            raise Failed(f"two of the replicas {replicas} share a rack")
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.write(cluster, "events", "near")
    cluster.wait("a near replica", lambda: admin.fetch(first, "events", rack_id="rack-2").preferred_read_replica == 2)
    cluster.wait("a read from the follower", lambda: shown(second, "events", rack_id="rack-2") == ["near"])
    for node in (second, cluster[4]):
        response = node.call("Produce", 11, **admin.production("events", "misdirected"))
        expect(f"the error of {node}", wire.errors(response)[0][0], codes.NOT_LEADER_OR_FOLLOWER)
        expect(f"the hint of {node}", [(it.node_id, it.host) for it in response.node_endpoints], [(1, first.host)])
        named = response.responses[0].partition_responses[0].current_leader
        expect(f"the leader that {node} names", named.leader_id, 1)
    topics = [{"topic_id": cluster.metadata(topic="events").topics[0].topic_id, "partitions": [{}]}]
    fetched = cluster[4].call("Fetch", 17, topics=topics)
    expect("the leader that a fetch names", fetched.responses[0].partitions[0].current_leader.leader_id, 1)
    expect("its address", [it.host for it in fetched.node_endpoints], [first.host])
    return compare_replicas(cluster)
