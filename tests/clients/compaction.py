"""A compacted topic of packages: what is left of it, whatever is killed when."""

import base64
import itertools
import json
import os
import pathlib
import time

from clients import Failed, consume, produce
from data import PARTITIONS, Data
import dump

# Every package comes so often, and the broker is killed so often while it does.
ROUNDS = 3
KILLS = 3
TOPIC = [
    ("cleanup.policy", "compact"), ("segment.bytes", str(1 << 20)), ("min.cleanable.dirty.ratio", "0"),
]
BROKER = ["log.cleaner.backoff.ms=50"]
PATIENCE_SECONDS = 120


def files(broker, topic):
    folders = [f"{broker.directory}/{topic}-{partition}" for partition in range(PARTITIONS)]
    return [f"{folder}/{name}" for folder in folders if os.path.isdir(folder) for name in os.listdir(folder)]


def is_compacting(listed):
    return any(name.endswith((".cleaned", ".swap")) for name in listed)


def kill_in_the_middle(broker, topic):
    """Kills the broker while it writes segments again, if that comes soon; answers whether."""
    end = time.monotonic() + 2
    while not (caught := is_compacting(files(broker, topic))) and time.monotonic() < end:
        time.sleep(0.005)
    broker.kill()
    broker.start()
    return caught


def is_compacted(broker, topic, partition):
    """Whether no key stands twice before the active segment."""
    names = [pathlib.Path(name) for name in files(broker, topic) if f"/{topic}-{partition}/" in name]
    active = max(int(name.stem) for name in names if name.suffix == ".log")
    printed = broker.run("consume", topic, "--partition", str(partition), "--format", "%o %k\\n")
    keys = [key for offset, key in map(str.split, printed.splitlines()) if int(offset) < active]
    return len(keys) == len(set(keys))


def wait(broker, topic):
    end = time.monotonic() + PATIENCE_SECONDS
    for partition in range(PARTITIONS):
        while not is_compacted(broker, topic, partition) or is_compacting(files(broker, topic)):
            if time.monotonic() > end:
                raise Failed(f"compaction does not come to an end in {PATIENCE_SECONDS} s")
            time.sleep(1)


def fill(broker, topic, path, stanzas):
    """Every package in each round, with kills. The last round is repeated until a kill has met a compaction.
    Answers the numbers of rounds and of such kills."""
    met, end = 0, time.monotonic() + ROUNDS * PATIENCE_SECONDS
    for rounds in itertools.count():
        if rounds >= ROUNDS and (met or time.monotonic() > end):
            return rounds, met
        number = min(rounds, ROUNDS - 1)
        data = Data(path, [(key, b"Round: %d\n" % number + value) for key, value in stanzas])
        left = [data.count * (kill + 1) // (KILLS + 1) for kill in range(KILLS)]

        def told(acknowledged):
            nonlocal met
            if left and left[0] <= acknowledged < data.count:
                left.pop(0)
                met += kill_in_the_middle(broker, topic)

        produce("confluent", broker.bootstrap, topic, "lz4", data.path, told)
        if left:
            raise Failed(f"{len(left)} of {KILLS} kills came too late")


def check_segments(broker, topic, names):
    """What Kafka's own tool reads: before the active segment, each package at most once, and the
    last round's stanza of it at or behind that. Answers how many records there are."""
    count, sealed_count = 0, 0
    for partition in range(PARTITIONS):
        records = dump.packages(broker.directory, topic, partition)
        active = max(segment for segment, *_ in records)
        sealed, last = set(), {}
        for segment, _, key, number in records:
            last[key] = number
            if segment == active:
                continue
            if key in sealed:
                raise Failed(f"{key} stands twice before the active segment of {topic}-{partition}")
            sealed.add(key)
        names = names - set(last)
        if old := [key for key, number in last.items() if number != ROUNDS - 1]:
            raise Failed(f"the last stanza of {len(old)} packages is lost, as that of {old[0]}")
        count += len(records)
        sealed_count += len(sealed)
    if names:
        raise Failed(f"{len(names)} packages are lost")
    return count, sealed_count


def check_consumed(broker, topic, count, expected, output):
    """What a consumer is shown last of each package is the last stanza, byte for byte."""
    consume("confluent", broker.bootstrap, topic, count, output)
    last = {}
    with open(output, encoding="ascii") as lines:
        for line in lines:
            record = json.loads(line)
            last[base64.b64decode(record["k"])] = base64.b64decode(record["v"])
    if last != expected:
        raise Failed("a consumer does not get the last stanza of each package")


def lives(broker, topic, stanzas, scratch):
    """Kills, compaction, an orderly end, and what Kafka's tool and a consumer find."""
    broker.create_topic(topic, PARTITIONS, TOPIC)
    rounds, met = fill(broker, topic, scratch / "round", stanzas)
    wait(broker, topic)
    broker.stop()
    last = {key: b"Round: %d\n" % (ROUNDS - 1) + value for key, value in stanzas}
    count, sealed = check_segments(broker, topic, {key.decode() for key in last})
    broker.start()
    check_consumed(broker, topic, count, last, scratch / "read")
    if not met:
        raise Failed("no kill met a compaction")
    kills = rounds * KILLS
    return f"{count} of {rounds * len(stanzas)} records, {sealed} sealed, {met} of {kills} kills in it"
