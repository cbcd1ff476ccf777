"""Follows the printed cures on the real Kafka, and counts the records afterwards. See tests/tidy/cures.txt."""

import io
import itertools
import json
import re
import shutil
import struct
import subprocess
import zlib

import admin
import batches
import swaps
from broker import BINARY
from cases import case
from cases.migration import ALONE, LENIENT, leave_open
from cases.peer import SETTINGS
from cluster import METADATA_TOPIC, PATIENT, expect, say
from judge import compare_replicas
from nodes import KafkaNode, Node
from sandbox import shell
from stores import installed
from wire import read_varint

OFFSETS_TOPIC = "__consumer_offsets"
EARLIEST_LOCAL = -4


def report(node, *options):
    """The check of the cluster if the node runs, and otherwise of its directories."""
    subject = ("--bootstrap", node.bootstrap) if node.process else ("--config", node.properties())
    command = [BINARY, "migrate", "check", "--json", *subject, *options]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)


def cure(node, problem, words, *options):
    """Expects `words` in the cure that is printed for `problem`. Returns the cure's commands."""
    printed = report(node, *options)
    found = [it["cure"] for it in printed["obstacles"] + printed["warnings"] if problem in it["problem"]]
    found = [it for it in found if words in it]
    expect(f"whether {printed} cures {problem!r} by {words!r}", bool(found), True)
    say(f"follow: {found[0]}")
    return [command.split() for command in re.findall("`(.*?)`", found[0])]


def take_over(cluster, node):
    if node.process:
        node.stop()
    expect("the obstacles after the cure", report(node)["obstacles"], [])
    cluster.start(swaps.hand_over(node, Node))


def lone_kafka(cluster):
    cluster.settings |= ALONE | PATIENT | LENIENT
    node = cluster.add(1, controllers=[1], kind=KafkaNode)
    node.format("--standalone")
    return node


@case("long")
def cure_of_a_low_level(cluster):
    """Kafka 3.7 runs at a metadata.version below ours, and raises it."""
    cluster.settings |= ALONE | PATIENT | LENIENT
    node = cluster.add(1, controllers=[1], kind=KafkaNode)
    node.settings["controller.quorum.voters"] = f"1@{node.settings.pop('controller.quorum.bootstrap.servers')}"
    node.settings["advertised.listeners"], node.release = f"PLAINTEXT://{node.bootstrap}", "3.7.2"
    node.format("--release-version", "3.3-IV2")
    cluster.start(node)
    records = [str(number) for number in range(100)]
    admin.create(cluster, "kept", [[1]])
    admin.write(cluster, "kept", *records)
    [upgrade] = cure(node, "metadata.version has level 6", "set-feature")
    cluster.run(*upgrade[1:])
    take_over(cluster, node)
    expect("the records", admin.read(cluster, "kept"), records)
    return "100 records kept"


@case("long")
def cure_of_tiered_topics(cluster):
    """A topic that Kafka has tiered is copied and loses its remote segments, and the plugin is removed."""
    node, plugin = lone_kafka(cluster), "remote.log.storage.manager.class.name"
    at = node.java.index("-cp") + 1
    jar = installed("kafka", "kafka-storage-4.3.1-test.jar")
    node.java = [*node.java[:at], f"{node.java[at]}:{jar}", *node.java[at + 1:]]
    metadata = "rlmm.config.remote.log.metadata.topic"
    node.settings |= {
        plugin: "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        "remote.log.storage.system.enable": "true", "rsm.config.dir": cluster.folder / "remote",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT", "remote.log.manager.task.interval.ms": 200,
        f"{metadata}.replication.factor": 1, f"{metadata}.min.isr": 1, f"{metadata}.num.partitions": 1,
        "log.initial.task.delay.ms": 0, "log.retention.check.interval.ms": 200, "log.retention.ms": 1,
    }
    cluster.start(node)
    retention = {"retention.ms": -1}
    tiering = {"remote.storage.enable": "true", "local.retention.bytes": 500_000, "segment.bytes": 1 << 20}
    admin.create(cluster, "tiered", [[1]], retention | tiering)
    # Each record fills a segment, and local retention keeps one segment.
    records = [str(number) * 600_000 for number in range(4)]
    for record in records:
        admin.write(cluster, "tiered", record)
    cluster.wait("the uploads", lambda: local_start(node) == 3)

    [disable] = cure(node, "topic tiered uses tiered storage", "copy its records to a topic with the same retention")
    admin.create(cluster, "copy", [[1]], retention)
    admin.write(cluster, "copy", *admin.read(cluster, "tiered"))
    cluster.run(*disable[1:])
    cluster.wait("the new log start", lambda: admin.offset(cluster, "tiered", which=admin.EARLIEST) == 3)
    cure(node, plugin, "remove this setting and remote.log.storage.system.enable")
    del node.settings[plugin], node.settings["remote.log.storage.system.enable"]

    def count():
        expect("whether the copy is whole", admin.read(cluster, "copy") == records, True)
        expect("whether the local record is left", admin.read(cluster, "tiered") == records[3:], True)

    take_over(cluster, node)
    count()
    node.stop()
    cluster.start(swaps.hand_over(node, KafkaNode))
    count()
    return "4 records copied, and the local one kept"


