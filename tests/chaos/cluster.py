"""The nodes of a case, what they say about their cluster, and waiting for conditions."""

import base64
import contextlib
import datetime
import functools
import os
import time

import codes
import nodes
import wire
from broker import BINARY
from clients import Failed
from nodes import CONTROLLER_PORT, Node
from protection import Authority
from sandbox import host, shell

WAIT_SECONDS = int(os.environ.get("CHAOS_WAIT_SECONDS", "300"))
METADATA_TOPIC = "__cluster_metadata"
# The directory id of each voter of a static quorum.
NO_DIRECTORY = bytes(16)
SETTINGS = {
    "broker.session.timeout.ms": 1500,
    "broker.heartbeat.interval.ms": 300,
    "replica.lag.time.max.ms": 3000,
    "default.replication.factor": 3,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "group.initial.rebalance.delay.ms": 0,
    # Each replica compacts by itself, and could not be compared with the others afterwards.
    "log.cleaner.min.compaction.lag.ms": 10**12,
    # These timers would fire only in a slow run. The cases that test them set their own intervals.
    "leader.imbalance.check.interval.seconds": 86_400,
    "log.retention.check.interval.ms": 86_400_000,
}
# For cases that depend on who leads: a slow machine must not cause elections.
PATIENT = {
    "broker.session.timeout.ms": 30_000, "replica.lag.time.max.ms": 120_000,
    "controller.quorum.fetch.timeout.ms": 10_000,
}


def say(text):
    """A step of the case, with the time as in the nodes' logs."""
    print(f"{datetime.datetime.now(datetime.timezone.utc):%H:%M:%S.%f}"[:-3], text)


def expect(what, found, expected):
    if found != expected:
        raise Failed(f"{what}: {str(found)[:1500]} instead of {str(expected)[:1500]}")


def uuid_text(uuid):
    return base64.urlsafe_b64encode(uuid).decode().rstrip("=")


