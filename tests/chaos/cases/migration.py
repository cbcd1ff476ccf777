"""From Apache Kafka to Millstream and back: by swapping programs in place, and by reassignment."""

import json
import re
import struct
import subprocess
import zlib

import admin
import swaps
from applications import Applications
from broker import BINARY
from cases import case
from cases.failover import GROUP_SETTINGS, SHARE_SETTINGS, transact_through_kills
from cases.peer import SETTINGS
from cluster import METADATA_TOPIC, expect, say
from judge import compare_replicas
from nodes import CLIENT_PORT, STOP_SECONDS, KafkaNode, Node
from protection import CERTIFICATE, PLAIN, SCRAM, Protection
from sandbox import host

SECURED = Protection(SCRAM, CERTIFICATE, PLAIN)
NAMES = {Node: "millstream", KafkaNode: "kafka"}
# Three JVMs and their clients share two cores, so a session must survive a pause. A clean stop does not wait for it.
LENIENT = {"broker.session.timeout.ms": 9000, "replica.lag.time.max.ms": 30_000}
# The cleaner would merge segments.
UNCLEANED = {"min.compaction.lag.ms": 10**12}
ALONE = dict.fromkeys((
    "default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
), 1)


def found(cluster, release=None, is_static=False):
    cluster.has_internal_listener = True
    cluster.settings |= SETTINGS | LENIENT | GROUP_SETTINGS | SHARE_SETTINGS
    swaps.found_kafka(cluster, release, is_static)
    return Applications(cluster, has_new_groups=release in (None, "4.4.0"))


def check(cluster, kind):
    report = json.loads(cluster.run("migrate", "check", "--to", NAMES[kind], "--json"))
    expect("the obstacles", report["obstacles"], [])


def swap_all(cluster, applications, kind, release=None, kills=False):
    """Follows the order of `migrate plan`."""
    check(cluster, kind)
    order = [step["node"] for step in swaps.planned(cluster, "--to", NAMES[kind]) if step["node"]]
    expect("the nodes of the plan", sorted(order), list(swaps.VOTERS))
    for number in order:
        swaps.swap(cluster, cluster[number], kind, release, kills)
        expect("the programs", swaps.runs(cluster), {node.id: NAMES[type(node)] for node in cluster.live()})
        # Otherwise the new program would lead nothing while the clients are checked.
        admin.elect_preferred(cluster)
        applications.work()


def round_trip(cluster, release=None, is_static=False, kills=False):
    applications = found(cluster, release, is_static)
    swap_all(cluster, applications, Node, release, kills)
    swap_all(cluster, applications, KafkaNode, release, kills)
    return f"{applications.verdict()}, {compare_replicas(cluster)}"


@case("peer", SECURED)
def swap_in_place(cluster):
    """Three Kafka nodes become Millstream nodes and Kafka nodes again, one by one, while all clients work."""
    return round_trip(cluster)


@case("long", SECURED)
def swap_with_kills(cluster):
    """The same, but each node is killed before its swap."""
    return round_trip(cluster, kills=True)


@case("long")
def swap_kafka_3_7(cluster):
    """The same with Kafka 3.7 and a static quorum."""
    return round_trip(cluster, "3.7.2", is_static=True, kills=True)


@case("long")
def swap_kafka_3_8(cluster):
    """The same with Kafka 3.8 and a static quorum, after clean stops."""
    return round_trip(cluster, "3.8.1", is_static=True)


@case("long")
def swap_kafka_3_9(cluster):
    """The same with Kafka 3.9 and a dynamic quorum, after clean stops."""
    return round_trip(cluster, "3.9.1")


@case("long")
def swap_kafka_4_0(cluster):
    """The same with Kafka 4.0 and a dynamic quorum, with kills."""
    return round_trip(cluster, "4.0.1", kills=True)


