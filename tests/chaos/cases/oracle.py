"""The same requests to Kafka's controller and to Millstream's. The test plays the brokers, so nothing races."""

import os
import random
import socket

import admin
import batches
import wire
from cases import case
from clients import Failed
from cluster import METADATA_TOPIC, PATIENT, expect, say
from nodes import CLUSTER_ID, CONTROLLER_PORT, KafkaNode
from protection import MUTUAL_TLS
from sandbox import host

BROKERS = (11, 12, 13, 14)
TOPICS = ("a", "b", "c")
FEATURES = {
    "metadata.version": 30, "kraft.version": 1, "transaction.version": 2, "group.version": 1, "share.version": 1,
    "streams.version": 1, "eligible.leader.replicas.version": 1,
}
ORDERED = ("replicas", "directories")
UNORDERED = ("isr", "adding_replicas", "removing_replicas", "eligible_leader_replicas", "last_known_elr")
NUMBERS = ("leader", "leader_epoch", "partition_epoch", "leader_recovery_state")
NO_LEADER_CHANGE = -2
NOT_CONTROLLER = 41
# Kafka bounds min.insync.replicas by the replicas of partition 0, brokers and Millstream by each partition's own.
# So topics that are reassigned keep two replicas or more, and need at most two in sync.
NEVER_REASSIGNED = "c"


class Image(dict):
    """What a metadata log says, without the ids and offsets that two controllers choose differently."""

    def __init__(self):
        super().__init__()
        self.names = {}

    def replay(self, kind, it):
        match kind.removesuffix("Record"):
            case "RegisterBroker":
                self["broker", it.broker_id] = {"fenced": it.fenced, "stopping": it.in_controlled_shutdown}
            case "BrokerRegistrationChange":
                changes = {"fenced": it.fenced, "stopping": getattr(it, "in_controlled_shutdown", 0)}
                self["broker", it.broker_id] |= {name: change == 1 for name, change in changes.items() if change}
            case "UnregisterBroker":
                del self["broker", it.broker_id]
            case "Topic":
                self.names[it.topic_id] = it.name
            case "RemoveTopic":
                name = self.names.pop(it.topic_id)
                for key in [key for key in self if key[1] == name]:
                    del self[key]
            case "Partition":
                state = {name: [] for name in UNORDERED} | {name: getattr(it, name) for name in NUMBERS}
                self["partition", self.names[it.topic_id], it.partition_id] = state | self.lists(it)
            case "PartitionChange":
                self.change(self["partition", self.names[it.topic_id], it.partition_id], it)
            case "ClearElr":
                for key, state in self.items():
                    if key[0] == "partition" and it.topic_name in ("", key[1]):
                        if state["eligible_leader_replicas"] or state["last_known_elr"]:
                            state["partition_epoch"] += 1
                        state |= {"eligible_leader_replicas": [], "last_known_elr": []}
            case "Config" if it.resource_type == 0:
                pass  # Only Millstream stores facts under the unknown type.
            case "Config":
                self["setting", it.resource_name, it.resource_type, it.name] = it.value
            case "ClientQuota":
                self["quota", str(it.entity), it.key] = None if it.remove else it.value
            case "FeatureLevel":
                self["feature", it.name] = it.feature_level or None
            case "ProducerIds":
                self["producer ids", None] = it.next_producer_id

    @staticmethod
    def lists(record):
        present = {name: ids for name in ORDERED + UNORDERED if (ids := getattr(record, name, None)) is not None}
        return {name: sorted(ids) if name in UNORDERED else ids for name, ids in present.items()}

    def change(self, state, record):
        state |= self.lists(record)
        state["partition_epoch"] += 1
        if record.leader != NO_LEADER_CHANGE:
            state |= {"leader": record.leader, "leader_epoch": state["leader_epoch"] + 1}
        if record.leader_recovery_state >= 0:
            state["leader_recovery_state"] = record.leader_recovery_state


