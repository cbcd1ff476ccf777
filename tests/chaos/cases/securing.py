"""A running plaintext cluster becomes a secured one, by the steps of docs/security.md."""

import os

import admin
import codes
import faults
import users
import wire
from broker import BINARY
from cases import case
from cluster import expect, say
from judge import Traffic
from logins import Endpoint, Login
from nodes import CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT
from protection import AUTHORIZER, CERTIFICATE, SCRAM, password_of, protocol_of
from sandbox import shell

PLAINTEXT = {"PLAINTEXT": CLIENT_PORT, "CONTROLLER": CONTROLLER_PORT}
SECURED = {"CLIENTS": 9095, "INTERNAL": INTERNAL_PORT, "QUORUM": 9096}
MECHANISMS = {"CLIENTS": SCRAM, "INTERNAL": CERTIFICATE, "QUORUM": CERTIFICATE}
SETTINGS = {
    "leader.imbalance.check.interval.seconds": 1, "broker.session.timeout.ms": 600_000,
    # A node that is sent to a listener which it cannot use would stay without a leader for this long.
    "controller.quorum.fetch.timeout.ms": 10_000,
}


def add_listeners(cluster, node):
    protocols = dict.fromkeys(PLAINTEXT, "PLAINTEXT") | {name: protocol_of(it) for name, it in MECHANISMS.items()}
    node.open(PLAINTEXT | SECURED)
    node.settings |= AUTHORIZER | {
        "listener.security.protocol.map": ",".join(f"{name}:{it}" for name, it in protocols.items()),
        "controller.listener.names": "CONTROLLER,QUORUM",
        "super.users": f"{AUTHORIZER['super.users']};User:ANONYMOUS",
        "authorizer.mode": "log",
        "audit.log.file": node.folder / "audit.log",
        "ssl.keystore.location": node.key_store(cluster.authority),
        "ssl.truststore.location": cluster.authority.root,
        "ssl.client.auth": "required",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    }


def move_nodes(_cluster, node):
    node.settings |= {"inter.broker.listener.name": "INTERNAL", "controller.listener.names": "QUORUM,CONTROLLER"}
    for name in ("controller.quorum.bootstrap.servers", "controller.quorum.voters"):
        if addresses := node.settings.get(name):
            node.settings[name] = addresses.replace(f":{CONTROLLER_PORT}", f":{SECURED['QUORUM']}")


def close_plaintext(_cluster, node):
    node.open(SECURED)
    node.settings |= AUTHORIZER | {"controller.listener.names": "QUORUM", "authorizer.mode": None}


def roll(cluster, traffic, change):
    say(f"a rolling restart: {change.__name__}")
    for node in cluster.live():
        with faults.stopped(cluster, node):
            led = [place for place, it in cluster.partitions().items() if it.leader_id == node.id]
            expect(f"partitions that {node} leads after its shutdown", led, [])
            traffic.flows()
            change(cluster, node)
            node.settings["cores"] = 3 - node.settings["cores"]
    cluster.wait("preferred leaders", lambda: admin.has_preferred_leaders(cluster))


def create_users(cluster):
    """Over the plaintext listener. The test uses the secured listeners from then on."""
    for user in ("admin", "app"):
        cluster.run("users", "create", user, "--new-password-stdin", stdin=password_of(user))
    for node in cluster.live():
        for port, name in ((CLIENT_PORT, "CLIENTS"), (CONTROLLER_PORT, "QUORUM")):
            node.routes[port] = SECURED[name], cluster.authority.login("admin", MECHANISMS[name])
        node.bootstrap = Endpoint(f"{node.host}:{SECURED['CLIENTS']}", node.routes[CLIENT_PORT][1])
    cluster.administer_as(cluster[1].bootstrap.login)


def expect_own_listener(cluster):
    """Whichever listener a controller prefers, it names the controllers at the listener on which it is asked."""
    topics = [{"topic_id": bytes(15) + b"\1", "partitions": [{"current_leader_epoch": 0}]}]
    for node in cluster.live():
        for route in ((CONTROLLER_PORT, Login()), node.routes[CONTROLLER_PORT]):
            described = wire.checked(node.call_at(route, "DescribeCluster", 1, endpoint_type=2))
            expect(f"the controllers' ports at {node}", [it.port for it in described.brokers], [route[0]] * 3)
            hints = {it.port for it in node.call_at(route, "Fetch", 17, topics=topics).node_endpoints}
            expect(f"other ports in the leader hint of {node}", hints - {route[0]}, set())


def grant_suggested(cluster):
    def suggested():
        return cluster.run("acls", "suggest", *(node.folder / "audit.log" for node in cluster.live()))

    say(script := suggested())
    expect("ACLs for plaintext clients", "ANONYMOUS" in script, False)
    path = f"{BINARY.parent}:{os.environ['PATH']}"
    shell("bash", "-e", stdin=script, env=os.environ | {"PATH": path, "MILLSTREAM_BOOTSTRAP": cluster.bootstrap})
    cluster.wait("nothing more to suggest", lambda: "acls create" not in suggested())
    # No log shows this yet, because verify deletes its group when it ends.
    cluster.run("acls", "create", "--principal=app", "--operation=delete", "--prefix", "--group=millstream-verify-")


def secure(cluster):
    traffic = Traffic(cluster)
    roll(cluster, traffic, add_listeners)
    create_users(cluster)
    users.wait_admitted(cluster, login := cluster.authority.login("app", SCRAM))
    plaintext, traffic = traffic, Traffic(cluster, suffix="-secured", login=login)
    summary = plaintext.verdict()
    expect_own_listener(cluster)
    roll(cluster, traffic, move_nodes)
    expect_own_listener(cluster)
    grant_suggested(cluster)
    roll(cluster, traffic, close_plaintext)
    for node in cluster.live():
        refused = admin.offer(node, "verified", "refused", login=login).error_code
        expect(f"a write to another topic at {node}", refused, codes.TOPIC_AUTHORIZATION_FAILED)
    return f"{summary} in plaintext, {traffic.finish()}"


@case("chaos")
def rolling_restart(cluster):
    """Three rounds of controlled shutdowns secure a cluster. Nodes return with other cores, and lead again."""
    cluster.found(SETTINGS)
    return secure(cluster)


def with_listed_voters(cluster):
    cluster.settings |= SETTINGS
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    voters = ",".join(f"{node.id}@{node.controller_address}" for node in nodes)
    for node in nodes:
        node.settings |= {"controller.quorum.bootstrap.servers": None, "controller.quorum.voters": voters}
    return nodes


@case("long")
def listed_voters_secured(cluster):
    """The same with controller.quorum.voters."""
    cluster.start(*with_listed_voters(cluster))
    return secure(cluster)


@case("long")
def static_quorum_secured(cluster):
    """The same with the static quorum of `kafka-storage format`, whose log has no addresses."""
    nodes = with_listed_voters(cluster)
    for node in nodes:
        node.format()
    cluster.start(*nodes)
    return secure(cluster)
