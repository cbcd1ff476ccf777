"""A share group of real clients. Each record is processed, and none comes again after a confirmed acknowledgement."""

import collections
import itertools
import json
import time

from clients import SHARERS, Failed, produce
from data import PARTITIONS
from groups import TIMEOUT_SECONDS, Member, wait_for

# Short intervals, so that the records of a frozen member come again soon.
SETTINGS = (
    "group.share.min.heartbeat.interval.ms=500",
    "group.share.heartbeat.interval.ms=500",
    "group.share.min.record.lock.duration.ms=4000",
    "group.share.record.lock.duration.ms=4000",
    "group.share.delivery.count.limit=10",
    "share.coordinator.state.topic.num.partitions=3",
    # Loading then has to merge snapshots and updates.
    "share.coordinator.snapshot.update.records.per.snapshot=5",
)
# The partitions of a killed or frozen member wait for the end of its session.
BROKER = (*SETTINGS, "group.share.min.session.timeout.ms=6000", "group.share.session.timeout.ms=6000")


# The times are those of the machine's monotonic clock.
Delivery = collections.namedtuple("Delivery", "place count received confirmed")


def confirmed_by(member):
    """Each delivery whose acceptance or rejection the broker has confirmed."""
    *lines, _torn = member.output.read_text().split("\n")
    rows = [line.split()[1:] for line in lines if line.startswith("confirmed ")]
    return [
        Delivery((int(partition), int(offset)), int(count), int(received), int(confirmed))
        for partition, received, confirmed, *records in rows
        for offset, count in (record.split(":") for record in records)
    ]


def came_again(deliveries):
    """Whether one of a record's deliveries began after another one was confirmed.

    Two confirmations alone do not show that. Like Kafka, the broker confirms an acknowledgement below the start offset
    without effect, so a member whose lock has expired gets one too. That member has the lower delivery count.
    """
    pairs = itertools.permutations(deliveries, 2)
    return any(later.received > first.confirmed and later.count >= first.count for first, later in pairs)


def origin(letter):
    headers = {it["key"]: it["value"] for it in json.loads(letter)["headers"]}
    return int(headers["__dlq.errors.partition"]), int(headers["__dlq.errors.offset"])


class ShareGroup:
    """A topic, and the group of the same name. Members of the team's clients join in turn."""

    def __init__(self, broker, name, data, scratch, team=SHARERS):
        self.broker, self.name, self.data, self.scratch = broker, name, data, scratch
        self.team, self.clients = itertools.cycle(team), {}
        self.produced, self.has_letters = 0, False
        broker.create_topic(name, PARTITIONS)
        broker.run("configs", "set", "--group", name, "share.auto.offset.reset=earliest")

    @property
    def members(self):
        return list(self.clients)

    def running(self):
        return [member for member in self.members if member.process.poll() is None]

    def join(self):
        client, protocol = next(self.team)
        member = Member(client, protocol, self.broker, self.name, self.scratch / f"{self.name}-{len(self.clients)}")
        self.clients[member] = client
        return member

    def fill(self, bootstrap=None):
        if produce("franz_go", bootstrap or self.broker.bootstrap, self.name, "lz4", self.data.path) != self.data.count:
            raise Failed("not all records were produced")
        self.produced += self.data.count

    def lags(self):
        rows = json.loads(self.broker.run("groups", "describe", self.name, "--json"))["offsets"]
        return [row["lag"] for row in rows]

    def wait_finished(self, when):
        """Waits until the members have processed all records, and the stored state says so."""
        wait_for(self.members, self.produced, f"by the share group {when}")
        end = time.monotonic() + TIMEOUT_SECONDS
        while (lags := self.lags()) != [0] * PARTITIONS:
            if time.monotonic() > end:
                raise Failed(f"the lags are {lags} {when}: {[member.last_words() for member in self.members]}")
            time.sleep(0.2)

    def finish_more(self, when):
        self.fill()
        self.wait_finished(when)

    def involve(self, members, when):
        """Produces until each of the members has finished new records."""
        before, end = {it: len(confirmed_by(it)) for it in members}, time.monotonic() + TIMEOUT_SECONDS
        while idle := [it for it in members if len(confirmed_by(it)) == before[it]]:
            if time.monotonic() > end or any(it.process.poll() is not None for it in idle):
                words = [(self.clients[it], it.last_words()) for it in idle]
                raise Failed(f"members finish no records {when}: {words}")
            self.finish_more(when)

    def keep_dead_letters(self):
        """Raises share.version to a level that Kafka 4.3 nodes lack."""
        self.has_letters = True
        self.broker.run("cluster", "set-feature", "share.version=2")
        self.broker.create_topic(f"dlq.{self.name}", PARTITIONS)
        self.broker.run("configs", "set", "--topic", f"dlq.{self.name}", "errors.deadletterqueue.group.enable=true")
        self.broker.run("configs", "set", "--group", self.name, f"errors.deadletterqueue.topic.name=dlq.{self.name}")

    def check_letters(self, confirmed):
        """Each rejected record gets a letter, and no accepted one has a letter."""
        rejected = {(partition, offset) for partition, offset in confirmed if offset % 10 == 7}
        end, letters = time.monotonic() + TIMEOUT_SECONDS, set()
        while missing := rejected - letters:
            if time.monotonic() > end:
                raise Failed(f"{len(missing)} rejected records have no dead letter: {sorted(missing)[:20]}")
            letters = set(map(origin, self.broker.run("consume", f"dlq.{self.name}", "--format", "json").splitlines()))
            time.sleep(0.2)
        if accepted := letters & (confirmed - rejected):
            raise Failed(f"{len(accepted)} accepted records have a dead letter: {sorted(accepted)[:20]}")
        return f", {len(letters)} dead letters"

    def verdict(self, expected=None):
        """The members leave. Those that are `expected`, by default all, must still be at work."""
        self.involve(expected or self.members, "at the end")
        for member in self.running():
            member.leave()
        confirmed = collections.defaultdict(list)
        for delivery in itertools.chain.from_iterable(map(confirmed_by, self.members)):
            confirmed[delivery.place].append(delivery)
        if twice := sorted(place for place, deliveries in confirmed.items() if came_again(deliveries)):
            raise Failed(f"{len(twice)} records came again after their confirmed acknowledgement: {twice[:20]}")
        again = sum(len(member.places()) for member in self.members) - self.produced
        letters = self.check_letters(set(confirmed)) if self.has_letters else ""
        return f"{self.produced} records shared, {len(confirmed)} of them confirmed, {again} processed twice{letters}"


def lives(team, broker, topic, data, scratch):
    """A member is killed, then the broker while records are in flight, and another member is frozen."""
    group = ShareGroup(broker, topic, data, scratch, team)
    group.keep_dead_letters()
    try:
        first, second, third = (group.join() for _ in range(3))
        group.involve(group.members, "at the start")
        group.fill()
        first.kill()
        group.finish_more("after a member was killed")
        # The pending fetches of this member acquire records, which it still holds when the broker is killed.
        second.freeze()
        group.fill()
        broker.kill()
        broker.start()
        second.thaw()
        group.wait_finished("after the broker was killed")
        group.involve([second, third], "after the broker was killed")
        third.freeze()
        group.finish_more("while a member was frozen")
        third.thaw()
        return group.verdict([second, third])
    finally:
        for member in group.running():
            member.kill()
