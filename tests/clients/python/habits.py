"""librdkafka producers that work until their input ends: `habits.py HABIT BOOTSTRAP TOPIC`.

Each prints one JSON object in a line for each record or transaction.
"""

import itertools
import json
import random
import select
import sys
import time

import confluent_kafka as kafka

PARTITIONS = 3
# With the default of 10 s, the client would outwait each fault.
SETTINGS = {"reconnect.backoff.max.ms": 500, "log_level": 0}


def numbers(pause):
    return itertools.takewhile(lambda _: not select.select([sys.stdin], [], [], pause)[0], itertools.count())


def steady(bootstrap, topic, **options):
    """Prints when each record was sent and answered."""
    producer = kafka.Producer({**SETTINGS, "bootstrap.servers": bootstrap, "enable.idempotence": True})
    for number in numbers(0.02):
        def tell(error, _, number=number, sent=time.monotonic()):  # noqa: B008
            print(json.dumps({"number": number, "sent": sent, "done": time.monotonic(), "error": error and str(error)}))

        producer.produce(topic, str(number), "key", number % PARTITIONS, on_delivery=tell, **options)
        producer.poll(0)
    sys.exit(producer.flush(300))


def untimed(bootstrap, topic):
    steady(bootstrap, topic, timestamp=-1)


def finish(call):
    """Whether a call that ends a transaction has succeeded."""
    while True:
        try:
            call(300)
            return True
        except kafka.KafkaException as failure:
            if not failure.args[0].retriable():
                return False


def aborting(bootstrap, topic):
    """Writes a transaction's number to each partition. It aborts half of them while batches are in flight."""
    choices, producer = random.Random(1), None
    for number in numbers(0.02):
        while producer is None:
            producer = kafka.Producer({**SETTINGS, "bootstrap.servers": bootstrap, "transactional.id": topic})
            producer = producer if finish(producer.init_transactions) else None
        commits = choices.random() < 0.5
        try:
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(topic, str(number), "key", partition)
            producer.poll(choices.random() * 0.02)
            has_ended = finish(producer.commit_transaction if commits else producer.abort_transaction)
        except kafka.KafkaException:
            has_ended = False
        outcome = "aborted" if not commits else "committed" if has_ended else "unknown"
        print(json.dumps({"number": number, "outcome": outcome}))
        producer = producer if has_ended else None
    if producer is None:
        # This ends the transaction that was left open.
        finish(kafka.Producer({"bootstrap.servers": bootstrap, "transactional.id": topic}).init_transactions)


{"steady": steady, "untimed": untimed, "aborting": aborting}[sys.argv[1]](*sys.argv[2:])
