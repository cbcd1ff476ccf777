"""Programs that run for long on the clients: Kafka Connect and Kafka Streams, with the broker killed in
the middle. Their results must be as if it had not been."""

import collections
import re
import signal
import subprocess
import time

from clients import ENVIRONMENT, JAVA, JAVA_SERVER, Failed, environment_of, produce
from data import PARTITIONS
from logins import login_at

TIMEOUT_SECONDS = 300

WORKER = """bootstrap.servers={bootstrap}
offset.storage.file.filename={directory}/offsets
offset.flush.interval.ms=1000
listeners=http://127.0.0.1:0
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
plugin.discovery=service_load
# Without it a retry may write twice, which Connect puts up with.
producer.enable.idempotence=true
"""
SOURCE = """name=source
connector.class=org.apache.kafka.connect.file.FileStreamSourceConnector
file={directory}/from
topic=lines
"""
SINK = """name=sink
connector.class=org.apache.kafka.connect.file.FileStreamSinkConnector
file={directory}/to
topics=lines
"""


class Program:
    """A Java program, and what it says."""

    def __init__(self, directory, *command, environment=ENVIRONMENT):
        self.errors = directory / "errors"
        with open(self.errors, "wb") as errors:
            self.process = subprocess.Popen(
                [*JAVA_SERVER, *command], stdin=subprocess.PIPE, stdout=errors, stderr=errors, env=environment
            )

    def wait_until(self, done, what, pause=0.25):
        end = time.monotonic() + TIMEOUT_SECONDS
        while not done():
            if self.process.poll() is not None or time.monotonic() > end:
                raise Failed(f"{what} did not come: {self.errors.read_text()[-1500:]}")
            time.sleep(pause)

    def end(self):
        """An orderly end."""
        self.process.stdin.close()
        if self.process.wait(TIMEOUT_SECONDS):
            raise Failed(f"ended with {self.process.returncode}: {self.errors.read_text()[-1500:]}")

    def said(self):
        return self.errors.read_text(errors="replace")

    def terminate(self):
        self.process.terminate()
        try:
            self.process.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            # The JVM prints the stacks of its threads.
            self.process.send_signal(signal.SIGQUIT)
            time.sleep(2)
            raise Failed(f"did not end after SIGTERM: {self.said()[-30_000:]}") from None

    def kill(self):
        self.process.kill()
        self.process.wait()


def worker_login(broker):
    """A Connect worker does not pass its own login on to the clients of its connectors."""
    login = login_at(broker.bootstrap, "application")
    return "".join(login.properties(prefix) for prefix in ("", "producer.", "consumer.", "admin."))


def kcat(broker, *arguments):
    login = login_at(broker.bootstrap, "consumer")
    command = ["kcat", "-b", broker.bootstrap, *login.kcat_options(), *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, timeout=TIMEOUT_SECONDS, check=True).stdout


