"""Tiered storage on real S3 servers, and beside Kafka with its own plugin."""

import json
import re
import shutil

import admin
import batches
import clients
import codes
import faults
import users
import wire
from broker import BINARY
from cases import case
from cases.failover import for_clients, records
from cases.growth import factors
from cluster import PATIENT, expect, say
from data import Data
from judge import Traffic
from nodes import KafkaNode
from protection import MUTUAL_TLS
from sandbox import shell
from stores import SECRET, Minio, Seaweed, installed

EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD, MAX_TIMESTAMP = -4, -5, -6, -3
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": 0, "segment.bytes": 1 << 20}
BACKUP = re.compile("/(cluster/|offsets/|heartbeat$|owner$)")
EAGER = {
    "remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 200,
    "checkpoint.interval.ms": 500, "remote.log.upload.interval.max.ms": 1000,
}


def listed(node, topic, which, index=0):
    topics = [{"name": topic, "partitions": [{"partition_index": index, "timestamp": which}]}]
    return node.call("ListOffsets", 11, replica_id=-1, topics=topics, timeout_ms=30_000).topics[0].partitions[0]


def wait_uploaded(cluster, topic, index=0):
    """Waits until the present records of a partition have left the leader's disk."""
    def has_left():
        return listed(cluster.leader(topic, index), topic, EARLIEST_LOCAL, index).offset >= end

    end = admin.offset(cluster, topic, index)
    cluster.wait(f"{topic} to be uploaded", has_left)
    return end


def read_by_clients(cluster, topic, count):
    """Java and librdkafka read the same records from the beginning."""
    bootstrap, outputs = for_clients(cluster, cluster.live("broker")[0]), []
    for name in ("java", "confluent"):
        clients.consume(name, bootstrap, topic, count, cluster.folder / name)
        outputs.append(sorted((cluster.folder / name).read_bytes().splitlines()))
    expect("the records that the clients read", (len(outputs[0]), outputs[0] == outputs[1]), (count, True))


def fetch_at_once(cluster, topic):
    """One fetch serves the uploaded records of all partitions, but only one batch if its limit is low."""
    def counts(bytes_max):
        partitions = [{"partition": index, "partition_max_bytes": 1 << 20} for index in range(3)]
        fields = {"topics": [{"topic": topic, "partitions": partitions}], "max_bytes": bytes_max, "max_wait_ms": 500}
        found = cluster.leader(topic).call("Fetch", 12, **fields).responses[0].partitions
        return [len([*batches.split(it.records or b"")]) for it in found]

    for index in range(3):
        wait_uploaded(cluster, topic, index)
    cluster.wait("records of all partitions in one fetch", lambda: all(counts(10 << 20)))
    expect("the batches of a small fetch", cluster.wait("a batch", lambda: sum(counts(1))), 1)


def empty_and_refill(cluster, node, topic):
    """An emptied broker copies none of the uploaded records, and serves them when it leads."""
    end = wait_uploaded(cluster, topic)
    node.kill()
    cluster.wait("another leader", lambda: cluster.leader(topic) is not node)
    shutil.rmtree(node.data)
    cluster.start(node)
    cluster.wait("the skip", lambda: node.says(f"{topic}-0: the log begins at {end}, after the records in tiered"))
    expect("the copied batches", batches.stored(node.replica(topic, 0) or node.data), [])
    admin.elect_preferred(cluster)


