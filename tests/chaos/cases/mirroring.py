"""Applications move to another cluster by a mirror, while nodes of both clusters are killed."""

import dataclasses
import json
import os

import admin
import codes
import faults
import users
from broker import BINARY
from clients import Failed
from cluster import PATIENT, Cluster, expect, say
from judge import compare_replicas
from logins import Login
from mirrors import logs
from mirrors.billing import INVOICES, JOB, ORDERS, TOPICS
from mirrors.commands import Mirror
from mirrors.shop import Shop
from mirrors.sites import Site, ZooKeeperSite, lay_out_kafka, start_standalone
from nodes import Node
from protection import ALL_SCRAM, CERTIFICATE, SCRAM, Authority, Protection, password_of
from sandbox import shell

from cases import case

CLUSTER, DENY = 4, 2
READ, DESCRIBE, DESCRIBE_CONFIGS = 3, 8, 10
STORE_PASSWORD = "secret-of-the-stores"
# A slow machine must not shrink the in-sync replicas before a kill. A killed node is noticed by its closed port.
STEADY = {"broker.session.timeout.ms": 10_000, "replica.lag.time.max.ms": 30_000}


def advance(mirror: Mirror, shop: Shop) -> None:
    shop.flows()
    mirror.wait_copied(*TOPICS)


def kill_in_pairs(mirror: Mirror, shop: Shop, numbers: tuple[int, ...]) -> None:
    """The copy advances while a node of each side is down."""
    source, target = mirror.source, mirror.target
    for number in numbers:
        source.settle()
        target.settle()
        with faults.killed(source, source[number]), faults.killed(target, target.leader(ORDERS, number - 1)):
            # ZooKeeper refuses a broker whose last session has not ended.
            source.settle_brokers()
            advance(mirror, shop)
        advance(mirror, shop)


def kill_source_controller(mirror: Mirror, shop: Shop) -> None:
    """Kafka elects no leader without its only controller, so the lag rises."""
    with faults.killed(mirror.source, mirror.source[1]):
        mirror.target.wait("a rising lag", lambda: (mirror.status()["lag_seconds"] or 0) >= 2, 0.5)
    advance(mirror, shop)


def expect_read_only(site: Cluster) -> None:
    def answer() -> int:
        code = admin.offer(site.leader(ORDERS), ORDERS, "stray").error_code
        expect("whether a copy took a record", code == 0, False)
        return code

    site.wait("a refusal", lambda: answer() == codes.POLICY_VIOLATION)


def stop_for_switch(mirror: Mirror, shop: Shop) -> None:
    expect("the stopped partitions", mirror.stops(), {})
    expect_read_only(mirror.target)
    shop.stop()


def continue_at_target(mirror: Mirror, shop: Shop, login: Login | None = None) -> str:
    source, target = mirror.source, mirror.target
    count = logs.compare(source, target, *TOPICS)
    offsets = [site.wait("the offsets", lambda it=site: admin.committed(it, JOB)) for site in (target, source)]
    expect("the job's offsets", *offsets)
    shop.start(target, login)
    return f"{count} batches equal at both sites"


def leave_source(mirror: Mirror, shop: Shop) -> str:
    for node in mirror.source.live():
        node.kill()
    mirror.run("delete")
    return f"{shop.verdict()}, {compare_replicas(mirror.target)}"


@case("peer")
def mirror_of_kafka(cluster: Cluster) -> str:
    """Three nodes mirror Kafka while both sides are killed. An exactly-once job then moves by `promote`."""
    source = Site(cluster)
    lay_out_kafka(source, 1)[0].start()
    cluster.found(STEADY)
    source.settle()
    shop, mirror = Shop(source), Mirror(source, cluster).create()
    advance(mirror, shop)
    cluster.settle()
    with faults.killed(cluster, cluster.leader(INVOICES)):
        advance(mirror, shop)
    with faults.killed(cluster, cluster.controller()):
        kill_source_controller(mirror, shop)
    stop_for_switch(mirror, shop)
    mirror.promote()
    return f"{continue_at_target(mirror, shop)}, {leave_source(mirror, shop)}"


def follow_changes(mirror: Mirror) -> None:
    say("a new topic, a new partition, a setting and a log start follow")
    source, target = mirror.source, mirror.target
    admin.create(source, "later", admin.SPREAD[:1])
    logs.write(source, "later", "a", "b", "c")
    mirror.wait_copied("later")
    source.ask("CreatePartitions", 3, topics=[{"name": "later", "count": 2, "assignments": None}], timeout_ms=8000)
    source.leader("later", 1)
    admin.configure(source, admin.TOPIC, "later", {"retention.bytes": 123_456_789})
    logs.trim(source, "later", 2)
    mirror.wait_copied("later")
    wanted = {"retention.bytes": "123456789", "retention.ms": str(1000 * 3_600_000)}

    def settings() -> dict:
        resource = {"resource_type": admin.TOPIC, "resource_name": "later", "configuration_keys": list(wanted)}
        return {it.name: it.value for it in target.ask("DescribeConfigs", 4, resources=[resource]).results[0].configs}

    target.wait("the effective settings", lambda: settings() == wanted)