class Cluster(contextlib.ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder, self.settings, self.nodes = folder, dict(SETTINGS), {}
        self.has_internal_listener = False
        # Further bootstrap addresses of `verify`, for a case that replaces all brokers.
        self.later_brokers = []
        self.protection, self.tool_options = None, ()

    def __getitem__(self, number):
        return self.nodes[number]

    def __exit__(self, kind, *details):
        if kind:
            self.print_state()
        for node in self.nodes.values():
            node.kill()
        return super().__exit__(kind, *details)

    @functools.cached_property
    def authority(self):
        return Authority(self.folder / "certificates")

    def protect(self, protection):
        """Secures the nodes that are added from now on."""
        if protection:
            self.protection = protection
            self.administer_as(self.authority.administrator(protection.clients))

    def administer_as(self, login):
        """Sets the login of all `millstream` commands, and of Kafka's tools that get `tool_options`."""
        path = self.folder / "admin.properties"
        path.write_text(login.properties())
        os.environ["MILLSTREAM_COMMAND_CONFIG"], self.tool_options = str(path), ("--command-config", path)

    def add(self, number, roles="broker,controller", controllers=(1, 2, 3), kind=Node):
        """A node that is not started yet. Even numbers have two shards."""
        node = self.nodes[number] = kind(number, self.folder, roles)
        if self.protection:
            node.protection, node.authority = self.protection, self.authority
        node.listen(self.has_internal_listener)
        if kind is Node and number % 2 == 0:
            node.settings["cores"] = 2
        servers = ",".join(f"{host(it)}:{CONTROLLER_PORT}" for it in controllers)
        node.settings |= {"controller.quorum.bootstrap.servers": servers} | self.settings
        return node

    def found(self, settings=None):
        """Starts three nodes with both roles."""
        self.settings |= settings or {}
        return self.start(*(self.add(number) for number in (1, 2, 3)))

    def start(self, *started):
        say(f"start {started}")
        for node in started:
            node.start()
        self.settle()
        return started

    def stop(self):
        say("stop all nodes")
        nodes.stop([node for node in self.live() if node.roles == "broker"])
        nodes.stop([node for node in self.live() if type(node) is Node])
        # The controlled shutdown of Kafka's last voters would wait five minutes for a controller.
        for node in self.live():
            node.kill()

    def live(self, role=""):
        return [node for node in self.nodes.values() if node.process and not node.is_apart and role in node.roles]

    def others(self, node):
        return [other for other in self.live() if other is not node]

    @property
    def bootstrap(self):
        return ",".join(node.bootstrap for node in self.live("broker"))

    def run(self, *arguments, stdin=""):
        return shell(BINARY, *arguments, "--bootstrap", self.bootstrap, stdin=stdin)

    def refusal(self, *arguments):
        """The message of a command that has to fail."""
        try:
            printed = self.run(*arguments)
        except Failed as error:
            say(error)
            return str(error).partition(" ended with ")[2]
        raise Failed(f"{arguments} was not refused: {printed}")

    def wait(self, what, condition, pause=0.1):
        """Returns the first true result. Error codes and lost connections count as false."""
        end = time.monotonic() + WAIT_SECONDS
        while True:
            for node in self.nodes.values():
                if node.has_ended() and not node.may_end:
                    raise Failed(f"{node} ended with {node.process.returncode}")
            try:
                if result := condition():
                    return result
            except (OSError, wire.Refused) as error:
                result = error
            if time.monotonic() > end:
                raise Failed(f"waited {WAIT_SECONDS} s for {what}; the last result was {result!r}")
            time.sleep(pause)

    def ask(self, api, version, tolerated=(), **fields):
        """Repeats a request until a broker accepts it."""
        return self.wait(api, lambda: wire.checked(self.live("broker")[0].call(api, version, **fields), tolerated))

    def metadata(self, node=None, topic=None):
        topics = topic and [{"name": topic}]
        node = node or self.live("broker")[0]
        return node.call("Metadata", 12, topics=topics, allow_auto_topic_creation=False)

    def partitions(self, node=None, topic=None):
        topics = self.metadata(node, topic).topics
        return {(it.name, partition.partition_index): partition for it in topics for partition in it.partitions}

    def partition(self, topic, index=0):
        return self.wait(f"{topic}-{index}", lambda: self.partitions(topic=topic).get((topic, index)))

    def leader(self, topic, index=0):
        def live_leader():
            leader = self.nodes.get(self.partition(topic, index).leader_id)
            return leader in self.live() and leader

        return self.wait(f"a leader of {topic}-{index}", live_leader)

    def wait_in_sync(self, topic, ids):
        self.wait(f"in-sync replicas {ids} of {topic}", lambda: sorted(self.partition(topic).isr_nodes) == ids)

    def quorum(self):
        """What the leader of the quorum says."""
        topics = [{"topic_name": METADATA_TOPIC, "partitions": [{}]}]
        for node in self.live("controller"):
            has_directories = not node.release or node.release >= "3.9"
            response = node.call("DescribeQuorum", 2 if has_directories else 1, CONTROLLER_PORT, topics=topics)
            if not wire.errors(response):
                quorum = response.topics[0].partitions[0]
                for voter in quorum.current_voters:
                    vars(voter).setdefault("replica_directory_id", NO_DIRECTORY)
                return quorum
        raise wire.Refused(codes.NOT_LEADER_OR_FOLLOWER, "no controller leads")

    def controller(self):
        return self[self.wait("an active controller", self.quorum).leader_id]

    def voters(self):
        voters = self.wait("an active controller", self.quorum).current_voters
        return {voter.replica_id: uuid_text(voter.replica_directory_id) for voter in voters}

    def settle(self):
        """Waits until the live nodes are the cluster: controllers vote, and brokers are in sync."""
        def all_vote():
            quorum = self.quorum()
            voters = {
                (voter.replica_id, uuid_text(voter.replica_directory_id))
                for voter in quorum.current_voters if voter.log_end_offset >= quorum.high_watermark
            }
            return all(
                voters & {(node.id, node.identity("directory.id")), (node.id, uuid_text(NO_DIRECTORY))}
                for node in self.live("controller")
            )

        self.wait("all controllers to vote", all_vote)
        self.settle_brokers()

    def settle_brokers(self):
        ids = {node.id for node in self.live("broker")}

        def agrees(node):
            metadata = self.metadata(node)
            partitions = [it for topic in metadata.topics for it in topic.partitions if ids & set(it.replica_nodes)]
            return {broker.node_id for broker in metadata.brokers} == ids and all(
                it.leader_id in ids and set(it.isr_nodes) == ids & set(it.replica_nodes) for it in partitions
            )

        self.wait(f"brokers {ids} to be in sync", lambda: all(map(agrees, self.live("broker"))))
        say(f"brokers {ids} are in sync")

    def print_state(self):
        with contextlib.suppress(OSError, wire.Refused):
            quorum = self.quorum()
            voters = {voter.replica_id: voter.log_end_offset for voter in quorum.current_voters}
            print(f"-- controller {quorum.leader_id}, epoch {quorum.leader_epoch}, voters' log ends {voters}")
        with contextlib.suppress(OSError, IndexError):
            for (topic, index), it in list(self.partitions().items())[:30]:
                print(f"-- {topic}-{index}: leader {it.leader_id} of {it.replica_nodes}, in sync {it.isr_nodes}")
        for node in self.nodes.values():
            lines = node.log.read_text(errors="replace").splitlines()
            # Without greetings and Java's stack traces.
            lines = [line for line in lines if line[:1].strip() and not line.startswith(("Try next", "Ctrl-C"))]
            print(f"-- the end of {node.log}", *(line[:300] for line in lines[-40:]), sep="\n")