def serve_from(cluster, store):
    cluster.settings |= store.settings() | EAGER | {"remote.log.manager.copy.max.bytes.per.second": 50_000_000}
    nodes, url = [*(cluster.add(number) for number in (1, 2, 3)), cluster.add(4, "broker")], "remote.log.storage.url"
    cluster[4].settings[url] += "-mistyped"
    cluster.start(*nodes)
    admin.create(cluster, "first", [[4]], TIERED)
    traffic = Traffic(cluster)
    for topic in traffic.topics:
        admin.configure(cluster, admin.TOPIC, topic, TIERED)
    traffic.flows()
    expect("owners while the prefixes differ", [key for key in store.keys() if key.endswith("/owner")], [])
    cluster[4].stop()
    cluster[4].settings[url] = cluster.settings[url]
    cluster.start(cluster[4])
    admin.delete(cluster, "first")
    # Its segment is uploaded in parts.
    admin.create(cluster, "large", [[1, 2]], TIERED | {"segment.bytes": 1 << 30, "remote.storage.enable": "false"})
    cluster.run("produce", "large", stdin=f"{'x' * 99_999}\n" * 200)
    admin.configure(cluster, admin.TOPIC, "large", {"remote.storage.enable": "true"})
    admin.create(cluster, "stored", [[4, 1, 2], [4, 2, 3], [4, 3, 1]], TIERED)
    data = Data(cluster.folder / "records", records(0))
    clients.produce("java", for_clients(cluster, cluster[1]), "stored", "lz4", data.path)

    pair = cluster[1], cluster[2]
    for node in pair:
        wait_uploaded(cluster, traffic.topics[0])
        with faults.killed(cluster, node):
            traffic.flows()
    say("kill the store")
    store.kill()
    with faults.killed(cluster, cluster.leader(traffic.topics[0])):
        traffic.flows()
    cluster.wait("the cause", lambda: any(node.says("tiered storage.*refused") for node in cluster.live()))
    store.start()
    for topic in (*traffic.topics, "large"):
        wait_uploaded(cluster, topic)
    cluster.wait("the follower to delete its segments", lambda: not any(admin.sizes(it)["large", 0] for it in pair))
    empty_and_refill(cluster, cluster[4], "stored")
    fetch_at_once(cluster, "stored")
    read_by_clients(cluster, "stored", data.count)
    expect("the large records", admin.read(cluster, "large") == ["x" * 99_999] * 200, True)
    verified = traffic.verdict()

    uploaded = len(store.keys())
    for topic in (*traffic.topics, "large", "stored"):
        admin.delete(cluster, topic)
    # On a slow store, node 4 may be stopped during its probe. It never returns to that prefix.
    kept = re.compile(f"{BACKUP.pattern}|-mistyped/[^/]+/probe-4$")
    cluster.wait("an empty bucket", lambda: all(map(kept.search, store.keys())), 0.5)
    expect("secrets in logs", [node for node in cluster.live() if node.says(SECRET)], [])
    return f"{verified}, {uploaded} objects removed"


def check_refusals(cluster):
    """The log names a wrong key and a missing bucket, and a broker without tiered storage is refused."""
    node = cluster[4]
    admin.create(cluster, "refused", [[4]], TIERED)
    for setting, value, cause in (
        ("remote.log.storage.secret.access.key", "wrong", "SignatureDoesNotMatch"),
        ("remote.log.storage.url", "s3://missing", "NoSuchBucket"),
    ):
        node.stop()
        right, node.settings[setting] = node.settings[setting], value
        cluster.start(node)
        admin.write(cluster, "refused", cause)
        cluster.wait(cause, lambda it=cause: node.says(f"tiered storage.*{it}"))
        node.settings[setting] = right
    expect("the local records", len(admin.read(cluster, "refused")), 2)
    node.stop()
    node.settings["remote.log.storage.system.enable"], node.may_end = "false", True
    node.start()
    words = "topic refused is tiered, but broker 4 has no tiered storage"
    cluster.wait("the refusal", lambda: any(it.says(words) for it in cluster.live("controller")))
    node.kill()


@case("chaos")
def tiered_storage(cluster):
    """MinIO over TLS, under load: killed leaders, a killed store, an emptied node, real clients."""
    summary = serve_from(cluster, Minio(cluster, has_tls=True))
    check_refusals(cluster)
    return summary


def restore(cluster, *options):
    places = ("--config", cluster[1].properties(), "--data", cluster.folder / "restored")
    return json.loads(shell(BINARY, "restore", "--json", *places, *options))


def wait_restorable(cluster, count, repeated):
    """Waits until a restore would bring back `count` groups, which repeat these numbers of records."""
    def is_planned():
        plan = restore(cluster)
        found = plan["moment"] and {it["group"]: it["records"] for it in plan["moment"]["repeated"]}
        return (plan["groups"], found) == (count, repeated)

    cluster.wait(f"a backup of {count} groups that repeat {repeated}", is_planned, 0.3)


