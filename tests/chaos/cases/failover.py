"""The clients of tests/clients, all at once on three nodes, each of which is killed."""

import concurrent.futures
import itertools
import threading

import admin
import faults
import groups
import share_groups
import transactions
import users
import wire
from cases import case
from clients import CLIENTS, COMPRESSIONS, CONSUMERS, NOT_FROZEN, NOT_IDEMPOTENT, TEAMS, Failed, consume, produce
from cluster import PATIENT, WAIT_SECONDS, expect
from data import Data
from judge import compare_replicas
from logins import Endpoint
from protection import MUTUAL_TLS, SCRAM_BROKERS

RECORDS = 600
GROUP_SETTINGS = dict(setting.split("=") for setting in groups.BROKER)
SHARE_SETTINGS = dict(setting.split("=") for setting in share_groups.SETTINGS)
# The console tools are the Java client once more.
FAMILIES = [name for name in CLIENTS if name != "console"]


def records(round_):
    return [(b"key %d" % number, b"round %d, record %d;" % (round_, number) * 10) for number in range(RECORDS)]


def at_once(names, work, meanwhile=lambda: None):
    pool = concurrent.futures.ThreadPoolExecutor(len(names))
    futures = {name: pool.submit(work, name) for name in names}
    meanwhile()
    if failures := [f"{name}: {it.exception()!r}" for name, it in futures.items() if it.exception()]:
        raise Failed("\n".join(failures))


def for_clients(cluster, node):
    return Endpoint(node.bootstrap, users.application(cluster)) if cluster.protection else node.bootstrap


class AsBroker:
    """A cluster in the place of the `Broker` of tests/clients. When all scenarios have asked for the kill, each
    victim is killed and started in turn."""

    def __init__(self, cluster, victims=(), scenarios=1, assignment=admin.SPREAD):
        self.cluster, self.victims, self.assignment = cluster, victims, assignment
        # Some of the programs take one address only.
        self.bootstrap, self.run = for_clients(cluster, cluster.live("broker")[-1]), cluster.run
        self.barrier = threading.Barrier(scenarios, self.kill_each, WAIT_SECONDS)

    def create_topic(self, name, _partitions):
        admin.create(self.cluster, name, self.assignment)

    def committed(self, group):
        try:
            return admin.committed(self.cluster, group)
        except (OSError, IndexError, wire.Refused):
            return {}

    def kill(self):
        self.barrier.wait()

    def kill_each(self):
        for node in self.victims:
            with faults.killed(self.cluster, node):
                self.cluster.settle()

    def start(self):
        pass


def produce_through_kill(cluster, names, victim, data, is_replicated):
    """The leader dies with unacknowledged batches of each producer, which its successor has or has not."""
    index = victim.id - 1
    _, successor, last = (cluster[it] for it in admin.SPREAD[index])
    holder, blocked = (successor, last) if is_replicated else (last, successor)
    admin.elect_preferred(cluster)
    before, idempotent = admin.sizes(holder), [name for name in names if name not in NOT_IDEMPOTENT]

    def write(name):
        compression = COMPRESSIONS[(names.index(name) + index) % len(COMPRESSIONS)]
        expect("acknowledged records", produce(name, successor.bootstrap, name, compression, data.path), data.count)

    def all_wait():
        sizes = admin.sizes(holder)
        return all(sizes[name, index] > before[name, index] for name in idempotent)

    def kill():
        cluster.wait("a batch of each producer", all_wait)
        victim.kill()

    # Resets pass: the blocked node may be the controller, which learns of the kill from a refused connection.
    blocked.drop([victim], f"tcp sport {faults.INTERNAL_PORT} tcp flags & rst == 0")
    at_once(idempotent, write, kill)
    blocked.heal()
    cluster.settle()
    for name in NOT_IDEMPOTENT.intersection(names):
        write(name)
    cluster.start(victim)


@case("failover")
def all_producers(cluster):
    """Each family has batches in flight when their leader is killed; another reads each record once, in order."""
    cluster.has_internal_listener = True
    nodes = cluster.found(PATIENT)
    for name in FAMILIES:
        admin.create(cluster, name)
    for node in nodes:
        data = Data(cluster.folder / "round", records(node.id))
        produce_through_kill(cluster, FAMILIES, node, data, is_replicated=node.id != 2)
    whole = Data(cluster.folder / "whole", [record for node in nodes for record in records(node.id)])
    readers = dict(zip(reversed(FAMILIES), itertools.cycle(name for name in CONSUMERS if name in FAMILIES)))

    def check(name):
        expect("records", sum(admin.offset(cluster, name, index) for index in range(3)), whole.count)
        consume(readers[name], nodes[0].bootstrap, name, whole.count, cluster.folder / name)
        expect(f"what {readers[name]} finds wrong", whole.differences(cluster.folder / name), None)

    at_once(FAMILIES, check)
    return f"{len(FAMILIES)} clients, {compare_replicas(cluster)}"


