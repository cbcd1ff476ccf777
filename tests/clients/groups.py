"""A group of real clients: joins, leaves, kills of members and of the broker. Each record is processed
at least once, what is committed never goes back, and after an orderly end the group goes on exactly
where it stopped."""

import json
import pathlib
import signal
import subprocess
import threading
import time

from clients import JAVA, NOT_FROZEN, NOT_FROZEN_IN_REBALANCE, Failed, command_of, environment_of, produce
from data import PARTITIONS
from freezing import freeze

TIMEOUT_SECONDS = 300
# The data comes so often before the orderly end.
ROUNDS = 5


# So that a killed member is missed soon: the consumer protocol's sessions are the broker's.
BROKER = (
    "group.consumer.min.session.timeout.ms=6000",
    "group.consumer.session.timeout.ms=6000",
    "group.consumer.min.heartbeat.interval.ms=1000",
    "group.consumer.heartbeat.interval.ms=1000",
)


class Member:
    def __init__(self, name, protocol, broker, topic, output):
        self.output, self.errors = output, output.with_suffix(".errors")
        self.parsed_places, self.parsed_bytes = [], 0
        command = [*command_of(name), "join", broker.bootstrap, topic, topic]
        environment = {**environment_of(broker.bootstrap, "consumer"), "GROUP_PROTOCOL": protocol}
        with open(output, "wb") as out, open(self.errors, "wb") as errors:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=out, stderr=errors, env=environment
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def freeze(self):
        """Longer than its session lasts: the group goes on without it, and it does not know."""
        freeze(self.process)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)

    def leave(self):
        self.process.stdin.close()
        if self.process.wait(TIMEOUT_SECONDS):
            raise Failed(f"a member ended with {self.process.returncode}: {self.last_words()}")

    def last_words(self):
        return self.errors.read_text()[-1500:]

    def places(self):
        """Partition and offset of each record that it has processed, a torn last line aside. Java's
        logging may write to the same place."""
        with open(self.output, "rb") as output:
            output.seek(self.parsed_bytes)
            *lines, torn = output.read().split(b"\n")
            self.parsed_bytes = output.tell() - len(torn)
        records = (json.loads(line) for line in lines if line.startswith(b"{"))
        self.parsed_places += [(record["p"], record["o"]) for record in records]
        return self.parsed_places


def wait_for(members, count, what):
    end, seen, counts = time.monotonic() + TIMEOUT_SECONDS, set(), dict.fromkeys(members, 0)
    while time.monotonic() < end:
        for member in members:
            places = member.places()
            seen.update(places[counts[member]:])
            counts[member] = len(places)
        if len(seen) >= count:
            return
        time.sleep(0.2)
    words = [member.last_words() for member in members]
    raise Failed(f"{len(seen)} of {count} records processed {what}: {words}")


def wait_for_rebalance(broker, group, members):
    """A cooperative group is also stable between its two rebalances, but a new member then has no partition."""
    end = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < end:
        state = broker.describe_group(group)
        owners = {row["member"] for row in state.get("offsets", [])}
        if state.get("state") == "Stable" and all(owners) and len(owners) == members:
            return
        time.sleep(0.2)
    raise Failed(f"the group does not settle with {members} members: {state}")


class Commits:
    """Looks again and again how far a group has committed."""

    def __init__(self, broker, group):
        self.broker, self.group = broker, group
        self.furthest, self.looks, self.backwards = {}, 0, []
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def watch(self):
        while not self.ended.wait(0.3):
            committed = self.broker.committed(self.group)
            self.looks += bool(committed)
            # A partition without an offset stands for a group that begins anew.
            for partition, furthest in self.furthest.items():
                if committed and (committed.get(partition) or 0) < furthest:
                    self.backwards.append((partition, furthest, committed.get(partition)))
            self.furthest.update({p: offset for p, offset in committed.items() if offset is not None})

    def end(self):
        self.ended.set()
        self.thread.join()


def lives(team, broker, topic, data, scratch):
    """All of it for a team, whose group is named like the topic and whose members join in turn; answers
    what to tell."""
    broker.create_topic(topic, PARTITIONS)
    members, commits = [], Commits(broker, topic)

    def join():
        name, protocol = team[len(members) % len(team)]
        member = Member(name, protocol, broker, topic, scratch / f"{topic}-{len(members)}")
        members.append(member)
        return member

    def fill():
        if produce("confluent", broker.bootstrap, topic, "none", data.path) != data.count:
            raise Failed("not all records were produced")

    try:
        first, second, *others = [join() for _ in range(max(2, len(team)))]
        fill()
        wait_for(members, data.count, "by the first members")
        second.kill()
        fill()
        wait_for(members, 2 * data.count, "after a member was killed")
        broker.kill()
        broker.start()
        third = join()
        fill()
        wait_for(members, 3 * data.count, "after the broker was killed")
        if team[0] in NOT_FROZEN_IN_REBALANCE:
            wait_for_rebalance(broker, topic, len([first, third, *others]))
        if team[0][0] not in NOT_FROZEN:
            first.freeze()
        fill()
        wait_for(members, 4 * data.count, "while a member was frozen")
        first.thaw()
        fill()
        wait_for(members, ROUNDS * data.count, "after it was thawed")
        for member in (first, third, *others):
            member.leave()
        before = len(members)
        fill()
        last = join()
        wait_for(members, (ROUNDS + 1) * data.count, "by the next member")
        last.leave()
        again = len(last.places()) - data.count
        if again:
            raise Failed(f"{again} records came again after an orderly end of {before} members")
    finally:
        commits.end()
        for member in members:
            if member.process.poll() is None:
                member.kill()
    if commits.backwards or not commits.looks:
        raise Failed(f"{commits.looks} looks, and what was committed went back: {commits.backwards}")
    records = (ROUNDS + 1) * data.count
    doubled = sum(len(member.places()) for member in members) - records
    return f"{records} records, {doubled} of them twice"


def decoded(directories):
    """Kafka's own tool finds each group in the segments of __consumer_offsets of its broker."""
    segments = [
        str(path)
        for directory in directories.values()
        for path in sorted(pathlib.Path(directory).glob("__consumer_offsets-*/*.log"))
    ]
    command = [
        *JAVA, "org.apache.kafka.tools.DumpLogSegments",
        "--offsets-decoder", "--files", ",".join(segments),
    ]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    if ran.returncode or "isvalid: false" in ran.stdout or "Exception" in ran.stderr:
        raise Failed(f"ended with {ran.returncode}: {ran.stderr[-800:]}")
    if missing := [group for group in directories if f'"{group}"' not in ran.stdout]:
        raise Failed(f"no records of the groups of {missing}: {ran.stdout[-800:]}")
    return f"{ran.stdout.count('offset: ')} records"
