"""Behaviour of Kafka 2.8 that could mislead a mirror. A check first shows it at Kafka, and then judges the mirror."""

import re
import struct

import admin
import batches
import crc32c
from clients import OLD_JVM
from cluster import WAIT_SECONDS, Cluster, expect, say
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from mirrors import logs, mirror_maker
from mirrors.commands import Mirror
from mirrors.sites import Site, ZooKeeperSite, start_standalone

from cases import case

FETCH, READ_COMMITTED = 1, 1
MAGIC, PRODUCER = 16, slice(43, 57)
COMPACTING = {"log.cleaner.min.compaction.lag.ms": 0, "log.cleaner.backoff.ms": 200}


def begin(source: Site, target: Cluster, topic: str, *values: str, properties: str = "") -> Mirror:
    """Starts a mirror of one topic, and waits for the copy. The topic may exist already."""
    admin.create(source, topic, [[1]])
    logs.write(source, topic, *values)
    mirror = Mirror(source, target, topic).create("--topics", topic, properties=properties)
    mirror.wait_copied(topic)
    return mirror


def recreate(source: Site, topic: str, *values: str) -> None:
    admin.delete(source, topic)
    # Kafka hides a topic before the deletion is complete, and refuses its name meanwhile.
    source.ask("CreateTopics", 7, topics=[admin.new_topic(topic, [[1]])])
    logs.write(source, topic, *values)


def old_formats(source: Site, target: Cluster) -> None:
    versions = source.ask("ApiVersions", 3, client_software_name="chaos", client_software_version="1").api_keys
    expect("Kafka's last version of Fetch", [it.max_version for it in versions if it.api_key == FETCH], [12])
    for magic, release in enumerate(("0.9.0", "0.10.2")):
        topic = f"format-{magic}"
        admin.create(source, topic, [[1]], {"message.format.version": release})
        mirror = begin(source, target, topic)
        logs.write(source, topic, "old")
        expect("the format that Kafka serves", logs.fetch(source, topic)[MAGIC], magic)
        mirror.wait_stopped(topic, "old-format")
        expect("the copy's offsets", logs.bounds(target, topic), (0, 0))


def withheld_marker(source: Site, target: Cluster) -> None:
    mirror, producers = begin(source, target, "markers"), []
    for name in ("committed", "open"):
        settings = {"transactional.id": name, "transaction.timeout.ms": 900_000}
        producers.append(producer := Producer(logs.client_settings(source) | settings))
        producer.init_transactions(WAIT_SECONDS)
        producer.begin_transaction()
        producer.produce("markers", name)
        producer.flush(WAIT_SECONDS)
    producers[0].commit_transaction(WAIT_SECONDS)
    source.wait("the marker", lambda: logs.read(source, "markers") == ["committed"])
    stable = batches.split(logs.fetch(source, "markers", isolation_level=READ_COMMITTED))
    expect("the batches of read_committed", [it.base for it in stable], [0])
    mirror.wait_copied("markers")
    expect("the committed records of the copy", logs.read(target, "markers"), ["committed"])
    mirror.run("failover", "--execute")
    logs.write(target, "markers", "new")
    expect("the committed records after the failover", logs.read(target, "markers"), ["committed", "new"])


def first_batch(site: Cluster, value: str) -> bytes:
    """The first batch of a new idempotent producer."""
    granted = site.ask("InitProducerId", 4, transactional_id=None)
    batch = bytearray(batches.build(value.encode()))
    batch[PRODUCER] = struct.pack(">qhi", granted.producer_id, granted.producer_epoch, 0)
    batch[logs.CRC] = struct.pack(">I", crc32c.crc32c(batch[logs.CRC.stop:]))
    return bytes(batch)


def same_producer_id(source: Site, target: Cluster) -> None:
    old, new = first_batch(source, "old"), first_batch(target, "new")
    expect("the first producer of the target", new[PRODUCER], old[PRODUCER])
    for topic in ("appended", "replayed"):
        admin.create(source, topic, [[1]])
        expect("the offsets that Kafka acknowledges", [logs.append(source, topic, it) for it in (old, new)], [0, 0])
        begin(source, target, topic).promote()
        if topic == "replayed":
            target[1].kill()
            target[1].start()
        expect("the offsets of a batch and its retry", [logs.append(target, topic, new) for _ in range(2)], [2, 2])
        expect("the records around the reset", logs.read(target, topic), ["old", "new"])