@case("long")
def mirror_of_zookeeper(cluster: Cluster) -> str:
    """Each broker of Kafka 2.8 is killed under a mirror. `promote` runs while a node of the target is down."""
    source = ZooKeeperSite(cluster)
    *others, last = source.lay_out(3, {"log.retention.hours": 1000})
    # The first broker to start becomes the controller.
    source.start(last)
    source.start(*others)
    expect("the way that `migrate` offers", json.loads(source.run("migrate", "plan", "--json"))["by"], "mirror")
    cluster.found(STEADY)
    shop, mirror = Shop(source), Mirror(source, cluster).create()
    follow_changes(mirror)
    kill_in_pairs(mirror, shop, (1, 2, 3))
    mirror.run("verify")
    stop_for_switch(mirror, shop)
    with faults.killed(cluster, cluster.leader(ORDERS)):
        mirror.promote()
    equal = continue_at_target(mirror, shop)
    with faults.killed(cluster, cluster.leader(ORDERS)):
        shop.flows()
    return f"{equal}, {leave_source(mirror, shop)}"


class StrictAuthority(Authority):
    """Its users have a certificate as well as a password."""

    def login(self, user: str, mechanism: str) -> Login:
        certificate, key = self.issue(user, user)
        return dataclasses.replace(super().login(user, mechanism), certificate=str(certificate), key=str(key))

    def with_stores(self, user: str) -> str:
        """The properties of a Java client with a PKCS #12 key store and a JKS trust store."""
        (certificate, key), keys, trusted = self.issue(user, user), self.folder / "keys.p12", self.folder / "trust.jks"
        export = ("-in", certificate, "-inkey", key, "-out", keys, "-passout", f"pass:{STORE_PASSWORD}")
        shell("openssl", "pkcs12", "-export", *export)
        store = ("-keystore", trusted, "-storetype", "JKS", "-storepass", STORE_PASSWORD)
        shell("keytool", "-importcert", "-noprompt", "-file", self.root, *store)
        settings = {
            "ssl.keystore.type": "PKCS12", "ssl.keystore.location": keys, "ssl.keystore.password": STORE_PASSWORD,
            "ssl.truststore.location": trusted, "ssl.truststore.password": STORE_PASSWORD,
        }
        sasl = Login(SCRAM, user, password_of(user)).properties().replace("SASL_PLAINTEXT", "SASL_SSL")
        return sasl + "".join(f"{name}={value}\n" for name, value in settings.items())


def secured_kafka(cluster: Cluster) -> Site:
    source = Site(cluster)
    source.protection, source.has_internal_listener = Protection(SCRAM, CERTIFICATE, CERTIFICATE), True
    source.authority = StrictAuthority(source.folder / "certificates")
    source.settings["listener.name.clients.ssl.client.auth"] = "required"
    source.start(*lay_out_kafka(source, 3))
    return source


def grant(site: Cluster, user: str, *rights: tuple[int, str, int]) -> None:
    """`rights` are all that the user has afterwards: the resource's type and name, and the operation."""
    users.allow(site, site[1], user, [users.acl(user, kind, name) | {"operation": it} for kind, name, it in rights])


def expect_no_secrets(mirror: Mirror) -> None:
    texts = [node.log.read_text(errors="replace") for node in mirror.target.live()]
    resource = {"resource_type": admin.BROKER, "resource_name": "", "configuration_keys": None}
    described = str(mirror.target.ask("DescribeConfigs", 4, resources=[resource], include_synonyms=True))
    expect("whether the mirror is described", f"mirror.{mirror.name}." in described, True)
    shown = "".join([*texts, described, str(mirror.status())])
    expect("the visible secrets", [it for it in (password_of("copy"), STORE_PASSWORD, "PRIVATE") if it in shown], [])


