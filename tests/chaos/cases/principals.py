"""Users, ACLs and delegation tokens in a cluster of both kinds of nodes."""

import base64
import dataclasses

import admin
import codes
import faults
import users
import wire
from cases import case
from cluster import PATIENT, expect, say
from judge import Traffic
from nodes import KafkaNode
from protection import CERTIFICATE, PLAIN, SCRAM, Protection
from sandbox import host
from sessions import TokenLogin


def expect_rights(node, login, prefix):
    """The controller decides a forwarded request as the client, and by the client's address."""
    topics = [admin.new_topic(f"{start}{node.id}-{len(login.user)}", [[node.id]]) for start in (prefix, "foreign-")]
    response = node.call("CreateTopics", 7, login=login, seconds=60, topics=topics)
    found = {it.name: it.error_code for it in response.topics}
    wanted = {topics[0]["name"]: 0, topics[1]["name"]: codes.TOPIC_AUTHORIZATION_FAILED}
    expect(f"what {login.user} may create at {node}", found, wanted)
    topics = node.call("Metadata", 12, login=login, seconds=60, topics=None).topics
    expect(f"foreign topics that {node} shows", [it.name for it in topics if not it.name.startswith(prefix)], [])


def create_token(node, login):
    owner = {"owner_principal_type": None, "owner_principal_name": None}
    return node.call("CreateDelegationToken", 3, login=login, seconds=60, max_lifetime_ms=-1, **owner)


def share_credentials(cluster, first, second):
    """A user, its ACL and its token are made on one broker, and hold on the other."""
    for maker, other in ((first, second), (second, first)):
        user = f"user-{maker.id}"
        say(f"{maker} creates {user}")
        login = users.create(cluster, maker, user)
        users.allow(cluster, maker, user, [users.acl(user, users.TOPIC, f"{user}.", users.PREFIXED, host(254))])
        expect_rights(other, login, f"{user}.")
        token = wire.checked(create_token(maker, login))
        expect("the token's owner and requester", {token.principal_name, token.token_requester_principal_name}, {user})
        bearer = TokenLogin(SCRAM, token.token_id, base64.b64encode(token.hmac).decode(), login.authority)
        users.wait_admitted(cluster, bearer)
        expect_rights(other, bearer, f"{user}.")
        expect("a token's token", create_token(other, bearer).error_code, codes.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
        # A Kafka controller looks tokens up in a cache that can lag behind the brokers.
        expiry = {"login": login, "hmac": token.hmac, "expiry_time_period_ms": -1}
        cluster.wait("the expiry", lambda it=expiry, at=other: wire.checked(at.call("ExpireDelegationToken", 2, **it)))
        for stale in (bearer, dataclasses.replace(login, password="wrong")):
            cluster.wait("a rejected login", lambda it=stale, node=maker: is_rejected(node, it))


def is_rejected(node, login):
    try:
        node.call("Metadata", 12, login=login)
    except wire.Refused as refusal:
        return refusal.code == codes.SASL_AUTHENTICATION_FAILED
    return False


@case("peer", Protection(SCRAM, CERTIFICATE, PLAIN))
def mixed_quorum(cluster):
    """A Kafka controller and two Millstream nodes vote together, and each kind leads and decides by the ACLs."""
    cluster.has_internal_listener = True
    cluster.settings |= PATIENT | {"default.replication.factor": 2, "transaction.state.log.replication.factor": 2}
    cluster.settings |= {"offsets.topic.replication.factor": 2}
    kafka = cluster.add(3, "controller", kind=KafkaNode)
    kafka.format("--standalone")
    cluster.start(kafka)
    ours = [cluster.add(number) for number in (1, 2)]
    for node in ours:
        node.start()
    cluster.settle_brokers()
    for node in ours:
        cluster.run("cluster", "add-voter", node.id)
    cluster.settle()
    traffic = Traffic(cluster, [[1, 2], [2, 1]])
    expect("the active controller", cluster.controller(), kafka)
    share_credentials(cluster, *ours)
    with faults.killed(cluster, kafka):
        say(f"{cluster.controller()} decides by the records that Kafka wrote")
        expect_rights(ours[0], cluster.authority.login("user-1", SCRAM), "user-1.")
        traffic.flows()
    say("the next leader needs Kafka's vote")
    with faults.killed(cluster, cluster.controller()):
        cluster.controller()
    return traffic.finish()
