"""Changes of the schema registry on all nodes at once, under faults and beside Kafka."""

import collections
import concurrent.futures
import contextlib
import itertools
import threading
import time

import admin
import faults
import registry
from cases import case
from clients import Failed
from cluster import Cluster, expect, say
from judge import compare_replicas
from nodes import Node

# Registrations that each reachable node acknowledges during a fault, and again after it.
ROUND = 12
TICK_SECONDS = 0.1
SUBJECT_NOT_FOUND, SUBJECT_ALREADY_DELETED = 40401, 40404


class Race:
    """Two clients at each node. They keep going at a node that is dead or cut off."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.numbers, self.has_ended = cluster, itertools.count(), threading.Event()
        # The label of the schema that was acknowledged for each path: ids, GUIDs and versions.
        self.labels: dict[str, str] = {}
        self.ids: dict[str, int] = {}
        self.deleted_paths: set[str] = set()
        self.acknowledged: dict[Node, list[str]] = {node: [] for node in cluster.live()}
        self.errors: list[int | None] = []
        pool = concurrent.futures.ThreadPoolExecutor(6)
        self.clients = [pool.submit(self.work, node) for node in 2 * cluster.live()]
        cluster.callback(self.has_ended.set)

    def work(self, node: Node) -> None:
        while not self.has_ended.is_set():
            number = next(self.numbers)
            try:
                if number % 5:
                    # Three clients in a row bring the same schema, two of them to the same subject.
                    self.register(node, f"shared-{number % 2}", str(number // 3))
                else:
                    self.register_and_delete(node, f"brief-{number}", is_permanent=number % 2 == 0)
            except registry.Unavailable as error:
                self.errors.append(error.code)
            # All clients wake at the same ticks, so their changes collide even at a low rate.
            self.has_ended.wait(TICK_SECONDS - time.monotonic() % TICK_SECONDS)

    def register(self, node: Node, subject: str, label: str) -> list[str]:
        stored = registry.register(node, subject, label)
        paths = [
            f"/subjects/{subject}/versions/{stored['version']}",
            f"/schemas/ids/{stored['id']}", f"/schemas/guids/{stored['guid']}",
        ]
        expect(f"the id of schema {label}", stored["id"], self.ids.setdefault(label, stored["id"]))
        for path in paths:
            expect(f"the schema that was given {path}", label, self.labels.setdefault(path, label))
        # Only a node's first lookup can find it behind, so the routes take turns.
        path = paths[stored["id"] % len(paths)]
        for other in self.cluster.others(node):
            expect(f"{path} at {other}", registry.label_at(other, path), label)
        self.acknowledged[node].append(path)
        return paths

    def register_and_delete(self, node: Node, subject: str, is_permanent: bool) -> None:
        paths = self.register(node, subject, subject)
        self.delete(node, f"/subjects/{subject}", SUBJECT_ALREADY_DELETED)
        if is_permanent:
            self.delete(node, f"/subjects/{subject}?permanent=true", SUBJECT_NOT_FOUND)
        self.deleted_paths.update(paths if is_permanent else paths[:1])

    def delete(self, node: Node, path: str, code_if_done: int) -> None:
        """Repeats the request until its outcome is known."""
        answer = self.cluster.wait(f"DELETE {path}", lambda: registry.call(node, "DELETE", path))
        if answer.status != 200:
            expect(f"the error of DELETE {path}", answer.body["error_code"], code_if_done)

    def advance(self) -> None:
        goals = {node: len(self.acknowledged[node]) + ROUND for node in self.cluster.live()}

        def has_advanced() -> bool:
            for client in self.clients:
                if client.done():
                    raise Failed("a client has failed") from client.exception()
            return all(len(self.acknowledged[node]) >= goal for node, goal in goals.items())

        self.cluster.wait("registrations on all nodes", has_advanced)
        say(f"{len(self.ids)} schemas; errors by code: {dict(collections.Counter(self.errors))}")

    def end(self) -> None:
        self.has_ended.set()
        for client in self.clients:
            client.result()

    def expect_kept(self, node: Node, prefix: str = "/") -> None:
        for path, label in self.labels.items():
            if path.startswith(prefix) and path not in self.deleted_paths:
                expect(f"{path} at {node}", registry.label_at(node, path), label)

    def expect_on_all_nodes(self, label: str) -> None:
        """Also checks the changes that were made without an acknowledgement."""
        def all_agree() -> bool:
            self.register(self.cluster[1], "last", label)
            listings = [registry.ask(node, "/schemas?deleted=true&limit=-1") for node in self.cluster.live()]
            for node, listing in zip(self.cluster.live(), listings, strict=True):
                expect(f"the schemas of {node}", listing, listings[0])
                self.expect_kept(node)
                for path in self.deleted_paths:
                    expect(f"the status of {path} at {node}", registry.call(node, "GET", path).status, 404)

            def count(*fields: str) -> int:
                return len({tuple(it[field] for field in fields) for it in listings[0]})

            expect("distinct ids and schemas", {count("id"), count("schema")}, {count("id", "schema")})
            expect("distinct versions", {count("subject", "version"), count("subject", "id")}, {len(listings[0])})
            return True

        self.cluster.wait("answers of all nodes", all_agree)


def lead_at_controller(cluster: Cluster) -> None:
    """A controller that is cut off still renews its own broker's session for a while."""
    first = cluster.controller()
    order = [[it.id for it in (first, *cluster.others(first))]]
    admin.reassign(cluster, registry.TOPIC, order)
    admin.wait_assigned(cluster, registry.TOPIC, order)
    admin.elect_preferred(cluster)


