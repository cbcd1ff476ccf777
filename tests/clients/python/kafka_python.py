"""kafka-python with the verbs of ../README.md."""

import logging
import os
import sys
import time

import kafka

import lines
import login
import member


def produce(bootstrap, topic, compression, path):
    acknowledged, failures = lines.Acknowledged(), []
    # Versions before 2.1 do not know these.
    of_later_versions = {"enable_idempotence": True, "delivery_timeout_ms": 120_000}
    known = kafka.KafkaProducer.DEFAULT_CONFIG
    producer = kafka.KafkaProducer(
        bootstrap_servers=bootstrap,
        **login.kafka_python(),
        compression_type=None if compression == "none" else compression,
        acks="all",
        linger_ms=5,
        max_block_ms=120_000,
        **{name: value for name, value in of_later_versions.items() if name in known},
    )
    for partition, key, value in lines.read(path):
        future = producer.send(topic, value, key, partition=partition)
        future.add_callback(lambda _metadata: acknowledged.one())
        future.add_errback(failures.append)
    producer.flush(120)
    producer.close()
    acknowledged.tell()
    if failures:
        sys.exit(f"{len(failures)} failed: {failures[:3]}")


def consume(bootstrap, topic, count):
    is_known = "isolation_level" in kafka.KafkaConsumer.DEFAULT_CONFIG
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=bootstrap, enable_auto_commit=False, auto_offset_reset="earliest", **login.kafka_python(),
        **({"isolation_level": os.environ["ISOLATION"]} if is_known else {}),
    )
    partitions = [kafka.TopicPartition(topic, p) for p in consumer.partitions_for_topic(topic)]
    consumer.assign(partitions)
    consumer.seek_to_beginning()
    end, read = time.monotonic() + 300, 0
    while read < count and time.monotonic() < end:
        for records in consumer.poll(timeout_ms=500, max_records=5000).values():
            for record in records:
                sys.stdout.write(
                    lines.line(record.partition, record.offset, record.key, record.value)
                )
                read += 1
    consumer.close()
    if read < count:
        sys.exit(f"only {read} of {count} records within 300 s")


class Rebalances(kafka.ConsumerRebalanceListener):
    has_new_assignment = False

    def on_partitions_revoked(self, revoked):
        pass

    def on_partitions_assigned(self, assigned):
        self.has_new_assignment = True


def join(bootstrap, topic, group):
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=bootstrap,
        **login.kafka_python(),
        group_id=group,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        session_timeout_ms=6000,
        heartbeat_interval_ms=1000,
        # With the default of five minutes, a member that misses an election stalls longer than a case waits.
        metadata_max_age_ms=5000,
    )
    rebalances = Rebalances()
    consumer.subscribe([topic], listener=rebalances)

    def poll():
        # Version 3.0 drops the assignment of a join that ends between two polls, so the join gets a long one.
        try:
            polled = consumer.poll(timeout_ms=200 if consumer.assignment() else 5000, max_records=200)
        except kafka.errors.KafkaConnectionError as error:
            # It lets a refused connection escape while it looks for the coordinator and no broker runs.
            if "ECONNREFUSED" not in str(error):
                raise
            print("poll:", error, file=sys.stderr)
            return []
        # It also keeps its position in a partition that it gets again, even if another member has read on meanwhile.
        if rebalances.has_new_assignment:
            rebalances.has_new_assignment = False
            try:
                for partition in consumer.assignment():
                    consumer.seek(partition, consumer.committed(partition) or 0)
            except (kafka.errors.KafkaError, ValueError) as error:
                print(error, file=sys.stderr)
                rebalances.has_new_assignment = True
            return []
        return [
            lines.line(record.partition, record.offset, record.key, record.value)
            for records in polled.values() for record in records
        ]

    def commit():
        try:
            consumer.commit()
        except kafka.errors.KafkaError as error:
            print(error, file=sys.stderr)

    member.work(poll, commit, lambda: consumer.close(autocommit=False))


def transact(bootstrap, topic):
    producer = kafka.KafkaProducer(
        bootstrap_servers=bootstrap, transactional_id=topic, transaction_timeout_ms=600_000, **login.kafka_python()
    )
    producer.init_transactions()

    def send(partition, value):
        producer.send(topic, value, value, partition=partition).get()

    def offset(position):
        offsets = {kafka.TopicPartition(topic, 0): kafka.OffsetAndMetadata(position, "", -1)}
        producer.send_offsets_to_transaction(offsets, topic)

    steps = {
        "begin": producer.begin_transaction, "send": send, "offset": offset,
        "commit": producer.commit_transaction, "abort": producer.abort_transaction,
    }
    for name, arguments in lines.steps():
        steps[name](*arguments)


def survive_resets():
    """Version 3.0 lets an OSError of a new connection escape, which ends its metadata refreshes for good. The kernel
    causes one by resetting the unaccepted connections of a killed broker, so no broker can avoid it."""
    from kafka.net.manager import KafkaConnectionManager

    build = KafkaConnectionManager._build_transport

    async def build_or_fail(*arguments, **options):
        try:
            return await build(*arguments, **options)
        except OSError as error:
            raise kafka.errors.KafkaConnectionError(error) from error

    KafkaConnectionManager._build_transport = build_or_fail


if kafka.__version__.startswith("3.0."):
    survive_resets()
verbs = {"produce": produce, "consume": lambda b, t, n: consume(b, t, int(n)), "join": join, "transact": transact}
verbs[sys.argv[1]](*sys.argv[2:])
