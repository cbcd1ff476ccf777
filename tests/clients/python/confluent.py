"""librdkafka, through confluent-kafka, with the verbs of ../README.md."""

import os
import sys
import time

import confluent_kafka as kafka

import confluent_share
import lines
import login
import member


def produce(bootstrap, topic, compression, path):
    acknowledged, failures = lines.Acknowledged(), []

    def delivered(error, _message):
        failures.append(error) if error else acknowledged.one()

    producer = kafka.Producer({
        **login.librdkafka(),
        "bootstrap.servers": bootstrap,
        "compression.type": compression,
        "enable.idempotence": True,
        "linger.ms": 5,
        "queue.buffering.max.messages": 1_000_000,
        "delivery.timeout.ms": 120_000,
        "reconnect.backoff.max.ms": 500,
    })
    for partition, key, value in lines.read(path):
        producer.produce(topic, value, key, partition, on_delivery=delivered)
        producer.poll(0)
    left = producer.flush(120)
    acknowledged.tell()
    if failures or left:
        sys.exit(f"{len(failures)} failed, {left} left: {failures[:3]}")


def consume(bootstrap, topic, count):
    consumer = kafka.Consumer({
        **login.librdkafka(),
        "bootstrap.servers": bootstrap,
        "group.id": "unused: partitions are assigned",
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
    })
    partitions = consumer.list_topics(topic, timeout=20).topics[topic].partitions
    assigned = [kafka.TopicPartition(topic, p, kafka.OFFSET_BEGINNING) for p in partitions]
    consumer.assign(assigned)
    end, read = time.monotonic() + 300, 0
    while read < count and time.monotonic() < end:
        for message in consumer.consume(1000, timeout=0.5):
            if message.error():
                sys.exit(str(message.error()))
            sys.stdout.write(
                lines.line(message.partition(), message.offset(), message.key(), message.value())
            )
            read += 1
    if read < count:
        sys.exit(f"only {read} of {count} records within 300 s")


def join(bootstrap, topic, group):
    protocol = os.environ["GROUP_PROTOCOL"]
    if protocol == "share":
        return confluent_share.join(bootstrap, topic, group)
    sessions = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
    consumer = kafka.Consumer({
        **login.librdkafka(),
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "group.protocol": protocol,
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "reconnect.backoff.max.ms": 500,
        **(sessions if protocol == "classic" else {}),
    })
    consumer.subscribe([topic])

    def poll():
        messages = consumer.consume(200, timeout=0.2)
        return [
            lines.line(message.partition(), message.offset(), message.key(), message.value())
            for message in messages if not message.error()
        ]

    def commit():
        try:
            consumer.commit(asynchronous=False)
        except kafka.KafkaException as error:
            print(error, file=sys.stderr)

    member.work(poll, commit, consumer.close)


def transact(bootstrap, topic):
    settings = {**login.librdkafka(), "bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 500}
    # After a re-bootstrap librdkafka 2.16 waits for its discarded connection to the group's coordinator, and
    # never sends TxnOffsetCommit, also with Apache Kafka.
    producer = kafka.Producer({
        **settings, "transactional.id": topic, "transaction.timeout.ms": 600_000, "metadata.recovery.strategy": "none",
    })
    consumer = kafka.Consumer({**settings, "group.id": topic})
    producer.init_transactions()

    def send(partition, value):
        producer.produce(topic, value, value, partition)
        producer.flush()

    def offset(position):
        offsets = [kafka.TopicPartition(topic, 0, position)]
        producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())

    steps = {
        "begin": producer.begin_transaction, "send": send, "offset": offset,
        "commit": producer.commit_transaction, "abort": producer.abort_transaction,
    }
    for name, arguments in lines.steps():
        steps[name](*arguments)


verbs = {"produce": produce, "consume": lambda b, t, n: consume(b, t, int(n)), "join": join, "transact": transact}
verbs[sys.argv[1]](*sys.argv[2:])