@case("long")
def swap_kafka_4_1(cluster):
    """The same with Kafka 4.1 and a static quorum."""
    return round_trip(cluster, "4.1.1", is_static=True, kills=True)


@case("long", SECURED)
def swap_kafka_4_4(cluster):
    """The same with Kafka 4.4 and its default features."""
    return round_trip(cluster, "4.4.0")


class Swapping:
    """Takes the place of a victim of `transact_through_kills`: the node starts again with the other program."""

    def __init__(self, node):
        self.node = node

    def kill(self):
        self.node.stop()

    def start(self):
        swaps.hand_over(self.node, Node if type(self.node) is KafkaNode else KafkaNode).start()


@case("long", SECURED)
def transactions_across_swaps(cluster):
    """Transactions of Java, librdkafka and franz-go stay open while all nodes become Millstream, and Kafka again."""
    cluster.has_internal_listener = True
    cluster.settings |= SETTINGS | LENIENT
    nodes = [Swapping(node) for node in swaps.found_kafka(cluster)]
    transact_through_kills(cluster, ["java", "confluent", "franz_go"], nodes)
    expect("the programs", set(swaps.runs(cluster).values()), {"millstream"})
    for node in nodes:
        swaps.swap(cluster, node.node, KafkaNode)
    return compare_replicas(cluster)


def keep_only_controller(node):
    node.roles = "controller"
    for name in ("listeners", "advertised.listeners"):
        node.settings[name] = node.settings[name].rpartition(",")[2]
    node.settings["process.roles"] = "controller"


def move_all(cluster, applications, kind, kills):
    """Carries out `migrate plan --by reassignment`."""
    check(cluster, kind)
    for step in swaps.planned(cluster, "--to", NAMES[kind], "--by", "reassignment"):
        say(step["text"])
        node = cluster.nodes.get(step["node"])
        if node:
            node.stop()
            keep_only_controller(node)
            cluster.start(swaps.hand_over(node, kind))
        elif step["node"]:
            node = cluster.add(step["node"], "broker", kind=kind)
            if kind is KafkaNode:
                node.format()
            cluster.start(node)
        for words in (it.split()[1:] for it in step["commands"] if it.startswith("millstream cluster")):
            carry_out(cluster, applications, words, kills)
    expect("the programs", set(swaps.runs(cluster).values()), {NAMES[kind]})
    applications.work()


def carry_out(cluster, applications, words, kills):
    if words[1] == "unregister" and cluster[int(words[2])].roles == "broker":
        cluster[int(words[2])].stop()
    if words[1] == "drain" and kills:
        cluster.run(*words, "--no-wait")
        for node in (cluster.live("broker")[0], cluster.live("broker")[-1]):
            node.kill()
            cluster.start(node)
    cluster.run(*words)
    if words[1] == "drain":
        applications.work()


@case("long", SECURED)
def move_by_reassignment(cluster):
    """New brokers take all partitions from Kafka's, and new Kafka brokers take them back, with kills meanwhile."""
    cluster.later_brokers = [f"{host(number)}:{CLIENT_PORT}" for number in (4, 7)]
    applications = found(cluster)
    move_all(cluster, applications, Node, kills=True)
    move_all(cluster, applications, KafkaNode, kills=True)
    return f"{applications.verdict()}, {compare_replicas(cluster)}"


def contents(cluster):
    """Everything that a client can read of the topics of `take_turns`, with offsets and timestamps."""
    read = {
        topic: admin.read(cluster, topic, "--isolation", "read_committed", "--format", "%o %t %v\\n")
        for topic in ("trimmed", "exact", "idle")
    }
    last = read["idle"][-1].split()[1]
    return read, admin.read(cluster, "idle", "--from", f"@{last}"), admin.committed(cluster, "readers")


