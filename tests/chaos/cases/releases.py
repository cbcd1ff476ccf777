"""Other releases of Apache Kafka as controller, and as broker, beside Millstream nodes."""

import admin
import faults
from cases import case
from cases.peer import SETTINGS
from cluster import PATIENT, expect, say
from nodes import KafkaNode, Node, kafka_tool

# Node 4 is Kafka.
BOTH = [[4, 1], [1, 4]]
ALTER_PARTITION_REASSIGNMENTS = 45


class SwappedController(Node):
    """A Millstream controller on the directory of a Kafka controller, which has founded the cluster."""

    runs_kafka = False

    def command(self):
        return KafkaNode.command(self) if self.runs_kafka else super().command()

    def found_as_kafka(self, cluster):
        self.runs_kafka = True
        self.start()
        cluster.wait("Kafka's first records", lambda: cluster.quorum().high_watermark > 5)
        self.kill()
        self.runs_kafka = False


def features(node):
    response = node.call("ApiVersions", 3, client_software_name="chaos", client_software_version="1")
    return response, {it.name: it.max_version_level for it in response.finalized_features}


def reassignment_version(node):
    return next(it.max_version for it in features(node)[0].api_keys if it.api_key == ALTER_PARTITION_REASSIGNMENTS)


def transact(cluster, names):
    lines = "".join(f"{number}:{number}\n" for number in range(10))
    before = len(admin.read(cluster, "both", "--isolation", "read_committed"))
    for name in names:
        cluster.run("produce", "both", "--key-separator", ":", "--transactional-id", name, stdin=lines)
    count = before + 10 * len(names)
    cluster.wait("the markers", lambda: len(admin.read(cluster, "both", "--isolation", "read_committed")) == count)


def work_together(cluster, ours, kafka):
    """Replicates both ways, and moves the coordinators of transactions and groups between the kinds."""
    levels = features(kafka)[1]
    expect("the levels on both kinds", features(ours)[1], levels)
    admin.create(cluster, "both", BOTH, {"min.insync.replicas": 1})
    names = [f"id-{number}" for number in range(4)]
    kinds = {type(cluster.wait("a coordinator", lambda it=it: admin.coordinator(cluster, it, 1))) for it in names}
    expect("kinds of coordinators", len(kinds), 2)

    def advance(offset):
        transact(cluster, names)
        for name in names:
            cluster.wait("a commit", lambda it=name: admin.commit(cluster, it, "both", offset) == 0)

    def committed():
        return [cluster.wait("the offsets", lambda it=name: admin.committed(cluster, it)) for name in names]

    advance(1)
    for offset, node in enumerate((ours, kafka), 1):
        with faults.stopped(cluster, node):
            cluster.settle_brokers()
            expect(f"the offsets without {node}", committed(), [{0: offset}] * len(names))
            advance(offset + 1)
    say("Millstream's command and Kafka's newest tool forward requests")
    admin.create(cluster, "moved", [[4]], {"min.insync.replicas": 1})
    cluster.run("topics", "reassign", "moved", "--to", "1", "--execute")
    admin.wait_assigned(cluster, "moved", [[1]])
    kafka_tool("TopicCommand", "--bootstrap-server", ours.bootstrap, "--delete", "--topic", "moved")
    expect("the levels in the end", features(ours)[1], levels)
    return f"metadata.version {levels['metadata.version']}"


def lay_out(cluster, release, controller, *format_options):
    cluster.settings |= SETTINGS | PATIENT | {
        "default.replication.factor": 2, "offsets.topic.replication.factor": 2,
        "transaction.state.log.replication.factor": 2, "transaction.state.log.min.isr": 1,
        "metadata.log.max.record.bytes.between.snapshots": 2000,
    }
    added = [
        cluster.add(3, "controller", [3], controller), cluster.add(1, "broker", [3]),
        cluster.add(4, "broker", [3], KafkaNode),
    ]
    # Before 3.9, Kafka refuses this setting on a node that is only a controller.
    added[0].settings["advertised.listeners"] = None
    for node in added:
        server = node.settings.pop("controller.quorum.bootstrap.servers")
        node.settings["controller.quorum.voters"] = f"3@{server}"
        if node.roles == "controller" or isinstance(node, KafkaNode):
            node.release = release
            node.format(*format_options)
    if controller is SwappedController:
        added[0].found_as_kafka(cluster)
    return cluster.start(*added)


def under_kafka(cluster, release):
    _, ours, kafka = lay_out(cluster, release, KafkaNode)
    expect("the offered version of reassignments", reassignment_version(ours), reassignment_version(kafka))
    epoch = features(kafka)[0].finalized_features_epoch
    cluster.wait("Kafka's epoch of features", lambda: features(ours)[0].finalized_features_epoch >= epoch)
    return work_together(cluster, ours, kafka)


def above_kafka(cluster, release, *format_options):
    _, ours, kafka = lay_out(cluster, release, SwappedController, *format_options)
    return work_together(cluster, ours, kafka)


@case("long")
def under_kafka_3_7(cluster):
    """A broker of each kind under the controller of Kafka 3.7."""
    return under_kafka(cluster, "3.7.2")


@case("long")
def above_kafka_3_7(cluster):
    """A Kafka 3.7 broker beside a Millstream broker, under Millstream's controller."""
    return above_kafka(cluster, "3.7.2")


@case("long")
def under_kafka_3_9(cluster):
    """A broker of each kind under the controller of Kafka 3.9."""
    return under_kafka(cluster, "3.9.1")


@case("long")
def above_kafka_3_9(cluster):
    """A Kafka 3.9 broker beside a Millstream broker, under Millstream's controller."""
    return above_kafka(cluster, "3.9.1")


@case("long")
def under_kafka_4_1(cluster):
    """A broker of each kind under the controller of Kafka 4.1."""
    return under_kafka(cluster, "4.1.1")


@case("long")
def above_kafka_4_1(cluster):
    """A Kafka 4.1 broker beside a Millstream broker, under Millstream's controller."""
    return above_kafka(cluster, "4.1.1")


@case("long")
def under_kafka_4_4(cluster):
    """A broker of each kind under the controller of Kafka 4.4."""
    return under_kafka(cluster, "4.4.0")


@case("long")
def above_kafka_4_4(cluster):
    """A Kafka 4.4 broker beside a Millstream broker, under Millstream's controller."""
    return above_kafka(cluster, "4.4.0")


@case("long")
def above_kafka_at_lowest_level(cluster):
    """Kafka 3.7 replays the records of the lowest metadata.version, at which controllers do not register."""
    summary = above_kafka(cluster, "3.7.2", "--release-version", "3.3-IV3")
    cluster.wait("the controller's start", lambda: cluster[3].says("started in"))
    return summary
