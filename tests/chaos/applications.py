"""Java, librdkafka and franz-go clients that keep working during a whole case."""

import admin
import groups
from cases.failover import AsBroker, at_once, for_clients, records, share_group
from clients import TEAMS, produce
from cluster import expect, say
from data import Data
from judge import Traffic

PRODUCERS = ("java", "confluent", "franz_go")
# Its members use both protocols.
TEAM = "mixed"


class Applications:
    """`millstream verify` with and without transactions, a group of the three clients, and a share group."""

    def __init__(self, cluster, has_new_groups=True):
        """Without `has_new_groups`, the cluster has neither the consumer protocol nor share groups."""
        self.cluster, self.rounds = cluster, 0
        self.traffic = Traffic(cluster)
        broker, self.data = AsBroker(cluster), Data(cluster.folder / "consumed", records(0))
        admin.create(cluster, TEAM)
        team = [(client, protocol if has_new_groups else "classic") for client, protocol in TEAMS[TEAM]]
        self.members = [groups.Member(*it, broker, TEAM, cluster.folder / f"{TEAM}-{it[0]}") for it in team]
        self.broker, self.commits = broker, groups.Commits(broker, TEAM)
        cluster.callback(self.commits.end)
        self.sharers = share_group(cluster, "shared", admin.SPREAD) if has_new_groups else None
        self.work()

    def bootstrap(self):
        return for_clients(self.cluster, self.cluster.live("broker")[0])

    def end_offset(self):
        return sum(admin.offset(self.cluster, TEAM, index) for index in range(3))

    def work(self):
        """Returns once every client has made progress. The idempotent producers take turns."""
        before = self.end_offset()

        def has_committed():
            name, self.rounds = PRODUCERS[self.rounds % len(PRODUCERS)], self.rounds + 1
            written = produce(name, self.bootstrap(), TEAM, "lz4", self.data.path)
            expect(f"the records that {name} wrote", written, self.data.count)
            groups.wait_for(self.members, self.end_offset(), f"by {TEAM}")
            return sum(self.broker.committed(TEAM).values()) > before

        if self.sharers:
            self.sharers.fill(self.bootstrap())
        self.cluster.wait("new commits", has_committed, 1)
        if self.sharers:
            self.sharers.wait_finished("beside the other group")
        self.traffic.flows()
        say("all clients work")

    def verdict(self):
        expect("the records of the group's topic", self.end_offset(), self.rounds * self.data.count)
        if self.sharers:
            self.sharers.broker.bootstrap = self.bootstrap()
        shared = [self.sharers.verdict()] if self.sharers else []
        at_once(self.members, groups.Member.leave)
        self.commits.end()
        expect("commits that went back", self.commits.backwards, [])
        return ", ".join([self.traffic.verdict(), f"{self.commits.looks} looks at commits", *shared])