def local_start(node):
    topics = [{"name": "tiered", "partitions": [{"timestamp": EARLIEST_LOCAL}]}]
    return node.call("ListOffsets", 8, replica_id=-1, topics=topics).topics[0].partitions[0].offset


def old_messages(batch):
    """The records of a batch as messages of format 1."""
    stream = io.BytesIO(batch.bytes[batches.HEADER_BYTES:])
    for offset in range(batch.base, batch.end):
        _length, _attributes, _time, _offset = (read_varint(stream) for _ in range(4))
        key_and_value = [stream.read(read_varint(stream) >> 1) for _ in range(2)]
        expect("the number of headers", read_varint(stream), 0)
        body = b"\1\0" + batch.bytes[27:35] + b"".join(struct.pack(">i", len(it)) + it for it in key_and_value)
        yield struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


@case("long")
def cure_of_old_offsets(cluster):
    """Kafka compacts committed offsets of message format 1 away, and a group keeps its position."""
    cluster.settings |= {"offsets.topic.num.partitions": 1, "log.cleaner.min.compaction.lag.ms": None}
    node = lone_kafka(cluster)
    node.settings["log.cleaner.backoff.ms"] = 200
    cluster.start(node)
    admin.create(cluster, "events", [[1]])
    admin.write(cluster, "events", *range(10))
    for group in ("used", "unused"):
        admin.read(cluster, "events", "--group", group, "--from", "start", "--max", 10)
    node.stop()
    folder = node.replica(OFFSETS_TOPIC, 0)
    messages = b"".join(itertools.chain(*map(old_messages, batches.stored(folder))))
    min(folder.glob("*.log")).write_bytes(messages)
    problem = f"{OFFSETS_TOPIC}-0 has messages of format 1"
    hurry, undo = cure(node, problem, "restart a member of each other group")
    cluster.start(node)
    expect("the offsets in old messages", cluster.wait("offsets", lambda: admin.committed(cluster, "used")), {0: 10})
    expect("the commands of the running check", cure(node, problem, "delete the groups"), [hurry, undo])
    settings = cluster.run("configs", "describe", "--topic", OFFSETS_TOPIC)
    cluster.run(*hurry[1:])
    cluster.ask("DeleteGroups", 2, groups_names=["unused"])
    admin.write(cluster, "events", 10, 11)
    expect("the member's record", admin.read(cluster, "events", "--group", "used", "--max", 1), ["10"])

    def is_compacted():
        return admin.commit(cluster, "used", "events", 11) == 0 and not report(node)["obstacles"]

    cluster.wait("compaction", is_compacted, pause=1)
    cluster.run(*undo[1:])
    cluster.wait("the settings", lambda: cluster.run("configs", "describe", "--topic", OFFSETS_TOPIC) == settings)
    take_over(cluster, node)
    expect("the group's next record", admin.read(cluster, "events", "--group", "used", "--max", 1), ["11"])
    expect("the deleted group", admin.committed(cluster, "unused"), {})
    return "the group goes on at offset 11"


