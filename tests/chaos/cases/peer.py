"""Apache Kafka as the other half of a cluster, and its tools."""

import itertools
import re

import admin
import faults
import registry
import users
import wire
from cases import case
from cases.failover import GROUP_SETTINGS, SHARE_SETTINGS, consume_through, transact_through_kills
from cases.principals import share_credentials
from cases.schema_races import refuse_changes_under
from cases.share_moves import share_across
from cases.replication import elect_uncleanly, expect_waiting_for
from clients import Failed
from cluster import METADATA_TOPIC, PATIENT, expect, say, uuid_text
from judge import SHARED, SHARED_SETTINGS, Traffic, compare_replicas
from nodes import CLUSTER_ID, KafkaNode, kafka_tool
from protection import ALL_SCRAM, CERTIFICATE, MUTUAL_TLS, PLAIN, SCRAM, SCRAM_BROKERS, Protection, password_of
from swaps import FIRST_USER

# Node 4 is Kafka: it leads one partition and follows in two.
MIXED = ([4, 1, 2], [1, 4, 3], [2, 3, 4])
# Kafka's controller notices a killed broker only when its session ends.
SETTINGS = {
    "broker.session.timeout.ms": 4000, "replica.lag.time.max.ms": 10_000, "replica.fetch.backoff.ms": 200,
    "offsets.topic.num.partitions": 4, "transaction.state.log.num.partitions": 4,
}


def under_kafka(cluster, settings=None):
    cluster.settings |= SETTINGS | (settings or {})
    brokers = [cluster.add(number, "broker", [4]) for number in (1, 2, 3)]
    kafka = cluster.add(4, controllers=[4], kind=KafkaNode)
    kafka.settings["metadata.log.max.record.bytes.between.snapshots"] = 2000
    kafka.format("--standalone", *(FIRST_USER if cluster.protection else ()))
    return cluster.start(*brokers, kafka)


def transact_across(cluster, victims):
    """Both kinds of broker coordinate a transaction over partitions that both kinds lead."""
    cluster.settle()
    admin.create(cluster, "across", MIXED)
    admin.elect_preferred(cluster)
    ids = {}
    for name in map("id-{}".format, range(20)):
        ids[cluster.wait("a coordinator", lambda: admin.coordinator(cluster, name, 1))] = name
    expect("kinds of coordinators", len(set(map(type, ids))), 2)
    lines = "".join(f"{number}:{number}\n" for number in range(30))
    for name in ids.values():
        cluster.run("produce", "across", "--key-separator", ":", "--transactional-id", name, stdin=lines)
    count = 30 * len(ids)
    cluster.wait("the markers", lambda: len(admin.read(cluster, "across", "--isolation", "read_committed")) == count)
    # One client for each version of the protocol.
    transact_through_kills(cluster, ["franz_go", "confluent"], victims, MIXED)


@case("peer", SCRAM_BROKERS)
def kafka_controller(cluster):
    """Three Millstream brokers under Kafka's controller, with a Kafka broker as leader and as follower."""
    first, second, third, kafka = under_kafka(cluster, SHARE_SETTINGS)
    share_credentials(cluster, first, kafka)
    admin.create(cluster, "led-by-kafka", [[4, 1]])
    admin.create(cluster, "followed-by-kafka", [[1, 4]])
    for topic, follower in (("led-by-kafka", first), ("followed-by-kafka", kafka)):
        admin.write(cluster, topic, "first")
        cluster.settle()
        admin.elect_preferred(cluster)
        expect_waiting_for(cluster, follower, topic)
    shared = share_across(cluster, kafka, MIXED)
    traffic = Traffic(cluster, MIXED)
    transact_across(cluster, [first])
    for fault, node in ((faults.frozen, second), (faults.cut_off, third), (faults.stopped, first)):
        with fault(cluster, node):
            cluster.settle()
            traffic.flows()
    summary = traffic.verdict()
    elect_uncleanly(cluster)
    say("a new broker starts from Kafka's snapshot")
    cluster.start(cluster.add(5, "broker", [4]))
    return f"{summary}, {shared}, {compare_replicas(cluster)}"


