"""aiokafka with the verbs of ../README.md."""

import asyncio
import os
import sys
import time

import aiokafka

import lines
import login
import member


def line(record):
    return lines.line(record.partition, record.offset, record.key, record.value)


async def produce(bootstrap, topic, compression, path):
    acknowledged, failures = lines.Acknowledged(), []
    producer = aiokafka.AIOKafkaProducer(
        bootstrap_servers=bootstrap,
        **login.aiokafka(),
        compression_type=None if compression == "none" else compression,
        enable_idempotence=True,
        linger_ms=5,
        request_timeout_ms=120_000,
    )
    await producer.start()

    def delivered(future):
        failures.append(future.exception()) if future.exception() else acknowledged.one()

    for partition, key, value in lines.read(path):
        (await producer.send(topic, value, key, partition)).add_done_callback(delivered)
    await producer.stop()
    acknowledged.tell()
    if failures:
        sys.exit(f"{len(failures)} failed: {failures[:3]}")


async def consume(bootstrap, topic, count):
    consumer = aiokafka.AIOKafkaConsumer(
        topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest",
        isolation_level=os.environ["ISOLATION"], **login.aiokafka(),
    )
    await consumer.start()
    end, read = time.monotonic() + 300, 0
    while read < int(count) and time.monotonic() < end:
        for records in (await consumer.getmany(timeout_ms=500, max_records=5000)).values():
            sys.stdout.write("".join(map(line, records)))
            read += len(records)
    await consumer.stop()
    if read < int(count):
        sys.exit(f"only {read} of {count} records within 300 s")


async def join(bootstrap, topic, group):
    consumer = aiokafka.AIOKafkaConsumer(
        topic,
        bootstrap_servers=bootstrap,
        **login.aiokafka(),
        group_id=group,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        session_timeout_ms=6000,
        heartbeat_interval_ms=1000,
    )
    ended = member.until_stdin_ends()
    await consumer.start()
    while not ended.is_set():
        polled = await consumer.getmany(timeout_ms=200, max_records=200)
        if polled:
            sys.stdout.write("".join(line(record) for records in polled.values() for record in records))
            sys.stdout.flush()
            try:
                await consumer.commit()
            except aiokafka.errors.KafkaError as error:
                # What was not committed comes again.
                print(repr(error), file=sys.stderr)
    await consumer.stop()


async def transact(bootstrap, topic):
    producer = aiokafka.AIOKafkaProducer(
        bootstrap_servers=bootstrap, transactional_id=topic, transaction_timeout_ms=600_000, **login.aiokafka()
    )
    await producer.start()

    def send(partition, value):
        return producer.send_and_wait(topic, value, value, partition)

    def offset(position):
        return producer.send_offsets_to_transaction({aiokafka.TopicPartition(topic, 0): position}, topic)

    steps = {
        "begin": producer.begin_transaction, "send": send, "offset": offset,
        "commit": producer.commit_transaction, "abort": producer.abort_transaction,
    }
    script = lines.steps()
    while step := await asyncio.to_thread(next, script, None):
        await steps[step[0]](*step[1])


verb = {"produce": produce, "consume": consume, "join": join, "transact": transact}[sys.argv[1]]
asyncio.run(verb(*sys.argv[2:]))