def leave_open(cluster):
    """Kills a producer within its transaction, which the next producer with that id aborts."""
    before = admin.offset(cluster, "exact")
    command = [BINARY, "produce", "exact", "--transactional-id", "id", "--bootstrap", cluster.bootstrap]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as producer:
        producer.stdin.write(b"aborted\n")
        producer.stdin.flush()
        cluster.wait("the open transaction", lambda: admin.offset(cluster, "exact") > before)
        producer.kill()


@case("peer")
def take_turns(cluster):
    """A standalone broker's directory goes to Kafka 4.3 and 4.4, and back. Each program writes, deletes and aborts."""
    cluster.settings |= ALONE
    node = cluster.add(1, controllers=[1])
    with_controller = node.settings
    node.settings = Node.OWN_SETTINGS | cluster.settings | {"listeners": f"PLAINTEXT://{node.bootstrap}"}
    node.start()
    for topic in ("trimmed", "exact", "idle"):
        admin.create(cluster, topic, [[1]])
    for number in range(3):
        admin.write(cluster, "idle", number)
    for turn, kind in enumerate((KafkaNode, Node, KafkaNode, Node), 1):
        admin.write(cluster, "trimmed", *range(100))
        cluster.run("topics", "trim", "trimmed", "--before", 33 * turn, "--execute")
        leave_open(cluster)
        cluster.run("produce", "exact", "--transactional-id", "id", stdin=f"{turn}\n")
        cluster.wait("a commit", lambda offset=turn: admin.commit(cluster, "readers", "idle", offset) == 0)
        cluster.wait("the marker", lambda count=turn: len(contents(cluster)[0]["exact"]) == count)
        if turn == 3:
            for level in ("metadata.version=33", "share.version=2"):
                cluster.run("cluster", "set-feature", level, "--yes")
        before = contents(cluster)
        node.stop()
        if kind is KafkaNode:
            # A start without appends must leave files that Kafka can believe.
            node.start()
            cluster.settle_brokers()
            node.stop()
        if turn == 1:
            node.settings = with_controller
        cluster.start(swaps.hand_over(node, kind, "4.4.0" if turn == 3 else None))
        expect(f"the contents after turn {turn}", cluster.wait("the contents", lambda: contents(cluster)), before)
        expect("the first offset", before[0]["trimmed"][0].split()[0], str(33 * turn))
        expect("complaints", swaps.complaints(node), None)
    return f"{turn} turns"


@case("long")
def rules_of_kafka_4_4(cluster):
    """Ranges in ACLs and the limit of a decompressed record hold under both programs, whichever has stored them."""
    cluster.settings |= ALONE | {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
    }
    node = cluster.add(1, controllers=[1])
    with_controller = node.settings
    node.settings = Node.OWN_SETTINGS | cluster.settings | {"listeners": f"PLAINTEXT://{node.bootstrap}"}
    node.start()
    cluster.settle_brokers()
    cluster.run("cluster", "set-feature", "metadata.version=32", "--yes")
    topics = []

    def accepts(topic, size, codec):
        command = [BINARY, "produce", topic, "--compression", codec, "--bootstrap", cluster.bootstrap]
        return subprocess.run(command, input=b"a" * size, capture_output=True, timeout=120, check=False).returncode == 0

    for kind in (KafkaNode, Node):
        topics.append(f"for-{NAMES[kind]}")
        admin.create(cluster, topics[-1], [[1]], {"max.decompressed.message.bytes": 1007, "remote.copy.lag.ms": 5})
        rule = ("acls", "create", "--principal", "*", "--topic", topics[-1], "--operation")
        cluster.run(*rule, "all", "--host", f"{host(0)}/24")
        cluster.run(*rule, "read", "--deny", "--host", f"{host(128)}/25")
        cluster.run(*rule, "write", "--deny", "--host", f"{host(0)}/25")
        node.stop()
        if kind is KafkaNode:
            node.settings = with_controller
        cluster.start(swaps.hand_over(node, kind, "4.4.0"))
        levels = {it["feature"]: it["level"] for it in json.loads(cluster.run("cluster", "features", "--json"))}
        expect("the level", levels["metadata.version"], 32)
        for topic in topics:
            verdicts = [accepts(topic, *it) for it in ((1000, "gzip"), (1001, "gzip"), (1001, "none"))]
            expect(f"the verdicts on {topic}", verdicts, [True, False, True])
            expect(f"a read of {topic}", "READ" in cluster.refusal("consume", topic), True)
    return "the same verdicts"