def flip_byte(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 0xff
    path.write_bytes(content)


def cure_without_kafka(node, away):
    """The cures that only change files. The check stops at some obstacles, so each has its own turn."""
    vote = node.replica(METADATA_TOPIC, 0) / "quorum-state"
    vote.write_text("{")
    cure(node, "quorum-state is corrupt", "delete it once the other controllers")
    vote.unlink()

    starts = node.directories()[0] / "log-start-offset-checkpoint"
    starts.write_text("damaged")
    cure(node, f"{starts} is damaged", "or delete it")
    starts.unlink()

    home = node.replica("exact", 0)
    min(home.glob("*.txnindex")).unlink()
    shell(*cure(node, "txnindex is damaged or missing", "rebuilds the segment's indexes")[0])

    older = next(it for it in node.directories() if it != home.parent) / home.name
    shutil.copytree(home, older, ignore=shutil.ignore_patterns("0*"))
    cure(node, "are the same partition", "move the one with the older records out")
    older.rename(away / "older")

    segment = min(home.glob("*.log"))
    segment.symlink_to(segment.rename(away / "linked"))
    cure(node, "is not a regular file", "put the file itself in its place")
    (away / "linked").rename(segment)
    expect("the obstacles", report(node)["obstacles"], [])


def damage_replicas(node, away):
    flip_byte(min(node.replica("damaged", 0).glob("*.log")))
    cure(node, "although Kafka had synced it", "move its directory out of the log directories and let Kafka copy it")
    node.replica("damaged", 0).rename(away / "damaged")
    cure(node, "damaged-0 is missing, but had records", "start Kafka, and stop it once it has copied the replica")
    home = node.replica("moving", 0)
    home.rename(home.with_suffix(f".{'a' * 32}-future"))
    cure(node, "is the only copy of moving-0", "start Kafka, and let it finish the move")


def damage_metadata_log(node, _away):
    flip_byte(min(node.replica(METADATA_TOPIC, 0).glob("*.log")))
    cure(node, "the metadata log", "start Kafka on this node, and stop it once it has caught up")


def lose_metadata_log(node, away):
    node.replica(METADATA_TOPIC, 0).rename(away / "metadata")
    cure(node, "is missing or empty", "let Kafka fetch it first")


def lose_disk(node, _away):
    node.settings["log.dirs"] = node.directories()[0]
    cure(node, "Kafka had replicas in a log directory", "start Kafka once without it")


@case("long")
def cures_of_damage(cluster):
    """One of three Kafka voters has each kind of damaged or lost file. After the cures it serves all records."""
    cluster.settings |= SETTINGS | PATIENT | LENIENT
    _, node, _ = swaps.found_kafka(cluster)
    topics, away = ("damaged", "moving", "exact"), cluster.folder / "away"
    away.mkdir()
    for topic in topics:
        admin.create(cluster, topic, [[2, 1, 3]])
    leave_open(cluster)
    for topic in topics:
        cluster.run("produce", topic, "--transactional-id", "id", stdin="".join(f"{it}\n" for it in range(100)))

    def counts():
        admin.elect_preferred(cluster)
        return [len(admin.read(cluster, topic, "--isolation", "read_committed")) for topic in topics]

    cluster.wait("the markers", lambda: counts() == [100] * 3)
    node.stop()
    cure_without_kafka(node, away)
    for prepare in (damage_replicas, damage_metadata_log, lose_metadata_log, lose_disk):
        # The conditions of these cures.
        cluster.settle()
        prepare(node, away)
        cluster.start(node)
        expect(f"the records after {prepare.__name__}", counts(), [100] * 3)
        node.stop()
        expect(f"the obstacles after {prepare.__name__}", report(node)["obstacles"], [])
    take_over(cluster, node)
    expect("the records after the takeover", counts(), [100] * 3)
    return compare_replicas(cluster)


@case("long")
def cures_of_settings(cluster):
    """Stored settings, and directories in the way, are cured in both directions. The stored retention stays."""
    node = lone_kafka(cluster)
    cluster.start(node)
    admin.create(cluster, "kept", [[1]])
    admin.write(cluster, "kept", *range(100))
    cluster.run("configs", "set", "--all-brokers", "log.retention.ms=-1")
    protocols = "listener.security.protocol.map"
    wider = f"{node.settings[protocols]},LATER:PLAINTEXT"
    handler = "listener.name.later.plain.sasl.server.callback.handler.class"
    admin.configure(cluster, admin.BROKER, 1, {protocols: wider, handler: "a.B"})
    node.stop()
    cure(node, protocols, "put that value into the file of node 1")
    node.settings[protocols] = wider
    [deletion] = cure(node, handler, "while Kafka runs, run")
    cluster.start(node)
    cluster.run(*deletion[1:])
    take_over(cluster, node)

    cluster.run("configs", "set", "--topic", "kept", "ack.durability=disk")
    [deletion] = cure(node, "ack.durability is set for kept", "run", "--to", "kafka")
    cluster.run(*(word.replace("TOPIC", "kept") for word in deletion[1:]))
    login = "listener.name.later.sasl.enabled.mechanisms"
    admin.configure(cluster, admin.BROKER, 1, {login: "PLAIN", "max.connections": 500, "log.retention.bytes": 1 << 30})
    node.stop()
    cure(node, login, f"put the stored value of {login} into the file")
    node.settings |= {login: "PLAIN", "log.local.retention.bytes": 2 << 30}
    cure(node, "log.local.retention.bytes", "remove log.local.retention.bytes from the file")
    del node.settings["log.local.retention.bytes"]
    (node.data / "lost+found").mkdir()
    cure(node, "lost+found", "move it out of the log directory")
    (node.data / "lost+found").rename(cluster.folder / "lost+found")
    (node.data / "restored").touch()
    [health] = cure(node, "is marked as restored", "start Millstream, and stop it once")
    cluster.start(node)
    cluster.run(*health[1:], "--wait")
    node.stop()
    shutil.chown(node.data / "meta.properties", "nobody")
    shell(*cure(node, "belongs to root", "chown")[0])
    cluster.start(swaps.hand_over(node, KafkaNode))
    shown = json.loads(cluster.run("configs", "describe", "--topic", "kept", "--all", "--json"))
    expect("Kafka's retention", [it["value"] for it in shown if it["setting"] == "retention.ms"], ["-1"])
    expect("the records", len(admin.read(cluster, "kept")), 100)
    return "100 records kept"


def refuse_start(node, words):
    node.start()
    expect("the exit code", node.process.wait(60), 1)
    node.kill()
    expect(f"whether the start says {words!r}", bool(node.says(words)), True)


@case("long")
def cures_of_lost_disks(cluster):
    """A Millstream node loses its metadata.log.dir, and then its log directory while a move waits for it."""
    cluster.settings |= LENIENT
    nodes = first, _, node = [cluster.add(number) for number in swaps.VOTERS]
    disk = node.settings["metadata.log.dir"] = node.folder / "metadata-disk"
    cluster.start(*nodes)
    for topic, replica in (("spread", 3), ("waiting", 1)):
        admin.create(cluster, topic, [[replica]])
        admin.write(cluster, topic, *range(100))
    [alter] = cure(first, "spread", "add replicas with", "--to", "kafka")
    cluster.run(*(word.replace("TOPIC", "spread") for word in alter[1:]))
    cluster.wait_in_sync("spread", [1, 2, 3])

    node.stop()
    shutil.rmtree(disk)
    disk.mkdir()
    refuse_start(node, f"if a new disk takes its place, run `touch {disk}/replaced`")
    shell("touch", disk / "replaced")
    cluster.start(node)

    node.stop()
    cluster.settle()
    admin.reassign(cluster, "waiting", [[3]])
    cancel = cluster.wait("the advice", lambda: re.search("cancel them with `(.*?)`", cluster.run("migrate", "status")))
    cluster.run(*cancel[1].split()[1:])
    admin.wait_assigned(cluster, "waiting", [[1]])
    shutil.rmtree(node.data)
    refuse_start(node, f"other controllers have a leader, move the content of {disk} away")
    disk.rename(cluster.folder / "away")
    disk.mkdir()
    cluster.start(node)
    admin.elect_preferred(cluster)
    expect("the records", [len(admin.read(cluster, topic)) for topic in ("spread", "waiting")], [100, 100])
    return compare_replicas(cluster)