def start_inside_batch(source: Site, target: Cluster) -> None:
    admin.create(source, "trimmed", [[1], [1]])
    for index, start in enumerate((13, 20)):
        for _ in range(2):
            logs.append(source, "trimmed", batches.build(b"kept", count=10), index)
        logs.trim(source, "trimmed", start, index)
    expect("the base offset of the first batch", next(batches.split(logs.fetch(source, "trimmed", 13))).base, 10)
    mirror = begin(source, target, "trimmed")
    expect("the copy's offsets", [logs.bounds(target, "trimmed", it) for it in (0, 1)], [(13, 20), (20, 20)])
    logs.trim(source, "trimmed", 17)
    mirror.wait_copied("trimmed")
    expect("the copy's records", logs.read(target, "trimmed"), ["kept"] * 3)
    mirror.run("verify")


def recreated_topic(source: Site, target: Cluster) -> None:
    mirror = begin(source, target, "recreated", "a", "b")
    before = source.metadata(topic="recreated").topics[0].topic_id
    mirror.run("pause")
    recreate(source, "recreated", "x", "y", "z")
    expect("a fetch by name", list(batches.values(batches.split(logs.fetch(source, "recreated", 2)))), [b"z"])
    expect("whether the topic id is the same", source.metadata(topic="recreated").topics[0].topic_id == before, False)
    mirror.run("resume")
    mirror.wait_stopped("recreated", "recreated")
    expect("the stopped copy", logs.read(target, "recreated"), ["a", "b"])
    mirror.run("resume", "--recopy", "--execute")
    mirror.wait_copied("recreated")
    expect("the new copy", logs.read(target, "recreated"), ["x", "y", "z"])


def compacted_last_batch(source: Site, target: Cluster) -> None:
    settings = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0}
    admin.create(source, "compacted", [[1]], settings)
    producer = Producer(logs.client_settings(source) | {"linger.ms": 60_000, "compression.type": "gzip"})
    producer.list_topics("compacted", WAIT_SECONDS)

    def write(*keys: str) -> None:
        for key in keys:
            producer.produce("compacted", key * 100, key, 0)
        expect("the unsent records", producer.flush(WAIT_SECONDS), 0)

    def has_changed() -> bool:
        write("b")
        return logs.fetch(source, "compacted")[logs.CRC] != crc

    write("a", "b", "c")
    mirror, crc = begin(source, target, "compacted"), logs.fetch(source, "compacted")[logs.CRC]
    mirror.run("pause")
    write("b")
    source.wait("another CRC", has_changed, 0.3)
    expect("the offsets of the compacted batch", next(batches.split(logs.fetch(source, "compacted")))[:2], (0, 3))
    mirror.run("resume")
    mirror.wait_copied("compacted")
    mirror.run("verify")


def offset_beyond_end(source: Site, target: Cluster) -> None:
    mirror = begin(source, target, "offsets", "a", "b")
    begin(source, target, "empty")
    for group, topic, offset, copied in (("ahead", "offsets", 4, 2), ("zero", "offsets", 0, 0), ("new", "empty", 0, 0)):
        source.wait("a commit", lambda it=(group, topic, offset): admin.commit(source, *it) == 0)
        found = target.wait(f"the offset of {group}", lambda it=group: admin.committed(target, it))
        expect(f"the offset of {group}", found, {0: copied})
    settings = {"group.id": "ahead", "auto.offset.reset": "error", "enable.partition.eof": True}
    for site, code in ((source, KafkaError._AUTO_OFFSET_RESET), (target, KafkaError._PARTITION_EOF)):
        consumer = Consumer(logs.client_settings(site) | settings | {"enable.auto.commit": False})
        consumer.assign([TopicPartition("offsets", 0)])
        expect("the first event of a consumer", consumer.poll(WAIT_SECONDS).error().code(), code)
        consumer.close()
    logs.write(source, "offsets", "c", "d", "e")
    mirror.wait_copied("offsets")
    target.wait("the whole offset", lambda: admin.committed(target, "ahead") == {0: 4})


