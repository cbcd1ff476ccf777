"""Applications that move between sites, on librdkafka: a producer of orders, and an exactly-once job."""

import itertools
import json
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import admin
from cluster import Cluster, expect, say
from confluent_kafka import KafkaError, Message, Producer
from logins import Login

from mirrors import billing, logs
from mirrors.billing import INVOICES, ORDERS, TOPICS

INDEXES = range(3)


class Worker:
    """A thread that works until its event is set."""

    def __init__(self, work: Callable[[threading.Event], None]) -> None:
        self.ending = threading.Event()
        self.future = ThreadPoolExecutor(1).submit(work, self.ending)

    def has_ended(self) -> bool:
        """Raises the thread's exception."""
        return self.future.done() and self.future.result() is None

    def stop(self, site: Cluster) -> None:
        self.ending.set()
        site.wait("an application to stop", self.has_ended)


class Shop:
    """Each partition of ORDERS has the numbers from 0 on. The job copies them to INVOICES."""

    def __init__(self, site: Cluster, login: Login | None = None) -> None:
        self.sent, self.errors = 0, []
        # The number after the last one that was acknowledged, or committed by the job, in each partition.
        self.ordered, self.billed = [0 for _ in INDEXES], [0 for _ in INDEXES]
        ids = [node.id for node in site.live("broker")]
        for topic in TOPICS:
            admin.create(site, topic, [ids[at:] + ids[:at] for at in INDEXES])
        self.start(site, login)

    def start(self, site: Cluster, login: Login | None = None) -> None:
        self.site, self.settings = site, logs.client_settings(site, login)
        self.producer, self.job = Worker(self.order), Worker(self.supervise)
        self.flows()

    def order(self, ending: threading.Event) -> None:
        settings = {"enable.idempotence": True, "compression.type": "lz4", "message.timeout.ms": 0, "max.in.flight": 1}
        producer = Producer(self.settings | settings)
        while not ending.wait(0.1):
            for number, index in itertools.product(range(self.sent, self.sent + 10), INDEXES):
                producer.produce(ORDERS, str(number), "customer" * 8, index, on_delivery=self.delivered)
            self.sent += 10
            producer.poll(0)
            # The load adapts to a slow machine.
            if len(producer) > 150:
                producer.flush()
        producer.flush()

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        self.ordered[message.partition()] = int(message.value()) + 1

    def supervise(self, ending: threading.Event) -> None:
        command = [sys.executable, billing.__file__, json.dumps(self.settings)]
        while True:
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as job:
                for line in job.stdout:
                    for index, last in json.loads(line).items():
                        self.billed[int(index)] = last + 1
                    if ending.is_set():
                        job.stdin.close()
            if job.returncode == 0:
                return
            say(f"the job ended with {job.returncode}, and starts again")

    def flows(self) -> None:
        """Waits until the job has committed new orders in each partition."""
        sent = self.sent

        def has_billed() -> bool:
            expect("the producer's errors", self.errors, [])
            return not self.producer.has_ended() and not self.job.has_ended() and min(self.billed) > sent

        try:
            self.site.wait("new invoices", has_billed)
        finally:
            say(f"sent {self.sent}, acknowledged {self.ordered}, billed {self.billed}")

    def stop(self) -> None:
        """The job stops first, so that it has to continue in the middle of each partition."""
        self.job.stop(self.site)
        sent = self.sent + 10
        self.site.wait("orders without invoices", lambda: min(self.ordered) > sent)
        self.producer.stop(self.site)

    def verdict(self) -> str:
        self.producer.stop(self.site)
        expect("the producer's errors", self.errors, [])
        expected = [str(number) for number in range(self.sent)]
        for index in INDEXES:
            self.site.wait("the last invoice", lambda it=index: expected[-1] in logs.read(self.site, INVOICES, it))
        self.job.stop(self.site)
        for place in itertools.product(TOPICS, INDEXES):
            for found, number in itertools.zip_longest(logs.read(self.site, *place), expected):
                expect(f"a record of {place}", found, number)
        return f"{len(INDEXES) * self.sent} orders billed exactly once"