class Controller:
    """One connection for all brokers, which therefore never look dead."""

    def __init__(self, node):
        self.node, self.image, self.end, self.epochs = node, Image(), 0, {}
        self.stream = socket.create_connection((node.host, CONTROLLER_PORT), 60)

    def call(self, api, version, fields):
        return wire.send(self.stream, api, version, **fields)()

    def catch_up(self):
        new = [batch for batch in batches.stored(self.node.replica(METADATA_TOPIC, 0)) if batch.base >= self.end]
        for value in batches.values(new):
            self.image.replay(*wire.metadata_record(value))
        self.end = new[-1].end if new else self.end

    def register(self, broker):
        response = self.call("BrokerRegistration", 4, {
            "broker_id": broker, "cluster_id": CLUSTER_ID, "incarnation_id": bytes([broker]) * 16,
            "listeners": [{"name": "PLAINTEXT", "host": host(254), "port": 9000 + broker}],
            "features": [{"name": name, "max_supported_version": level} for name, level in FEATURES.items()],
            "log_dirs": [bytes([ord("A") + broker]) * 16],
        })
        self.epochs[broker] = response.broker_epoch
        return response

    def as_broker(self, api, version, broker, fields):
        return self.call(api, version, {"broker_id": broker, "broker_epoch": self.epochs.get(broker, -1)} | fields)

    def heartbeat(self, broker, wishes):
        return self.as_broker("BrokerHeartbeat", 1, broker, {"current_metadata_offset": 1 << 40} | wishes)

    def delete_all(self):
        """Partitions get a leader first: see `is_deletable`."""
        for broker in BROKERS:
            self.heartbeat(broker, {})
        self.call("ElectLeaders", 2, {"election_type": 1, "topic_partitions": None})
        return self.call("DeleteTopics", 5, {"topic_names": list(TOPICS), "timeout_ms": 60_000})

    def change_in_sync(self, topic, index, ids, staleness):
        state = self.image["partition", topic, index]
        partition = {
            "partition_index": index, "leader_epoch": state["leader_epoch"],
            "partition_epoch": state["partition_epoch"] - staleness,
            "new_isr_with_epochs": [{"broker_id": it, "broker_epoch": self.epochs[it]} for it in ids],
        }
        topic_id = next(key for key, name in self.image.names.items() if name == topic)
        topics = [{"topic_id": topic_id, "partitions": [partition]}]
        return self.as_broker("AlterPartition", 3, state["leader"], {"topics": topics})


def drops_too_many(in_sync, dropped):
    """Kafka would make replicas eligible to lead that it drops. Millstream waits, or drops them for good."""
    left = set(in_sync) - set(dropped)
    return bool(dropped) and len(left) < 2


def could_end(state):
    """An election has made a reassignment complete. The controllers notice that at different later events."""
    adding, removing = set(state["adding_replicas"]), set(state["removing_replicas"])
    return adding and adding <= set(state["isr"]) and len(adding) >= len(removing)


def target(state, replicas):
    """What to ask of a partition instead of `replicas`, so that both controllers have to agree."""
    if not (state["adding_replicas"] or state["removing_replicas"]):
        return replicas
    # Kafka keeps stale lists when a reassignment gets another target: cancel it, or ask for an unknown broker.
    is_refused = set(state["isr"]) <= set(state["adding_replicas"])
    return None if is_refused or not drops_too_many(state["isr"], state["adding_replicas"]) else [99]