def repair_from(cluster, node, kafka):
    say(f"{node} repairs a batch whose only other copy is Kafka's")
    admin.create(cluster, "rotten", [[node.id, kafka.id]])
    admin.write(cluster, "rotten", "x" * 20_000)
    with faults.stopped(cluster, node):
        intact = faults.rot(node, "rotten", 0, 0, 512)
        node.settings["scrub.interval.ms"] = 1000
    cluster.wait("the repair", lambda: faults.are_repaired(intact))


@case("peer", Protection(SCRAM, CERTIFICATE, PLAIN))
def kafka_broker(cluster):
    """A Kafka broker under Millstream's controllers, which fail over; it starts from their snapshot."""
    cluster.has_internal_listener = True
    snapshots = {"metadata.log.max.record.bytes.between.snapshots": 500}
    registry.found(cluster, SETTINGS | SHARED_SETTINGS | PATIENT | snapshots)
    cluster.wait("a registration", lambda: registry.register(cluster[1], "mixed", "first"))
    folder = cluster.controller().replica(METADATA_TOPIC, 0)
    cluster.wait("a snapshot", lambda: any(int(it.name[:20]) for it in folder.glob("*.checkpoint")))
    kafka = cluster.add(4, "broker", kind=KafkaNode)
    kafka.format(cluster_id=cluster.metadata().cluster_id)
    cluster.start(kafka)
    say("Kafka forwards a request")
    topics = [admin.new_topic("forwarded", MIXED)]
    wire.checked(kafka.call("CreateTopics", 7, seconds=60, topics=topics))
    share_credentials(cluster, cluster[1], kafka)
    refuse_changes_under(cluster, kafka)
    repair_from(cluster, cluster[1], kafka)
    traffic = Traffic(cluster, MIXED, load=SHARED)
    transact_across(cluster, [cluster.controller()])
    with faults.killed(cluster, kafka):
        traffic.flows()
    admin.elect_preferred(cluster)
    cluster.wait("Kafka to show the same partitions", lambda: cluster.partitions(kafka) == cluster.partitions())
    summary = traffic.finish()
    expect("Kafka's complaints about metadata", kafka.says("Encountered .* fault"), None)
    return summary


@case("long")
def groups_under_kafka(cluster):
    """Java, librdkafka and franz-go in one group, while brokers under Kafka are killed, frozen and cut off."""
    brokers = under_kafka(cluster, GROUP_SETTINGS)[:3]
    summary = consume_through(cluster, ["mixed"], zip((faults.killed, faults.frozen, faults.cut_off), brokers), MIXED)
    return f"{summary}, {compare_replicas(cluster)}"


def expect_output(patterns, *command):
    printed = kafka_tool(*command)
    if missing := [pattern for pattern in patterns if not re.search(pattern, printed)]:
        raise Failed(f"{command} does not print {missing}: {printed[-3000:]}")
    return printed


def describe_by_tools(cluster):
    leader = cluster.controller()
    other = cluster.others(leader)[0]
    broker = ("--bootstrap-server", other.bootstrap, *cluster.tool_options)
    controller = ("--bootstrap-controller", other.controller_address, *cluster.tool_options)
    addresses = [node.controller_address for node in cluster.live()]
    status = [CLUSTER_ID, rf"LeaderId:\s+{leader.id}", *addresses]
    expect_output(status, "MetadataQuorumCommand", *broker, "describe", "--status")
    rows = [
        rf"{node.id}\s+{node.identity('directory.id')}.*{'Leader' if node is leader else 'Follower'}"
        for node in cluster.live()
    ]
    expect_output(rows, "MetadataQuorumCommand", *controller, "describe", "--replication")
    levels = {"metadata.version": "4.3-IV0", "kraft.version": 1, "transaction.version": 2, "streams.version": 0}
    levels["share.version"] = 1
    for target in (broker, controller):
        rows = [rf"{name}\s.*FinalizedVersionLevel: {level}" for name, level in levels.items()]
        expect_output(rows, "FeatureCommand", *target, "describe")
    expect_output(["upgraded to 1"], "FeatureCommand", *broker, "upgrade", "--feature", "streams.version=1")
    expect_output([rf"{node.host}\s+9093" for node in cluster.live()], "ClusterTool", "list-endpoints", *controller)


