"""An exactly-once job: `billing.py SETTINGS_AS_JSON` copies orders to invoices until its input is closed.

After each poll it prints the last committed value of each partition. Any error or stall ends the process.
"""

import itertools
import json
import select
import signal
import sys

from confluent_kafka import Consumer, Message, Producer, TopicPartition

ORDERS, INVOICES = TOPICS = ("orders", "invoices")
# The group and the transactional id.
JOB = "billing"
STALL_SECONDS, OFFSETS_STALL_SECONDS = 30, 5


def bill(consumer: Consumer, producer: Producer, orders: list[Message]) -> None:
    producer.begin_transaction()
    for order in orders:
        producer.produce(INVOICES, order.value(), order.key(), order.partition())
    ends = {it.partition(): it.offset() + 1 for it in orders}
    positions = [TopicPartition(ORDERS, *it) for it in ends.items()]
    # After the group's coordinator has died, librdkafka may wait for ever here, whatever the timeout.
    signal.alarm(OFFSETS_STALL_SECONDS)
    producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
    signal.alarm(STALL_SECONDS)
    producer.commit_transaction()


def main(settings: dict) -> None:
    signal.alarm(STALL_SECONDS)
    producer = Producer(settings | {"transactional.id": JOB, "compression.type": "zstd"})
    producer.init_transactions()
    producer.list_topics(INVOICES)
    consumer = Consumer(settings | {
        "group.id": JOB, "enable.auto.commit": False, "auto.offset.reset": "earliest",
        "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000,
    })
    assignments: list[list] = []
    consumer.subscribe([ORDERS], on_assign=lambda _, partitions: assignments.append(partitions))
    turns = itertools.count()
    while not select.select([sys.stdin], [], [], 0)[0]:
        signal.alarm(STALL_SECONDS)
        orders = consumer.consume(3000, 0.2)
        if errors := [it.error() for it in orders if it.error()]:
            sys.exit(f"the job's consumer has failed: {errors[0]}")
        if len(assignments) > 1:
            # One call may return records from before a rebalance, and the same records from after it.
            sys.exit("the group has rebalanced")
        if orders and next(turns) % 4 == 0:
            producer.begin_transaction()
            producer.produce(INVOICES, "aborted", partition=orders[0].partition())
            producer.flush()
            producer.abort_transaction()
        if orders:
            bill(consumer, producer, orders)
        print(json.dumps({it.partition(): int(it.value()) for it in orders}), flush=True)
    consumer.close()


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
