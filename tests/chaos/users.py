"""Users and ACLs, by single requests."""

import functools
import os

import sessions
import wire
from protection import SCRAM, password_of

TOPIC, GROUP, TRANSACTIONAL_ID = 2, 3, 5
LITERAL, PREFIXED = 3, 4
ANY, ALL, ALLOW = 1, 2, 3
SHA_512, ITERATIONS = 2, 4096


def acl(user, resource_type, name="*", pattern=LITERAL, host="*"):
    """Allows all operations."""
    return {
        "resource_type": resource_type, "resource_name": name, "resource_pattern_type": pattern,
        "principal": f"User:{user}", "host": host, "operation": ALL, "permission_type": ALLOW,
    }


def acls_of(node, user):
    filters = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), ANY)
    response = node.call(
        "DescribeAcls", 3, resource_name_filter=None, principal_filter=f"User:{user}", host_filter=None, **filters,
    )
    return [it for resource in wire.checked(response).resources for it in resource.acls]


def wait_for_acls(cluster, user, count):
    """Only the broker that answers a change is sure to have applied it."""
    brokers = cluster.live("broker")
    cluster.wait(f"{count} ACLs of {user}", lambda: all(len(acls_of(node, user)) == count for node in brokers))


def allow(cluster, node, user, acls):
    cluster.wait(f"ACLs for {user}", lambda: wire.checked(node.call("CreateAcls", 3, creations=acls)))
    wait_for_acls(cluster, user, len(acls))


def wait_admitted(cluster, login):
    def is_admitted(node):
        return node.call("ApiVersions", 3, login=login, client_software_name="chaos", client_software_version="1")

    cluster.wait(f"the login of {login.user}", lambda: all(map(is_admitted, cluster.live("broker"))))


def create(cluster, node, user):
    """Gives a user a SCRAM credential, and returns its login."""
    salt = os.urandom(16)
    credential = {
        "name": user, "mechanism": SHA_512, "iterations": ITERATIONS, "salt": salt,
        "salted_password": sessions.salted(password_of(user), salt, ITERATIONS),
    }
    cluster.wait(user, lambda: wire.checked(node.call("AlterUserScramCredentials", 0, upsertions=[credential])))
    login = cluster.authority.login(user, SCRAM)
    wait_admitted(cluster, login)
    return login


@functools.cache
def application(cluster):
    """The login of producers and consumers in a secured cluster. It is no super user, so it depends on the ACLs."""
    node, mechanism = cluster.live("broker")[0], cluster.protection.clients
    allow(cluster, node, "app", [acl("app", kind) for kind in (TOPIC, GROUP, TRANSACTIONAL_ID)])
    return create(cluster, node, "app") if mechanism == SCRAM else cluster.authority.login("app", mechanism)