def retire_by_tools(cluster, node):
    """Moves the replicas of a node away, and removes it as a voter and as a broker."""
    broker, plan = ("--bootstrap-server", cluster[1].bootstrap, *cluster.tool_options), cluster.folder / "plan.json"
    cluster.run("topics", "reassign", "events", "--replicas", "1,2", "--save-plan", plan)
    reassign = ("reassign.ReassignPartitionsCommand", *broker, "--reassignment-json-file", plan)
    expect_output(["Successfully started"], *reassign, "--execute", "--throttle", 1_000_000)
    admin.wait_assigned(cluster, "events", [[1, 2]])
    expect_output(["is completed", "Clearing broker-level throttles"], *reassign, "--verify")
    voter = ("--controller-id", node.id, "--controller-directory-id", node.identity("directory.id"))
    expect_output(["Removed"], "MetadataQuorumCommand", *broker, "remove-controller", *voter)
    expect("the voters", sorted(cluster.voters()), [1, 2])
    node.stop()
    rows = [rf"{node.host}.*\sfenced", rf"{cluster[1].host}.*unfenced"]
    expect_output(rows, "ClusterTool", "list-endpoints", *broker, "--include-fenced-brokers")
    expect_output(["no longer registered"], "ClusterTool", "unregister", *broker, "--id", node.id)


@case("peer", MUTUAL_TLS)
def kafka_tools(cluster):
    """Directories that `kafka-storage format` made, and Kafka's tools for quorum, features, brokers and moves."""
    cluster.settings |= PATIENT | {"metadata.log.max.record.bytes.between.snapshots": 1000}
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    voters = {node.id: uuid_text(bytes([node.id]) * 16) for node in nodes}
    initial = ",".join(f"{node.id}@{node.controller_address}:{voters[node.id]}" for node in nodes)
    for node in nodes:
        node.format("--initial-controllers", initial, "--feature", "streams.version=0")
    cluster.start(*nodes)
    expect("the voters", cluster.voters(), voters)
    admin.create(cluster, "events", [[3, 2]])
    admin.write(cluster, "events", "moved")
    describe_by_tools(cluster)
    retire_by_tools(cluster, cluster[3])
    expect("the records", admin.read(cluster, "events"), ["moved"])
    summary = compare_replicas(cluster)
    folder = cluster[1].replica(METADATA_TOPIC, 0)
    files = ",".join(map(str, itertools.chain(folder.glob("*.log"), folder.glob("*.checkpoint"))))
    wanted = ["SnapshotFooter", "KRaftVoters", '"REGISTER_BROKER_RECORD', 'TOPIC_RECORD.*"events"', "FEATURE_LEVEL"]
    dumped = expect_output(wanted, "DumpLogSegments", "--cluster-metadata-decoder", "--files", files)
    expect("complaints of kafka-dump-log", re.findall("isvalid: false|Error at.*|Found .* invalid.*", dumped), [])
    return summary


@case("peer", ALL_SCRAM)
def formatted_static_voters(cluster):
    """The most common Kafka setup: controller.quorum.voters, and `kafka-storage format` with the first users."""
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    voters = ",".join(f"{node.id}@{node.controller_address}" for node in nodes)
    for node in nodes:
        node.settings |= {"controller.quorum.bootstrap.servers": None, "controller.quorum.voters": voters}
        node.format(*FIRST_USER, "--add-scram", f"{SCRAM}=[name=first,password={password_of('first')}]")
    cluster.start(*nodes)
    expect("the cluster id", cluster.metadata().cluster_id, CLUSTER_ID)
    users.wait_admitted(cluster, cluster.authority.login("first", SCRAM))
    traffic = Traffic(cluster)
    with faults.killed(cluster, cluster.controller()):
        traffic.flows()
    return traffic.finish()