def administration(choices, image):
    """A request of an administrator, valid or not."""
    topic = choices.choice(TOPICS)
    is_fixed = topic == NEVER_REASSIGNED
    factor = choices.choice((1 if is_fixed else 2, 2, 3, 3))
    assignment = [choices.sample(BROKERS, factor) for _ in range(2)]
    states = [state for key, state in image.items() if key[:2] == ("partition", topic)]
    wanted = [None, None] if is_fixed or choices.random() < 0.2 else assignment
    targets = [target(state, replicas) for state, replicas in zip(states, wanted)] or wanted
    # Kafka forgets all eligible replicas when min.insync.replicas changes; Millstream keeps the valid ones.
    waiting = {
        key[1] for key, state in image.items()
        if key[0] == "partition" and (state["eligible_leader_replicas"] or state["last_known_elr"])
    }
    name, value = "min.insync.replicas", choices.choice((1, 2, 3 if is_fixed else 2, None))
    if topic in waiting or choices.random() < 0.3:
        # Of a wrong value for an unknown topic, Kafka reports the value and Millstream the topic.
        name, value = "retention.ms", choices.choice((1000, "x" if states else 1, None))
    default = {"log.retention.ms" if waiting else "min.insync.replicas": choices.choice((1, 2))}
    quota = {"key": "producer_byte_rate", "value": 1000.0 * factor, "remove": factor == 1}
    entity = [{"entity_type": "client-id", "entity_name": choices.choice(("slow", None))}]
    election = {"election_type": choices.randrange(2), "topic_partitions": [{"topic": topic, "partitions": [0, 1]}]}
    # Kafka gives new partitions the old and the new replicas of a moving one together, Millstream the new number.
    count = 1 if any(state["removing_replicas"] for state in states) else 3
    more = {"name": topic, "count": count, "assignments": [{"broker_ids": assignment[0]}]}
    # Kafka 4.3.1 leaves the eligible replicas of a deleted partition without in-sync replicas in an index, and
    # its controller fails on them later.
    is_deletable = all(state["isr"] for state in states)
    return choices.choice([
        *[("CreateTopics", 7, {"topics": [admin.new_topic(topic, assignment, {"min.insync.replicas": 2})]})] * 3,
        *[("AlterPartitionReassignments", 0, admin.reassignment(topic, targets))] * 4,
        *[("ElectLeaders", 2, election)] * 2,
        ("CreatePartitions", 3, {"topics": [more], "timeout_ms": 60_000}),
        ("DeleteTopics", 5, {"topic_names": [topic if is_deletable else "unknown"], "timeout_ms": 60_000}),
        ("IncrementalAlterConfigs", 1, admin.setting_changes(admin.TOPIC, topic, {name: value})),
        ("IncrementalAlterConfigs", 1, admin.setting_changes(admin.BROKER, "", default)),
        ("AlterClientQuotas", 1, {"entries": [{"entity": entity, "ops": [quota]}]}),
    ])


def steps(choices, image, count):
    """Names of methods of `Controller`, with their arguments."""
    for broker in BROKERS:
        yield from (("register", broker), ("heartbeat", broker, {}))
    for _ in range(count):
        broker, kind = choices.choice(BROKERS), choices.random()
        led = sorted(key for key, state in image.items() if key[0] == "partition" and state["leader"] >= 0)
        if any(could_end(image[key]) for key in led):
            yield ("delete_all",)
        elif kind < 0.25:
            yield "heartbeat", broker, {"want_fence": choices.random() < 0.35}
        elif kind < 0.28:
            # Kafka forgets a broker's offset when it unfences it, and a shutdown would wait for that.
            yield from [("heartbeat", it, {}) for it in BROKERS if not image["broker", it]["fenced"]]
            yield from [("heartbeat", broker, {"want_shut_down": True})] * choices.randrange(3)
            yield from (("call", "UnregisterBroker", 0, {"broker_id": broker}), ("register", broker))
        elif kind < 0.3:
            yield "as_broker", "AllocateProducerIds", 0, broker, {}
        elif kind < 0.6 and led:
            state = image[key := choices.choice(led)]
            ids = [it for it in state["replicas"] if it == state["leader"] or choices.random() < 0.7]
            if set(state["adding_replicas"]) <= set(ids) and drops_too_many(ids, state["removing_replicas"]):
                continue
            yield "change_in_sync", *key[1:], ids, int(choices.random() < 0.1)
        else:
            yield "call", *administration(choices, image)


