"""Kafka Streams' own system tests and Kafka Connect with exactly-once delivery. In each of them the broker
is killed, and then the application, while transactions are open."""

import contextlib
import itertools
import json
import signal
import subprocess
import threading
import urllib.request

from clients import CACHE, JAVA, Failed
from freezing import freeze
from pipelines import TIMEOUT_SECONDS, Program, kcat, worker_login
from ports import free_port

# So that a killed application is missed soon.
BROKER = (
    "group.initial.rebalance.delay.ms=0", "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.min.session.timeout.ms=6000", "group.streams.session.timeout.ms=6000",
    "group.streams.min.heartbeat.interval.ms=1000", "group.streams.heartbeat.interval.ms=1000",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=1000",
)
STREAMS = """bootstrap.servers={bootstrap}
state.dir={directory}/state
processing.guarantee=exactly_once_v2
"""
CLASSIC = "session.timeout.ms=6000\nheartbeat.interval.ms=1000\n"
SMOKE_TOPICS = "data echo fk max min min-suppressed min-raw dif sum sws-raw sws-suppressed cnt avg tagg"
EOS_TOPICS = "data echo min sum repartition max cnt"
WORKER = """bootstrap.servers={bootstrap}
group.id=workers
exactly.once.source.support=enabled
listeners=http://127.0.0.1:{port}
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
plugin.discovery=service_load
scheduled.rebalance.max.delay.ms=0
offset.storage.partitions=2
""" + CLASSIC + "".join(
    f"{kind}.storage.topic={kind}\n{kind}.storage.replication.factor=1\n" for kind in ("config", "offset", "status")
)


class Programs(contextlib.ExitStack):
    """Java programs that end with the test, and their properties."""

    def __init__(self, directory, properties, jars=None):
        super().__init__()
        directory.mkdir()
        self.directory, self.properties = directory, directory / "properties"
        self.properties.write_text(properties)
        self.options = [f"-Djava.io.tmpdir={directory}"]
        self.options += ["-cp", f"{JAVA[-1]}:{CACHE / jars}/*"] if jars else []

    def start(self, name, *command):
        (self.directory / name).mkdir()
        program = Program(self.directory / name, *self.options, *command)
        self.callback(program.kill)
        return program


def end_of(broker, topic, isolation):
    return sum(it["end"] for it in json.loads(broker.run("offsets", "list", topic, "--isolation", isolation, "--json")))


def freeze_in_transaction(broker, program, topic, meanwhile):
    """Waits until the program has ended a transaction in the topic, and stops it in a later one."""
    before = end_of(broker, topic, "read_committed")

    def is_caught():
        meanwhile()
        if end_of(broker, topic, "read_committed") == before:
            return False
        freeze(program.process)
        if end_of(broker, topic, "read_uncommitted") > end_of(broker, topic, "read_committed"):
            return True
        program.process.send_signal(signal.SIGCONT)
        return False

    program.wait_until(is_caught, "a second transaction")


def disturb(broker, program, topic, meanwhile=lambda: None):
    freeze_in_transaction(broker, program, topic, meanwhile)
    broker.kill()
    program.process.send_signal(signal.SIGCONT)
    broker.start()
    freeze_in_transaction(broker, program, topic, meanwhile)
    program.kill()


def verdict(program, *wanted):
    with contextlib.suppress(subprocess.TimeoutExpired):
        program.process.wait(2 * TIMEOUT_SECONDS)
    lines = program.said().splitlines()
    if not all(line in lines for line in wanted) or "PROCESSED-MORE-THAN-GENERATED" in lines:
        raise Failed(f"the driver says {program.said()[-1500:]}")
    return ", ".join(wanted)