@case("long")
def import_after_power_cut(cluster):
    """A power cut has taken a new topic from a Kafka broker's metadata log, and batches from before a segment."""
    cluster.settings |= ALONE | SETTINGS
    nodes = _, _, kafka = [cluster.add(3, "controller", [3], KafkaNode), cluster.add(1, "broker", [3]),
                           cluster.add(2, "broker", [3], KafkaNode)]
    for node in nodes[::2]:
        node.format("--standalone" if node.id == 3 else "--no-initial-controllers")
    cluster.start(*nodes)
    admin.create(cluster, "copied", [[1, 2]], {"segment.ms": 1})
    admin.create(cluster, "again", [[2]])
    for number in range(6):
        admin.write(cluster, "copied", number)
    metadata = next(kafka.replica(METADATA_TOPIC, 0).glob("*.log"))
    earlier = metadata.read_bytes()
    admin.delete(cluster, "again")
    for topic in ("again", "new"):
        admin.create(cluster, topic, [[2]])
        admin.write(cluster, topic, "only here")
    kafka.kill()
    metadata.write_bytes(earlier)
    (kafka.data / "recovery-point-offset-checkpoint").write_text("")
    sorted(kafka.replica("copied", 0).glob("*.log"))[2].write_bytes(b"")
    cluster.start(swaps.hand_over(kafka, Node))
    expect("the only copies", [admin.read(cluster, topic) for topic in ("again", "new")], [["only here"]] * 2)
    expect("the retention", "-1" in cluster.run("configs", "describe", "--topic", "new"), False)
    return compare_replicas(cluster)


def old_message(offset):
    """A message of format 1, as Kafka 0.10 wrote it."""
    body = struct.pack(">bbqii", 1, 0, 1_500_000_000_000, -1, 3) + b"old"
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


@case("peer")
def old_messages_are_named(cluster):
    """The check, a start in place and a reassignment each name the partition that has messages of format 1."""
    cluster.settings |= ALONE | LENIENT
    kafka = cluster.add(1, controllers=[1], kind=KafkaNode)
    kafka.format("--standalone")
    cluster.start(kafka)
    admin.create(cluster, "old", [[1]], {"retention.ms": -1})
    admin.write(cluster, "old", *range(5))
    kafka.stop()
    next(kafka.replica("old", 0).glob("*.log")).write_bytes(b"".join(map(old_message, range(5))))
    named = "old-0 has messages of format 1"
    swaps.convert(kafka, Node, None).start()
    expect("the exit code on Kafka's directory", kafka.process.wait(60), 1)
    expect("whether the start names the partition", bool(kafka.says(named)), True)
    cluster.start(swaps.convert(kafka, KafkaNode, None), cluster.add(2, "broker", [1]))
    for command in (("topics", "reassign", "old", "--to", "2", "--execute", "--yes"), ("migrate", "check")):
        expect(f"whether {command} names the partition", named in cluster.refusal(*command), True)
    expect("whether the status names it", named in cluster.run("migrate", "status"), True)
    report = cluster.refusal("cluster", "doctor", "--strict")
    for finding in (named, "Kafka on node 1"):
        expect(f"whether the doctor finds {finding!r}", finding in report, True)
    refusal = cluster.refusal("cluster", "maintenance", 2, "on")
    expect("whether maintenance is refused", "node 1 runs Kafka" in refusal, True)
    say("the cure ends the move")
    cluster.run("topics", "trim", "old", "--before", 5, "--execute")
    admin.wait_assigned(cluster, "old", [[2]])
    check(cluster, Node)
    return "refused by name three times"


