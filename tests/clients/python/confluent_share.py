"""The verb `join` of ../README.md in a share group, with librdkafka's share consumer."""

import sys
import time

import confluent_kafka as kafka
from confluent_kafka import AcknowledgeType

import lines
import login
import member


def verdict(message):
    if message.offset() % 10 == 3 and message.delivery_count() == 1:
        return AcknowledgeType.RELEASE
    return AcknowledgeType.REJECT if message.offset() % 10 == 7 else AcknowledgeType.ACCEPT


def process(consumer, messages):
    received, finished = time.monotonic_ns(), []
    for message in messages:
        if message.error():
            print(message.error(), file=sys.stderr)
            continue
        consumer.acknowledge(message, verdict(message))
        if verdict(message) != AcknowledgeType.RELEASE:
            finished.append(message)
    print("".join(lines.line(it.partition(), it.offset(), it.key(), it.value()) for it in finished), end="", flush=True)
    for place, error in consumer.commit_sync().items():
        if error:
            print(error, file=sys.stderr)
        else:
            records = [f"{it.offset()}:{it.delivery_count()}" for it in finished if it.partition() == place.partition]
            words = ["confirmed", place.partition, received, time.monotonic_ns(), *records]
            print(" ".join(map(str, words)), flush=True)


def join(bootstrap, topic, group):
    settings = {
        **login.librdkafka(),
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "share.acknowledgement.mode": "explicit",
        "reconnect.backoff.max.ms": 500,
    }
    ended = member.until_stdin_ends()
    with kafka.ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while not ended.is_set():
            process(consumer, consumer.poll(0.2))