def check_backups_of_each(cluster, store, source):
    """Each live node backs up the groups that it coordinates, marks its partitions, and notes deletions."""
    def group_of(node):
        names = (f"job-{number}" for number in range(100))
        return next((it for it in names if admin.coordinator(cluster, it) is node), None)

    def commit(offset):
        for group in groups:
            cluster.wait("a commit", lambda it=group: admin.commit(cluster, it, source, offset) == 0)

    def manifests():
        return {key for key in store.keys() if key.endswith("/manifest")}

    nodes, known = cluster.live("broker"), manifests()
    groups = [cluster.wait(f"a group on {node}", lambda it=node: group_of(it)) for node in nodes]
    cluster.run("configs", "set", "--all-brokers", "remote.log.upload.interval.max.ms=1h")
    commit(1)
    wait_restorable(cluster, 1 + len(groups), {})
    for offset, node in enumerate(nodes, 2):
        admin.create(cluster, "results", [[node.id]], TIERED)
        admin.write(cluster, "results", "never uploaded")
        commit(offset)
        cluster.wait("the manifest", lambda: manifests() - known, 0.3)
        cluster.wait("the cause", lambda: restore(cluster)["moment"]["held_back_by"] == "results-0", 0.3)
        wait_restorable(cluster, 1 + len(groups), dict.fromkeys(groups, 1))
        admin.delete(cluster, "results")
        cluster.wait("the removal of its objects", lambda: not manifests() - known, 0.3)
        wait_restorable(cluster, 1 + len(groups), {})


def lose_and_restore(cluster):
    """Replaces the directories of all nodes by one that is restored for the first."""
    first = cluster[1]
    wait_restorable(cluster, 1, {})
    for node in cluster.live():
        node.kill()
        shutil.rmtree(node.data)
    result = restore(cluster, "--execute")
    (cluster.folder / "restored").rename(first.data)
    return result


@case("chaos", MUTUAL_TLS)
def restored_cluster(cluster):
    """A cluster that has lost all disks comes back from MinIO, grows again, and survives without its first node."""
    store = Minio(cluster)
    first, *others = cluster.found(store.settings() | EAGER)
    cluster.run("configs", "set", "--all-brokers", "min.insync.replicas=2")
    traffic = Traffic(cluster)
    for topic in traffic.topics:
        admin.configure(cluster, admin.TOPIC, topic, TIERED)
    with faults.killed(cluster, cluster.leader(traffic.topics[1])):
        traffic.flows()
    traffic.verdict()

    def state():
        options = ("--isolation", "read_committed", "--format", "json")
        read = [sorted(admin.read(cluster, topic, *options)) for topic in traffic.topics]
        acls = users.acls_of(cluster.live("broker")[0], "app")
        return read, len(acls), admin.committed(cluster, "reader")[0], cluster.metadata().cluster_id

    cluster.wait("a commit", lambda: admin.commit(cluster, "reader", traffic.topics[0], 7) == 0)
    for topic in traffic.topics:
        for index in traffic.indexes:
            wait_uploaded(cluster, topic, index)
    before = cluster.wait("the state", state)
    result = lose_and_restore(cluster)

    first.settings["controller.quorum.bootstrap.servers"] = first.controller_address
    first.options = ["--cluster"]
    cluster.start(first)
    first.options = []
    expect("the state of the restored node", cluster.wait("the state", state) == before, True)
    positions = dict.fromkeys(traffic.indexes, 0) | {0: 7}
    expect("the positions of a group with one commit", admin.committed(cluster, "reader"), positions)
    expect("the brokers that the plan asks for", result["brokers_needed"], 3)
    alone = admin.offer(first, traffic.topics[0], "one copy").error_code
    expect("acks=all below the former minimum", alone, codes.NOT_ENOUGH_REPLICAS)
    for node in others:
        node.settings["controller.quorum.bootstrap.servers"] = None
        node.options = ["--join", first.controller_address]
        cluster.start(node)
    topics = {topic for topic, _ in cluster.partitions()}
    cluster.wait("three replicas of all topics", lambda: factors(cluster, *topics) == {3} and not admin.moving(cluster))
    cluster.run("topics", "reassign", "--all", "--execute")
    cluster.wait("the spreading of the leaders", lambda: not admin.moving(cluster))
    cluster.settle()
    with faults.killed(cluster, first):
        expect("the state without the restored node", cluster.wait("the state", state) == before, True)
        admin.write(cluster, traffic.topics[0], "later")
        wait_uploaded(cluster, traffic.topics[0])
        check_backups_of_each(cluster, store, traffic.topics[0])
    return f"{sum(map(len, before[0]))} records and {result['acls']} ACLs restored"


@case("long")
def tiered_storage_on_seaweed(cluster):
    """The same on SeaweedFS."""
    return serve_from(cluster, Seaweed(cluster))