def cures(*arguments):
    """The commands in the cures that `migrate check` prints, each as a list of words."""
    printed = subprocess.run([BINARY, "migrate", "check", "--json", *arguments], capture_output=True, check=False)
    expect("the exit code of the check", printed.returncode, 3)
    obstacles = json.loads(printed.stdout)["obstacles"]
    return [command.split() for it in obstacles for command in re.findall("`(.*?)`", it["cure"])]


def await_retention(cluster):
    """Waits for a whole pass of retention over all topics: the first deletion may be in the middle of one."""
    for _ in range(2):
        admin.write(cluster, "canary", "expires")
        end = admin.offset(cluster, "canary")
        cluster.wait("retention", lambda end=end: admin.offset(cluster, "canary", which=admin.EARLIEST) == end)


def start_kafka_beside(node):
    log = node.replica(METADATA_TOPIC, 0)
    vote = (log / "quorum-state").read_bytes()
    command = [*node.prefix, *KafkaNode.java, "kafka.Kafka", node.properties()]
    ended = subprocess.run(command, capture_output=True, timeout=STOP_SECONDS, check=False)
    expect("whether Kafka names the export", b"millstream-migrate-export" in ended.stdout + ended.stderr, True)
    expect("the vote", (log / "quorum-state").read_bytes(), vote)
    expect("Kafka's indexes of the metadata log", list(log.glob("*index")), [])


@case("peer")
def cures_keep_records(cluster):
    """The printed commands lead from Kafka and back, although the default retention would delete every record."""
    cluster.settings |= ALONE | {"log.retention.ms": 1, "log.retention.bytes": 1}
    node = cluster.add(1, controllers=[1], kind=KafkaNode)
    node.settings |= {"log.initial.task.delay.ms": 0, "log.retention.check.interval.ms": 200}
    node.format("--standalone")
    cluster.start(node)
    admin.create(cluster, "canary", [[1]])
    admin.create(cluster, "table", [[1]], {"cleanup.policy": "compact", "segment.ms": 1, **UNCLEANED})
    for keys in ([0], range(1, 101)):
        cluster.run("produce", "table", "--key-separator", ":", stdin="".join(f"{it}:{it}\n" for it in keys))
        await_retention(cluster)
    node.stop()
    min(node.replica("table", 0).glob("*.log")).write_bytes(old_message(0))
    commands = cures("--data", node.data)
    cluster.start(node)
    settings = cluster.run("configs", "describe", "--topic", "table")
    for words in commands:
        cluster.run(*words[1:])
        await_retention(cluster)
    expect("the records after the cure", len(admin.read(cluster, "table")), 100)
    expect("the settings after the cure", cluster.run("configs", "describe", "--topic", "table"), settings)
    node.stop()
    # Kafka applies its stored settings only after it has scheduled retention.
    node.settings["log.initial.task.delay.ms"] = 600_000
    cluster.start(swaps.hand_over(node, Node))
    start_kafka_beside(node)

    rejected = ("num.replica.fetchers=4", "log.cleaner.threads=0", "metric.reporters=a.B")
    cluster.run("configs", "set", "--all-brokers", "log.retention.ms=-1", "num.io.threads=16", *rejected)
    for words in cures("--to", "kafka", "--bootstrap", cluster.bootstrap):
        cluster.run(*words[1:])
    node.stop()
    cluster.start(swaps.hand_over(node, KafkaNode))
    shown = json.loads(cluster.run("configs", "describe", "--topic", "table", "--all", "--json"))
    expect("Kafka's retention", [it["value"] for it in shown if it["setting"] == "retention.ms"], ["-1"])
    expect("Kafka's objections", node.says("Invalid dynamic configuration|could not be applied"), None)
    expect("the records after the export", len(admin.read(cluster, "table")), 100)
    return "100 records kept"
