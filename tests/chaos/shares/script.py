"""What a scenario uses: a topic and a group of its own on one broker, members, and a transcript of responses."""

import contextlib
import socket
import types

import admin
import batches
import wire
from clients import Failed
from nodes import CLIENT_PORT

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
OPEN, CLOSE = 0, -1
RECORD_LIMIT = 1
GROUP_RESOURCE = 32
UNKNOWN_ID = b"no such topic id"
# A fetch that must get records may wait long. One that must get none waits briefly.
LONG_MS, BRIEF_MS = 20_000, 100
# The wording of messages is free, and the brokers have different addresses.
IGNORED = {"throttle_time_ms", "error_message", "acknowledge_error_message", "client_host", "node_endpoints"}
SCENARIOS = []


def scenario(function):
    SCENARIOS.append(function)
    return function


def ranges(acknowledgements):
    """Each is the first offset, the last offset, and one type for all or one for each."""
    return [
        {"first_offset": first, "last_offset": last, "acknowledge_types": kinds}
        for first, last, *kinds in acknowledgements
    ]


def acquired(response):
    partitions = [it for topic in response.responses for it in topic.partitions]
    return [it for partition in partitions for it in partition.acquired_records]


def delivered(partition):
    """The base offsets of the batches with acquired records. Kafka also sends the batches between them."""
    return [
        batch.base for batch in batches.split(partition.records or b"")
        if any(it.first_offset < batch.end and batch.base <= it.last_offset for it in partition.acquired_records)
    ]


def runs(stretches):
    """`3-5x2` are the offsets 3 to 5 in their second delivery. A stored state follows after a colon.

    Equal neighbors are joined, since Kafka lists each offset of a partly acknowledged batch by itself.
    """
    joined = []
    for it in stretches:
        kind = f"x{it.delivery_count}" + (f":{it.delivery_state}" if hasattr(it, "delivery_state") else "")
        continues = joined and joined[-1][1:] == (it.first_offset - 1, kind)
        joined.append((joined.pop()[0] if continues else it.first_offset, it.last_offset, kind))
    return [f"{first}-{last}{kind}" for first, last, kind in joined]