def expect_no_denial(cluster: Cluster, race: Race, isolated: Node) -> None:
    """A node that cannot catch up must not say that a new schema does not exist."""
    path = cluster.wait("a registration", lambda: race.register(cluster.live()[0], "unseen", "unseen"))[1]
    with contextlib.suppress(registry.Unavailable):
        raise Failed(f"the isolated {isolated} answers {path} with {registry.call(isolated, 'GET', path)}")


@case("chaos")
def schema_races(cluster: Cluster) -> str:
    """Registrations and deletions race on three nodes, while the leader of `_schemas` and others die or are cut off."""
    nodes = registry.found(cluster)
    race = Race(cluster)
    race.advance()
    for fault, hits_leader in ((faults.killed, True), (faults.cut_off, True), (faults.killed, False)):
        if fault is faults.cut_off:
            lead_at_controller(cluster)
        leader = cluster.leader(registry.TOPIC)
        victim = leader if hits_leader else cluster.others(leader)[0]
        with fault(cluster, victim):
            if victim.is_apart:
                expect_no_denial(cluster, race, victim)
            race.advance()
        race.advance()
    race.end()
    race.expect_on_all_nodes("after the race")
    survivor = cluster.others(cluster.leader(registry.TOPIC))[0]
    say(f"kill all but {survivor}")
    for node in cluster.others(survivor):
        node.kill()
    if (code := registry.failure_of_change(survivor, "last")) not in (registry.NO_LEADER, registry.TIMED_OUT):
        raise Failed(f"a change without a leader fails with {code}")
    race.expect_kept(survivor, "/schemas/")
    survivor.kill()
    cluster.start(*nodes)
    race.expect_on_all_nodes("after the restart")
    replicas = compare_replicas(cluster)
    cluster.start(*nodes)
    lose_a_schema(cluster)
    return f"{len(race.ids)} schemas, {len(race.errors)} requests unanswered, {replicas}"


def lose_a_schema(cluster: Cluster) -> None:
    """The winner of an unclean election has never seen the last id, and must not give it again."""
    leader, stale = cluster[1], cluster[2]
    cluster.run("configs", "set", "--topic", registry.TOPIC, "min.insync.replicas=1")
    admin.reassign(cluster, registry.TOPIC, [[1, 2]])
    admin.wait_assigned(cluster, registry.TOPIC, [[1, 2]])
    stale.stop()
    cluster.wait_in_sync(registry.TOPIC, [1])
    lost = cluster.wait("a registration", lambda: registry.register(leader, "lost", "lost"))["id"]
    leader.kill()
    stale.start()
    cluster.wait("the stale broker", lambda: {it.node_id for it in cluster.metadata().brokers} == {2, 3})
    cluster.run("cluster", "elect-leaders", "--unclean", "--yes")
    given = cluster.wait("a registration", lambda: registry.register(stale, "lost", "other"))
    expect(f"the version, and whether {given} has a new id", (given["version"], given["id"] > lost), (1, True))
    cluster.start(leader)


def refuse_changes_under(cluster: Cluster, kafka: Node) -> None:
    """Kafka would ignore the condition of an append, so that two nodes could give out the same id."""
    def move_to(replicas: list[int]) -> None:
        admin.reassign(cluster, registry.TOPIC, [replicas])
        admin.wait_assigned(cluster, registry.TOPIC, [replicas])
        admin.elect_preferred(cluster)

    move_to([kafka.id, 1, 2])
    end = admin.offset(cluster, registry.TOPIC)
    for node in cluster.others(kafka):
        cluster.wait("error 50001", lambda it=node: registry.failure_of_change(it, "mixed") == registry.STORE_FAILED)
        expect("the schema under Kafka", registry.label_at(node, "/subjects/mixed/versions/1"), "first")
    expect(f"the end of {registry.TOPIC}", admin.offset(cluster, registry.TOPIC), end)
    move_to([1, 2, kafka.id])
    stored = cluster.wait("a registration", lambda: registry.register(cluster[3], "mixed", "second"))
    expect("the version after Kafka has led", stored["version"], 2)