@case("peer")
def same_image(cluster, count=400):
    """After each of many random requests both controllers have given the same errors and have the same image."""
    cluster.settings |= {
        "broker.session.timeout.ms": 3_600_000, "auto.leader.rebalance.enable": "false",
        "unclean.leader.election.interval.ms": 3_600_000, "controller.quorum.append.linger.ms": 1,
    }
    for node in (cluster.add(1, "controller", [1], KafkaNode), cluster.add(3, "controller", [3])):
        node.format("--standalone")
        cluster.start(node)
        cluster.wait("the controller", lambda: wire.checked(node.call("ListPartitionReassignments", 0, CONTROLLER_PORT)))
        node.is_apart = True
    both = kafka, ours = Controller(cluster[1]), Controller(cluster[3])
    for name, *arguments in steps(random.Random(int(os.environ.get("CHAOS_SEED", "1"))), kafka.image, count):
        before = {key: str(value) for key, value in kafka.image.items()}
        errors = [wire.errors(getattr(controller, name)(*arguments)) for controller in both]
        say(f"{name} {arguments}: {errors[0]}")
        for controller in both:
            controller.catch_up()
        differences = [
            f"{key}\n  before     {before.get(key)}\n  Kafka      {kafka.image.get(key)}\n  Millstream {ours.image.get(key)}"
            for key in kafka.image | ours.image if kafka.image.get(key) != ours.image.get(key)
        ]
        if differences or len({tuple(sorted(code for code, _ in found)) for found in errors}) > 1:
            raise Failed("\n".join([f"{name} {arguments}: Kafka {errors[0]}, Millstream {errors[1]}", *differences]))
    return f"{count} steps"


@case("long")
def same_image_for_long(cluster):
    """Ten times as many requests to both controllers."""
    return same_image(cluster, 4000)


@case("chaos", MUTUAL_TLS)
def standby_controller(cluster):
    """A standby answers NOT_CONTROLLER to each request that needs the active controller."""
    cluster.found(PATIENT)
    admin.create(cluster, "a", [[1, 2, 3]])
    cluster.wait("all nodes to know the topic", lambda: all(map(cluster.partitions, cluster.live())))
    active = cluster.controller()
    standby = cluster.others(active)[0]
    resources = {"resources": [{"resource_type": admin.TOPIC, "resource_name": "a"}]}
    requests = [
        ("CreateTopics", 7, {"topics": [{"name": "a"}]}), ("CreatePartitions", 3, {"topics": [{"name": "a"}]}),
        ("DeleteTopics", 5, {"topic_names": ["b"]}), ("DeleteTopics", 6, {"topics": [{"name": "b"}]}),
        ("AlterConfigs", 2, resources), ("IncrementalAlterConfigs", 1, resources),
        ("AlterClientQuotas", 1, {"entries": [{}]}), ("UpdateFeatures", 2, {}), ("UnregisterBroker", 0, {}),
        ("ElectLeaders", 2, {"topic_partitions": [{"topic": "a", "partitions": [0]}]}),
        ("AlterPartitionReassignments", 0, {}), ("ListPartitionReassignments", 0, {}),
        ("BrokerRegistration", 4, {}), ("BrokerHeartbeat", 2, {}), ("ControllerRegistration", 0, {}),
        ("AlterPartition", 3, {}), ("AllocateProducerIds", 0, {}), ("AssignReplicasToDirs", 0, {}),
    ]
    for node in (standby, active):
        wire.checked(node.call("DescribeConfigs", 4, CONTROLLER_PORT, **resources))
        for api, version, fields in requests:
            found = [code for code, _ in wire.errors(node.call(api, version, CONTROLLER_PORT, **fields))]
            expect(f"whether {node} refers {api} on, with {found}", found == [NOT_CONTROLLER], node is standby)
    return f"{len(requests)} requests"