class Script(contextlib.ExitStack):
    def __init__(self, cluster, node, name):
        super().__init__()
        self.cluster, self.node, self.name = cluster, node, name
        self.transcript, self.ids = {}, {}

    def connect(self):
        stream = self.enter_context(socket.create_connection((self.node.host, CLIENT_PORT), 60))
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        return stream

    def call(self, api, version, **fields):
        return self.node.call(api, version, seconds=60, **fields)

    def must(self, api, version, **fields):
        """Repeats a preparing request until it succeeds."""
        return self.wait(api, lambda: wire.checked(self.call(api, version, **fields)))

    def wait(self, what, condition):
        return self.cluster.wait(f"{what} in {self.name} on {self.node}", condition, 0.02)

    def ask(self, label, api, version, **fields):
        return self.note(label, self.call(api, version, **fields))

    def note(self, label, response):
        if label in self.transcript:
            raise Failed(f"{self.name} has two steps {label!r}")
        if label:
            self.transcript[label] = self.text(response)
        return response

    def text(self, value, name=""):
        """A response without the fields that are 0 or empty. Topic ids become names, and lists are sorted."""
        if isinstance(value, types.SimpleNamespace):
            found = vars(value) | ({"records": delivered(value)} if hasattr(value, "records") else {})
            fields = {key: self.text(it, key) for key, it in found.items() if key not in IGNORED}
            return "(" + " ".join(f"{key}={it}" for key, it in fields.items() if it not in ("0", "", "[]", "()")) + ")"
        if name in ("acquired_records", "state_batches"):
            return "[" + " ".join(runs(value)) + "]"
        if isinstance(value, list):
            return "[" + " ".join(sorted(map(self.text, value))) + "]"
        if isinstance(value, bytes):
            return {it: topic for topic, it in self.ids.items()}.get(value, value.strip(b"\0").decode("latin-1"))
        return str(value)

    def create_topic(self, partitions=1, name=None):
        name = name or self.name
        created = self.must("CreateTopics", 7, topics=[admin.new_topic(name, [[self.node.id]] * partitions)])
        self.ids[name] = created.topics[0].topic_id
        self.wait_for_leaders(name, partitions)
        # Kafka tells its coordinators of a topic after its leaders, and the share coordinator last.
        topics = [{"topic_id": self.ids[name], "partitions": [{}]}]
        self.must("ReadShareGroupStateSummary", 1, group_id="nobody", topics=topics)
        return self.ids[name]

    def wait_for_leaders(self, name, count):
        partitions = [{"partition_index": index, "timestamp": admin.LATEST} for index in range(count)]
        self.must("ListOffsets", 7, replica_id=-1, topics=[{"name": name, "partitions": partitions}])

    def configure(self, settings):
        self.must("IncrementalAlterConfigs", 1, **admin.setting_changes(GROUP_RESOURCE, self.name, settings))
        resources = [{"resource_type": GROUP_RESOURCE, "resource_name": self.name, "configuration_keys": None}]

        def is_applied():
            found = self.must("DescribeConfigs", 4, resources=resources).results[0].configs
            return {(it.name, it.value) for it in found} >= {(key, str(value)) for key, value in settings.items()}

        self.wait("the settings", is_applied)

    def write(self, *counts, index=0, transaction=None, **options):
        """One batch for each count."""
        for count in counts:
            partition = {"index": index, "records": batches.build(b"job", count=count, **options)}
            data = [{"name": self.name, "partition_data": [partition]}]
            self.must("Produce", 11, acks=-1, timeout_ms=30_000, transactional_id=transaction, topic_data=data)

    def begin(self, *counts, partitions=1, settings=None):
        """Creates the topic with batches in its first partition, and the group, which starts at the earliest."""
        self.create_topic(partitions)
        self.configure({"share.auto.offset.reset": "earliest"} | (settings or {}))
        self.write(*counts)
        self.join("founder")
        self.heartbeat(None, "founder", CLOSE)

    def heartbeat(self, label, member, epoch, topics=None, **fields):
        fields = {"group_id": self.name, "member_id": member, "member_epoch": epoch} | fields
        return self.ask(label, "ShareGroupHeartbeat", 1, subscribed_topic_names=topics, **fields)

    def join(self, member):
        joined = self.must("ShareGroupHeartbeat", 1, group_id=self.name, member_id=member,
                           subscribed_topic_names=[self.name])
        return self.await_assignment(member, joined)

    def await_assignment(self, member, response, topics=1):
        """Sends heartbeats until one assigns partitions of that many topics, and returns its response."""
        def has_assignment():
            nonlocal response
            if response.assignment and len(response.assignment.topic_partitions) == topics:
                return response
            response = wire.checked(self.heartbeat(None, member, response.member_epoch))
            return None

        return self.wait(f"an assignment of {member}", has_assignment)

    def offsets(self, label, topics=None, group=None, version=1):
        groups = [{"group_id": self.name if group is None else group, "topics": topics}]
        return self.ask(label, "DescribeShareGroupOffsets", version, groups=groups)

    def lag(self, label):
        self.note(label, [it.lag for it in self.offsets(None).groups[0].topics[0].partitions])

    def member(self, name, version=2):
        return Member(self, name, version)


class Member:
    """A share session on a connection of its own. Acknowledgements refer to the first partition of the topic."""

    def __init__(self, script, name, version):
        self.script, self.name, self.version = script, name, version
        self.stream, self.epoch = script.connect(), OPEN

    def topics(self, *acknowledgements, index=0, topic_id=None):
        partition = {"partition_index": index, "acknowledgement_batches": ranges(acknowledgements)}
        return [{"topic_id": topic_id or self.script.ids[self.script.name], "partitions": [partition]}]

    def send(self, api, epoch=None, **fields):
        """Returns the function that waits for the response, and notes it under a label."""
        epoch = self.epoch if epoch is None else epoch
        own = {"group_id": self.script.name, "member_id": self.name, "share_session_epoch": epoch}
        receive = wire.send(self.stream, api, self.version, **own | fields)

        def finish(label):
            response = receive()
            if not response.error_code:
                self.epoch = epoch + 1
            return self.script.note(label, response)

        return finish

    def start_fetch(self, *acknowledgements, wait=LONG_MS, **fields):
        usual = {"max_wait_ms": wait, "min_bytes": 1, "max_records": 500, "batch_size": 500}
        return self.send("ShareFetch", **usual | {"topics": self.topics(*acknowledgements)} | fields)

    def fetch(self, label, *acknowledgements, **fields):
        return self.start_fetch(*acknowledgements, **fields)(label)

    def poll(self, label, *acknowledgements, **fields):
        """A fetch that is not expected to get records."""
        return self.fetch(label, *acknowledgements, wait=BRIEF_MS, **fields)

    def acknowledge(self, label, *acknowledgements, **fields):
        return self.send("ShareAcknowledge", **{"topics": self.topics(*acknowledgements)} | fields)(label)