def connect(broker, records, directory):
    """A file into a topic, and the topic into another file."""
    directory.mkdir()
    source, sink = directory / "from", directory / "to"
    lines = [value.replace(b"\n", b"\x1d") + b"\n" for _, value in records]
    # The last lines are written after the kill, which therefore cannot come too late.
    early = len(lines) * 9 // 10
    source.write_bytes(b"".join(lines[:early]))
    sink.touch()
    files = []
    broker.allow("application", "--producer --consumer --topic lines --group connect-sink")
    for name, text in (("worker", WORKER + worker_login(broker)), ("source", SOURCE), ("sink", SINK)):
        files.append(directory / name)
        files[-1].write_text(text.format(bootstrap=broker.bootstrap, directory=directory))
    program = Program(directory, "org.apache.kafka.connect.cli.ConnectStandalone", *files)
    try:
        size = sum(map(len, lines))
        program.wait_until(lambda: sink.stat().st_size > size // 10, "a tenth of the lines", pause=0.05)
        broker.kill()
        with open(source, "ab") as file:
            file.writelines(lines[early:])
        broker.start()
        program.wait_until(lambda: sink.stat().st_size >= size, "the last line")
        program.terminate()
    finally:
        program.kill()
    if source.read_bytes() != sink.read_bytes():
        raise Failed(f"the sink has other lines than the source: {size} and {sink.stat().st_size} bytes")
    return f"{len(records)} lines"


def counted(broker):
    """The last count of each word, as it stands in the topic now."""
    printed = kcat(broker, "-C", "-e", "-q", "-t", "words", "-o", "beginning", "-f", "%s %k\n")
    updates = (line.split(b" ", 1) for line in printed.split(b"\n") if line)
    return {word: int(count) for count, word in updates}


def words(records):
    for _, stanza in records:
        _, _, description = stanza.partition(b"\nDescription: ")
        yield from filter(None, description.partition(b"\n")[0].split(b" "))


# What kafka-streams-groups.sh does with the group of an application: while it runs, and when it has ended.
LIVING = [
    ("--list --state", r"word-count +Stable"),
    ("--describe --verbose", r"word-count +packages +0 +\d+ "),
    ("--describe --members", r"word-count +\S+ +\S+ +\S+ +ACTIVE: \d"),
]
ENDED = [
    ("--describe --state", r"word-count .*Empty"),
    ("--reset-offsets --input-topic packages --to-earliest --dry-run", r"word-count +packages +0 +0"),
    ("--reset-offsets --all-input-topics --to-earliest --execute", r"word-count +packages +0 +0"),
    ("--delete-offsets --input-topic packages", "Successful"),
    ("--delete", "successful"),
]


def administer(broker, steps, directory):
    (directory / "login").write_text(login_at(broker.bootstrap).properties())
    for words, pattern in steps:
        group = [] if "--list" in words else ["--group", "word-count"]
        tool = [*JAVA, "org.apache.kafka.tools.streams.StreamsGroupCommand", "--command-config", directory / "login"]
        ran = subprocess.run(
            [*tool, "--bootstrap-server", broker.bootstrap, *words.split(), *group],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_SECONDS, check=False,
        )
        if not re.search(pattern, ran.stdout):
            raise Failed(f"kafka-streams-groups {words} says {ran.stdout[-1500:]}")


def streams(broker, data, records, directory, protocol):
    """How often each word stands in the descriptions of packages. Of two instances one is closed halfway."""
    directory.mkdir()
    for topic in ("packages", "words"):
        broker.create_topic(topic, PARTITIONS)
    broker.allow("application", "--operation read --topic packages --group word-count")
    broker.allow("application", "--operation write --topic words")
    broker.allow("application", "--operation all --prefix --topic word-count-")
    expected = collections.Counter(words(records))
    produce("confluent", broker.bootstrap, "packages", "lz4", data.path)
    programs, environment = [], environment_of(broker.bootstrap, "application")
    for name in ("first", "second"):
        (directory / name).mkdir()
        arguments = (broker.bootstrap, "packages", "words", directory / name / "state", protocol)
        programs.append(Program(directory / name, "WordCount", *arguments, environment=environment))
    program, leaving = programs
    try:
        program.wait_until(lambda: counted(broker), "the first word")
        broker.kill()
        broker.start()
        leaving.end()
        # The rest of the data, so that the kill was in the middle.
        produce("confluent", broker.bootstrap, "packages", "lz4", data.path)
        twice = {word: 2 * count for word, count in expected.items()}
        last = {}

        def done():
            last.update(counted(broker))
            last.pop(b"", None)
            return sum(last.values()) >= sum(twice.values())

        program.wait_until(done, "the last word", pause=1)
        if protocol == "streams":
            administer(broker, LIVING, directory)
        program.end()
        if protocol == "streams":
            administer(broker, ENDED, directory)
    finally:
        for program in programs:
            program.kill()
    if last != twice:
        wrong = [word for word in twice if last.get(word) != twice[word]]
        raise Failed(f"{len(wrong)} of {len(twice)} words are counted wrong, as {wrong[:3]}")
    return f"{sum(twice.values())} words, {len(twice)} different"