@case("long", ALL_SCRAM)
def mirror_of_secured_kafka(cluster: Cluster) -> str:
    """A mirror reads Kafka 4 with key stores, SCRAM and a consumer's rights. The job moves with its copied ACLs."""
    source = secured_kafka(cluster)
    cluster.found(STEADY)
    transact = (users.TRANSACTIONAL_ID, JOB, users.ALL)
    own = [*((users.TOPIC, topic, users.ALL) for topic in TOPICS), (users.GROUP, JOB, READ)]
    grant(source, "app", *own, transact)
    grant(cluster, "app", transact)
    users.allow(source, source[1], "guest", [users.acl("guest", users.TOPIC, ORDERS) | {"permission_type": DENY}])
    shop, mirror = Shop(source, users.create(source, source[1], "app")), Mirror(source, cluster)
    users.create(source, source[1], "copy")
    properties = source.authority.with_stores("copy")
    rights = [(users.TOPIC, "*", READ), (users.GROUP, "*", DESCRIBE)]
    grant(source, "copy", *rights)
    expect("whether `create` names the missing right", "DESCRIBE_CONFIGS" in mirror.refusal(properties), True)
    rights.append((users.TOPIC, "*", DESCRIBE_CONFIGS))
    grant(source, "copy", *rights)
    mirror.refusal(properties.replace(password_of("copy"), "mistyped"))
    mirror.create(properties=properties)
    kill_in_pairs(mirror, shop, (2, 3))
    kill_source_controller(mirror, shop)
    cluster.wait("the job's offsets", lambda: admin.committed(cluster, JOB))
    expect("the ACLs that were copied unasked", users.acls_of(cluster[1], "guest"), [])
    mirror.run("verify")
    say("Kafka describes ACLs only to a user with DESCRIBE on the cluster")
    grant(source, "copy", *rights, (CLUSTER, "kafka-cluster", DESCRIBE))
    mirror.run("resume", *mirror.config(f"{properties}mirror.acls=true\n"))
    users.wait_for_acls(cluster, "app", len(own) + 1)
    expect("the copied denial", [it.permission_type for it in users.acls_of(cluster[1], "guest")], [DENY])
    mirror.run("verify")
    stop_for_switch(mirror, shop)
    mirror.promote()
    expect_no_secrets(mirror)
    equal = continue_at_target(mirror, shop, users.create(cluster, cluster[1], "app"))
    return f"{equal}, {leave_source(mirror, shop)}"


@case("long")
def mirror_there_and_back(cluster: Cluster) -> str:
    """An exactly-once job moves to a second Millstream cluster and back by `reverse`, with kills on both ways."""
    main = Site(cluster)
    main.found(STEADY)
    cluster.found(STEADY)
    shop, there = Shop(main), Mirror(main, cluster).create()
    for mirror in (there, Mirror(cluster, main)):
        kill_in_pairs(mirror, shop, (1, 2, 3))
        stop_for_switch(mirror, shop)
        mirror.run("reverse", "--execute")
        expect_read_only(mirror.source)
        continue_at_target(mirror, shop)
    verdict = shop.verdict()
    there.wait_copied(*TOPICS)
    there.run("verify")
    equal = logs.compare(main, cluster, *TOPICS)
    compare_replicas(cluster)
    return f"{verdict}, {equal} batches equal at both sites, {compare_replicas(main)}"


def expect_kept_out(cluster: Cluster, node: Node) -> None:
    node.may_end = node.is_apart = True
    node.start()
    cluster.wait(f"the refusal of {node}", lambda: node.says("UNSUPPORTED_VERSION"))
    expect("the brokers", [it.node_id for it in cluster.metadata().brokers], [1])
    node.kill()
    node.may_end = node.is_apart = False


@case("long")
def mirror_beside_earlier(cluster: Cluster) -> str:
    """An earlier release would take writes: it prevents `create`, and cannot join a cluster with copies."""
    released = os.environ.get("MILLSTREAM_FORMAT_10")
    if not released:
        raise Failed("MILLSTREAM_FORMAT_10 is not set: `tests/run --long` builds that binary")
    source = Site(cluster)
    start_standalone(source)
    admin.create(source, ORDERS, [[1]])
    logs.write(source, ORDERS, "copied")
    cluster.settings |= PATIENT | {"default.replication.factor": 1, "offsets.topic.replication.factor": 1}
    first, second, third = cluster.add(1, controllers=[1]), *(cluster.add(it, "broker", [1]) for it in (2, 3))
    first.binary = second.binary = third.binary = released
    cluster.start(first, second)
    mirror = Mirror(source, cluster)
    for node in (first, second):
        expect("whether the refusal names the cause", "earlier release" in mirror.refusal(), True)
        with faults.stopped(cluster, node):
            node.binary = BINARY
    second.stop()
    cluster.settle()
    mirror.create().wait_copied(ORDERS)
    expect_kept_out(cluster, third)
    mirror.promote()
    mirror.run("delete")
    say("the release ignores resets too, so a switched topic keeps it out until its mark is deleted")
    expect_kept_out(cluster, third)
    cluster.run("configs", "delete", "--topic", ORDERS, "mirror.name")
    cluster.start(third)
    expect("the records", logs.read(cluster, ORDERS), ["copied"])
    return "refused beside an earlier controller and an earlier broker"