def smoke(broker, directory):
    """StreamsSmokeTest in a streams group (KIP-1071)."""
    for topic in SMOKE_TOPICS.split():
        broker.create_topic(topic, 2)
    properties = STREAMS.format(bootstrap=broker.bootstrap, directory=directory) + "group.protocol=streams\n"
    with Programs(directory, properties, "streams-smoke") as programs:
        application = ("org.apache.kafka.streams.tests.StreamsSmokeTest", programs.properties, "process")
        first = programs.start("first", *application)
        first.wait_until(lambda: "-> RUNNING" in first.said(), "the start")
        driver = programs.start("driver", "SmokeDriver", broker.bootstrap)

        def pace():
            """The driver's records have to last until both kills, however slow the application is."""
            lead = end_of(broker, "data", "read_uncommitted") - end_of(broker, "echo", "read_uncommitted")
            driver.process.send_signal(signal.SIGSTOP if lead > 300 else signal.SIGCONT)

        disturb(broker, first, "echo", pace)
        driver.process.send_signal(signal.SIGCONT)
        programs.start("second", *application)
        return verdict(driver, "ALL-RECORDS-DELIVERED", "SUCCESS")


def eos(broker, directory):
    """StreamsEosTest with repartitioning, in a classic group."""
    for topic in EOS_TOPICS.split():
        broker.create_topic(topic, 2)
    # The application would create these with three replicas.
    for store in (3, 7, 14, 18):
        name = f"EosTest-KSTREAM-AGGREGATE-STATE-STORE-{store:010}-changelog"
        broker.create_topic(name, 2, [("cleanup.policy", "compact")])
    properties = STREAMS.format(bootstrap=broker.bootstrap, directory=directory) + CLASSIC
    with Programs(directory, properties, "streams-eos") as programs:
        test = ("org.apache.kafka.streams.tests.StreamsEosTest", programs.properties)
        driver = programs.start("driver", *test, "run")
        disturb(broker, programs.start("first", *test, "process-complex"), "echo")
        driver.terminate()
        second = programs.start("second", *test, "process-complex")
        written = end_of(broker, "data", "read_committed")

        def counted():
            return len(broker.run("consume", "cnt", "--isolation", "read_committed", "--format", "%o\\n").split())

        second.wait_until(lambda: counted() >= written, "the last record")
        second.terminate()
        verifier = programs.start("verifier", *test, "verify-complex")
        return f"{written} records, {verdict(verifier, 'ALL-RECORDS-DELIVERED')}"


def configure(port, source):
    """Whether the worker has accepted the connector."""
    settings = {
        "connector.class": "FileStreamSource", "file": str(source), "topic": "lines",
        "exactly.once.support": "required",
        "transaction.boundary": "interval", "transaction.boundary.interval.ms": "1500",
    }
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}/connectors/source/config", json.dumps(settings).encode(),
        {"Content-Type": "application/json"}, method="PUT",
    )
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60):
            return True
    except OSError:
        return False


@contextlib.contextmanager
def growing(path):
    """Appends numbered lines to a file, 1,000 a second."""
    ended = threading.Event()

    def append():
        numbers = itertools.count()
        with open(path, "ab", buffering=0) as file:
            while not ended.wait(0.1):
                file.write(b"".join(b"line %d\n" % next(numbers) for _ in range(100)))

    thread = threading.Thread(target=append)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def connect(broker, directory):
    """A growing file into a topic, by a distributed worker (KIP-618)."""
    broker.create_topic("lines", 1)
    broker.allow("application", "--producer --consumer --topic config --topic offset --topic status --group workers")
    broker.allow("application", "--operation write --topic lines")
    transactional_ids = "--transactional-id connect-cluster-workers --transactional-id workers-source-0"
    broker.allow("application", "--operation write,describe", transactional_ids)
    port, source = free_port(), directory / "from"

    def read(isolation):
        return kcat(broker, "-Ceq", "-t", "lines", "-X", f"isolation.level={isolation}")

    with Programs(directory, WORKER.format(bootstrap=broker.bootstrap, port=port) + worker_login(broker)) as programs:
        source.touch()
        worker = ("org.apache.kafka.connect.cli.ConnectDistributed", programs.properties)
        first = programs.start("first", *worker)
        first.wait_until(lambda: configure(port, source), "the connector")
        with growing(source):
            disturb(broker, first, "lines")
        second, lines = programs.start("second", *worker), source.read_bytes().splitlines()
        second.wait_until(lambda: lines[-1] in read("read_committed"), "the last line")
        second.terminate()
    if (found := read("read_committed").splitlines()) != lines:
        raise Failed(f"the topic has other lines than the file: {len(found)} and {len(lines)}")
    return f"{len(lines)} lines, {len(read('read_uncommitted').splitlines()) - len(lines)} more were aborted"
