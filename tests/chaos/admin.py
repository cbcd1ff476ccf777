"""Single requests of clients and administrators."""

import batches
import codes
import wire
from cluster import say

# Each of three nodes leads one partition.
SPREAD = ([1, 2, 3], [2, 3, 1], [3, 1, 2])
TOPIC, BROKER = 2, 4
PREFERRED, UNCLEAN = 0, 1
LATEST, EARLIEST = -1, -2


def new_topic(name, assignment, settings=None):
    return {
        "name": name, "num_partitions": -1, "replication_factor": -1,
        "assignments": [{"partition_index": index, "broker_ids": ids} for index, ids in enumerate(assignment)],
        "configs": [{"name": key, "value": str(value)} for key, value in (settings or {}).items()],
    }


def create(cluster, name, assignment=SPREAD, settings=None):
    settings = {"min.insync.replicas": min(2, len(assignment[0]))} | (settings or {})
    cluster.ask("CreateTopics", 7, [codes.TOPIC_ALREADY_EXISTS], topics=[new_topic(name, assignment, settings)])
    cluster.wait(f"topic {name}", lambda: all(cluster.partitions(node, name) for node in cluster.live("broker")))


def delete(cluster, name):
    cluster.ask("DeleteTopics", 5, [codes.UNKNOWN_TOPIC_OR_PARTITION], topic_names=[name], timeout_ms=30_000)
    cluster.wait(f"{name} to go", lambda: not any(cluster.partitions(node, name) for node in cluster.live("broker")))


def setting_changes(kind, name, settings):
    """A value of None deletes the setting."""
    configs = [
        {"name": key, "config_operation": int(value is None), "value": None if value is None else str(value)}
        for key, value in settings.items()
    ]
    return {"resources": [{"resource_type": kind, "resource_name": str(name), "configs": configs}]}


def configure(cluster, kind, name, settings):
    fields = setting_changes(kind, name, settings)
    node = cluster[name] if kind == BROKER else cluster.live("broker")[0]
    cluster.wait(f"{settings}", lambda: wire.checked(node.call("IncrementalAlterConfigs", 1, **fields)))


def reassignment(topic, assignment):
    """Replicas of None cancel."""
    partitions = [{"partition_index": index, "replicas": ids} for index, ids in enumerate(assignment)]
    return {"topics": [{"name": topic, "partitions": partitions}]}


def reassign(cluster, topic, assignment):
    say(f"reassign {topic} to {assignment}")
    tolerated = [codes.NO_REASSIGNMENT_IN_PROGRESS]
    cluster.ask("AlterPartitionReassignments", 0, tolerated, **reassignment(topic, assignment))


def moving(cluster):
    return [it for topic in cluster.ask("ListPartitionReassignments", 0).topics for it in topic.partitions]


def wait_assigned(cluster, topic, assignment):
    def assigned():
        return [it.replica_nodes for _, it in sorted(cluster.partitions(topic=topic).items())]

    cluster.wait(f"{topic} on {assignment}", lambda: assigned() == list(assignment) and not moving(cluster))


def has_preferred_leaders(cluster):
    views = [cluster.partitions(node) for node in cluster.live("broker")]
    return all(it.leader_id == it.replica_nodes[0] for view in views for it in view.values())


def elect_preferred(cluster):
    def elected():
        cluster.ask("ElectLeaders", 2, [codes.ELECTION_NOT_NEEDED], election_type=PREFERRED, topic_partitions=None)
        return has_preferred_leaders(cluster)

    cluster.wait("preferred leaders", elected)


def production(topic, value, acks=-1, timeout_ms=8000, index=0):
    data = [{"name": topic, "partition_data": [{"index": index, "records": batches.build(value.encode())}]}]
    return {"acks": acks, "timeout_ms": timeout_ms, "topic_data": data}


def offer(node, topic, value, login=None, **options):
    """Sends one record to one node, once."""
    response = node.call("Produce", 11, login=login, **production(topic, value, **options))
    return response.responses[0].partition_responses[0]


def write(cluster, topic, *values):
    cluster.run("produce", topic, "--partition", 0, stdin="".join(f"{value}\n" for value in values))


def read(cluster, topic, *options):
    return cluster.run("consume", topic, *options).splitlines()


def fetch(node, topic, offset=0, **fields):
    topics = [{"topic": topic, "partitions": [{"fetch_offset": offset, "partition_max_bytes": 1 << 20}]}]
    return node.call("Fetch", 12, topics=topics, **fields).responses[0].partitions[0]


def offset(cluster, topic, index=0, which=LATEST):
    def listed():
        topics = [{"name": topic, "partitions": [{"partition_index": index, "timestamp": which}]}]
        return wire.checked(cluster.leader(topic, index).call("ListOffsets", 7, replica_id=-1, topics=topics))

    return cluster.wait(f"an offset of {topic}-{index}", listed).topics[0].partitions[0].offset


def sizes(node):
    """The bytes of each replica on a node."""
    directories = node.call("DescribeLogDirs", 2, topics=None).results
    topics = [topic for directory in directories for topic in directory.topics]
    return {(topic.name, it.partition_index): it.partition_size for topic in topics for it in topic.partitions}


def coordinator(cluster, key, key_type=0):
    found = cluster.live("broker")[0].call("FindCoordinator", 3, key=key, key_type=key_type)
    return cluster[wire.checked(found).node_id]


def commit(cluster, group, topic, offset, metadata=""):
    """Commits an offset of the first partition, once. Returns the error code."""
    topics = [{"name": topic, "partitions": [{"committed_offset": offset, "committed_metadata": metadata}]}]
    response = coordinator(cluster, group).call("OffsetCommit", 8, group_id=group, topics=topics)
    return response.topics[0].partitions[0].error_code


def committed(cluster, group):
    """A group's offsets by partition."""
    response = wire.checked(coordinator(cluster, group).call("OffsetFetch", 7, group_id=group, topics=None))
    return {it.partition_index: it.committed_offset for topic in response.topics for it in topic.partitions}