def tier_answers(cluster, node, written):
    """A node's answers about a topic whose closed segments are all uploaded."""
    def altered(topic, settings):
        changes = admin.setting_changes(admin.TOPIC, topic, settings)
        return node.call("IncrementalAlterConfigs", 1, **changes).responses[0].error_code

    def offsets(topic):
        times = [int.from_bytes(batch[27:35], "big") + 1 for batch in written[::4]]
        which = [admin.LATEST, admin.EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD, 0, *times]
        return {it: vars(listed(node, topic, it)) for it in which}

    def fetched(offset):
        found = admin.fetch(node, "t", offset, max_wait_ms=2000, min_bytes=1, max_bytes=1)
        return found.error_code, found.log_start_offset, [it.base for it in batches.split(found.records or b"")][:1]

    topics = [admin.new_topic("t", [[node.id]], TIERED | {"local.retention.bytes": 500_000})]
    topics.append(admin.new_topic("plain", [[node.id]]))
    cluster.wait("the topics", lambda: wire.checked(node.call("CreateTopics", 7, topics=topics)))
    for name, batch in (("plain", written[0]), *(("t", it) for it in written)):
        data = [{"name": name, "partition_data": [{"records": batch}]}]
        cluster.wait("a write", lambda it=data: wire.checked(node.call("Produce", 11, acks=-1, topic_data=it)))
    cluster.wait("uploads", lambda: listed(node, "t", EARLIEST_LOCAL).offset == 90)
    cluster.wait("a read", lambda: all(fetched(it)[2] for it in (0, 35, 89)))
    answers = {"uploaded": offsets("t"), "plain": offsets("plain"), "fetched": [*map(fetched, (0, 35, 89, 90, 121))]}
    deletion = [{"name": "t", "partitions": [{"offset": 45}]}]
    deleted = node.call("DeleteRecords", 2, topics=deletion, timeout_ms=30_000)
    answers["deletion"] = vars(deleted.topics[0].partitions[0])
    answers |= {"deleted": offsets("t"), "fetched later": [fetched(it) for it in (44, 45)]}
    for settings in (
        {"cleanup.policy": "compact"}, {"cleanup.policy": "compact,delete"}, {"remote.storage.enable": "false"},
        {"remote.storage.enable": None}, {"retention.bytes": 5}, {"retention.ms": 10**9, "local.retention.ms": -1},
        {"remote.log.copy.disable": "true"}, {"remote.log.copy.disable": "true", "local.retention.bytes": -2},
        {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"},
    ):
        answers[str(settings)] = altered("t", settings)
    cluster.wait("the local start", lambda: listed(node, "t", admin.EARLIEST).offset == 90)
    return answers | {"disabled": offsets("t")}


@case("long")
def same_tiers(cluster):
    """The same requests get the same answers from Kafka 4.3.1 with its plugin for tests."""
    cluster.settings |= PATIENT | {
        "remote.log.storage.system.enable": "true", "remote.log.manager.task.interval.ms": 200,
        "log.retention.check.interval.ms": 200, "default.replication.factor": 1,
    }
    ours, kafka = cluster.add(1, controllers=[1]), cluster.add(2, controllers=[2], kind=KafkaNode)
    (cluster.folder / "bucket").mkdir()
    ours.settings["remote.log.storage.url"] = f"file://{cluster.folder}/bucket"
    at = kafka.java.index("-cp") + 1
    plugin = installed("kafka", "kafka-storage-4.3.1-test.jar")
    kafka.java = [*kafka.java[:at], f"{kafka.java[at]}:{plugin}", *kafka.java[at + 1:]]
    kafka.settings |= {
        "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        "rsm.config.dir": cluster.folder / "remote", "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": 1, "log.initial.task.delay.ms": 100,
        "rlmm.config.remote.log.metadata.topic.min.isr": 1, "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
    }
    kafka.format("--standalone")
    for node in (ours, kafka):
        node.start()
    # Three batches fill a segment. The largest timestamp is in an uploaded one.
    written = [batches.build(b"x" * 30_000, age_ms=0 if at == 7 else 60_000 - 1000 * at, count=10) for at in range(12)]
    found, wanted = (tier_answers(cluster, node, written) for node in (ours, kafka))
    # Kafka looks for the largest timestamp only in its local segments.
    for name in ("uploaded", "deleted"):
        offsets = [answers[name].pop(MAX_TIMESTAMP)["offset"] for answers in (found, wanted)]
        expect("the largest timestamp here and at Kafka", offsets, [70, 110])
    ours, theirs = (
        {(name, key): value for name, group in answers.items() for key, value in (
            group.items() if isinstance(group, dict) else [(None, group)]
        )}
        for answers in (found, wanted)
    )
    expect("the differences", {key: (ours[key], it) for key, it in theirs.items() if ours[key] != it}, {})
    return f"{len(wanted)} groups of answers equal"