def share_group(cluster, name, assignment, has_letters=False):
    """A topic of that name, and a Java and a librdkafka consumer that share it."""
    data = Data(cluster.folder / name, records(0))
    group = share_groups.ShareGroup(AsBroker(cluster, assignment=assignment), name, data, cluster.folder)
    if has_letters:
        group.keep_dead_letters()
    group.join()
    group.join()
    return group


def consume_through(cluster, teams, disturbances, assignment=admin.SPREAD, sharers=None):
    """Each team is a group. It processes and commits all records, and its commits never go back."""
    broker, data = AsBroker(cluster), Data(cluster.folder / "consumed", records(0))
    members, watchers = {}, []
    for team in teams:
        admin.create(cluster, team, assignment)
        members[team] = [groups.Member(*it, broker, team, cluster.folder / f"{team}-{it[0]}") for it in TEAMS[team]]
        watchers.append(groups.Commits(broker, team))
        cluster.callback(watchers[-1].end)

    def fill():
        bootstrap = for_clients(cluster, cluster.live("broker")[0])
        at_once(teams, lambda team: produce("franz_go", bootstrap, team, "none", data.path))
        if sharers:
            sharers.fill(bootstrap)

    def wait_processed(team):
        end = sum(admin.offset(cluster, team, index) for index in range(3))
        groups.wait_for(members[team], end, f"by {team}")

    def commit_more():
        """A commit that failed is made up for only with the next records."""
        before = {team: sum(admin.offset(cluster, team, index) for index in range(3)) for team in teams}

        def has_committed():
            fill()
            at_once(teams, wait_processed)
            return all(sum(broker.committed(team).values()) > before[team] for team in teams)

        cluster.wait("new commits of each group", has_committed, 1)
        if sharers:
            sharers.wait_finished("beside the other groups")

    commit_more()
    for fault, node in disturbances:
        admin.elect_preferred(cluster)
        fill()
        with fault(cluster, node):
            cluster.settle()
            # kafka-go asks only the address that it was given.
            if node.bootstrap != broker.bootstrap:
                commit_more()
    commit_more()
    at_once([member for team in teams for member in members[team]], groups.Member.leave)
    for watcher in watchers:
        watcher.end()
        # After a rebalance these clients commit an earlier offset themselves.
        if not NOT_FROZEN & dict(TEAMS[watcher.group]).keys():
            expect(f"commits of {watcher.group} that went back", watcher.backwards, [])
    return f"{len(teams)} groups, {sum(watcher.looks for watcher in watchers)} looks at their commits"


@case("failover", SCRAM_BROKERS)
def all_groups(cluster):
    """Groups of each family and of both protocols, and a share group, go on while each node is killed."""
    nodes = cluster.found(PATIENT | GROUP_SETTINGS | SHARE_SETTINGS)
    sharers = share_group(cluster, "shared", admin.SPREAD, has_letters=True)
    teams = [team for team, members in TEAMS.items() if len(members) == 1]
    summary = consume_through(cluster, teams, [(faults.killed, node) for node in nodes], sharers=sharers)
    return f"{summary}, {sharers.verdict()}, {compare_replicas(cluster)}"


def transact_through_kills(cluster, names, victims, assignment=admin.SPREAD):
    broker = AsBroker(cluster, victims, len(names), assignment)
    # The transaction of a quick client would time out while a slow one starts.
    started = threading.Barrier(len(names), timeout=WAIT_SECONDS)
    # librdkafka 2.16 discards a broker that Metadata has left out, but keeps it as the cached coordinator of a
    # group, and never sends TxnOffsetCommit again. So only its successor sends an offset after the kills.
    offsets = dict.fromkeys(names, 4) | {"confluent": None}
    at_once(names, lambda name: transactions.lives(name, broker, cluster.folder, offsets[name], started.wait))


@case("failover", MUTUAL_TLS)
def all_transactions(cluster):
    """Each family commits, aborts, fences, and continues a transaction after each node was killed."""
    names = [name for name in transactions.CLIENTS if name in FAMILIES]
    transact_through_kills(cluster, names, cluster.found(PATIENT))
    return f"{len(names)} clients, {compare_replicas(cluster)}"


@case("long")
def silent_faults_of_groups(cluster):
    """Java, librdkafka and franz-go in one group, while nodes are frozen and cut off."""
    first, second, _ = cluster.found(GROUP_SETTINGS)
    summary = consume_through(cluster, ["mixed"], [(faults.frozen, first), (faults.cut_off, second)])
    return f"{summary}, {compare_replicas(cluster)}"


@case("long")
def failing_members(cluster):
    """Members are killed and frozen too, as in the part `groups` of tests/clients."""
    teams, data = ["mixed", "mixed-again"], Data(cluster.folder / "data", records(0))
    broker = AsBroker(cluster, cluster.found(PATIENT | GROUP_SETTINGS), len(teams))
    at_once(teams, lambda team: groups.lives(TEAMS[team], broker, team, data, cluster.folder))
    return compare_replicas(cluster)