def restarted_source(source: Site, target: Cluster) -> None:
    """A starting broker lists no topics for a moment. This one has also lost records."""
    intact, diverged = (begin(source, target, it, "a", "b") for it in ("intact", "diverged"))
    brief = "mirror.truncation.wait.ms=2000\n"
    missing = begin(source, target, "missing", "a", "b", properties=brief)
    admin.delete(source, "missing")
    missing.wait_stopped("missing", "missing")
    truncated = begin(source, target, "truncated", "a", "b", properties=brief)
    for mirror in (diverged, truncated):
        mirror.run("pause")
    source[1].stop()
    for topic in ("diverged", "truncated"):
        folder = source[1].replica(topic, 0)
        next(folder.glob("*.log")).write_bytes(batches.stored(folder)[0].bytes)
        for index in folder.glob("*index"):
            index.unlink()
    source.start(source[1])
    for topic in ("intact", "diverged"):
        logs.write(source, topic, "c", "d")
    for mirror in (diverged, truncated):
        mirror.run("resume")
        mirror.wait_stopped(mirror.name, mirror.name)
    intact.wait_copied("intact")
    for topic in ("missing", "diverged", "truncated"):
        expect(f"the copy of {topic}", logs.read(target, topic), ["a", "b"])


# The first check needs clusters that have not given out a producer id.
CHECKS = (
    same_producer_id, old_formats, withheld_marker, start_inside_batch, recreated_topic, compacted_last_batch,
    offset_beyond_end, restarted_source,
)


def start_both(cluster: Cluster) -> Site:
    source = ZooKeeperSite(cluster)
    source.start(*source.lay_out(1, COMPACTING))
    start_standalone(cluster)
    return source


@case("long")
def mirror_traps(cluster: Cluster) -> str:
    """Kafka 2.8 has equal producer ids, old formats, and trimmed, compacted, recreated and truncated logs."""
    source = start_both(cluster)
    for check in CHECKS:
        say(check.__name__)
        check(source, cluster)
    return f"{len(CHECKS)} checks"


@case("long")
def silent_mirror_maker(cluster: Cluster) -> str:
    """MirrorMaker 2 copies to Millstream. It passes lost records and a recreated topic, at which a mirror stops."""
    source, theirs = start_both(cluster), Site(cluster, 20)
    start_standalone(theirs)
    mirrors = [begin(source, cluster, topic, "a", "b") for topic in ("overtaken", "recreated")]

    def run_mirror_maker(*values: str) -> None:
        maker = mirror_maker.start(source, theirs, OLD_JVM, {"new.task.shutdown.graceful.timeout.ms": 60_000})
        for topic in (it.name for it in mirrors):
            theirs.wait("MirrorMaker 2", lambda it=topic: logs.offset(theirs, it) >= len(values))
            expect(f"MirrorMaker 2's copy of {topic}", logs.read(theirs, topic), list(values))
        maker.terminate()
        maker.wait(WAIT_SECONDS)

    run_mirror_maker("a", "b")
    for mirror in mirrors:
        mirror.run("pause")
    logs.write(source, "overtaken", "x", "y", "z")
    logs.trim(source, "overtaken", 4)
    recreate(source, "recreated", "x", "y", "z")
    run_mirror_maker("a", "b", "z")
    log = (theirs.folder / mirror_maker.LOG).read_text()
    expect("MirrorMaker 2's warnings", re.findall(r"(?i).*(?:overtaken-0|recreated-0|out of range|truncat).*", log), [])
    for mirror in mirrors:
        mirror.run("resume")
        mirror.wait_stopped(mirror.name, mirror.name)
        expect("the stopped copy", logs.read(cluster, mirror.name), ["a", "b"])
    expect("the lost offsets", mirrors[0].stops()["overtaken"]["lost_offsets"], 2)
    return "MirrorMaker 2 skipped 4 records without a warning; the mirror stopped both partitions"
