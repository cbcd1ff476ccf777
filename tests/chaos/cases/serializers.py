"""The serializers of three languages and our commands exchange records through the schema registry."""

import json
from typing import Any

import admin
import batches
import codes
import registry
import users
from broker import BINARY
from cases import case
from cases.failover import at_once
from clients import CACHE, ENVIRONMENT, HERE, PYTHON
from cluster import PATIENT, Cluster, expect, say
from logins import Login
from nodes import Node
from protection import ALL_SCRAM
from sandbox import shell

FILES = HERE / "serializers"
PROGRAMS = {
    "python": [PYTHON, HERE / "python" / "serializers.py"],
    "go": [CACHE / "go" / "serializers"],
    "javascript": ["env", f"NODE_PATH={CACHE / 'serializers' / 'node_modules'}", "node", FILES / "client.js"],
}
KEYS = sorted([*(f"{name}-{form}" for name in PROGRAMS for form in ("id", "guid")), "command"])
READ, WRITE = 3, 4
LINE = {"item": "flour", "quantity": 300}
ORDER = {"address": {"city": "Zürich"}, "counts": {"bags": 2, "returns": -1}, "lines": [LINE, LINE], "state": "PAID"}
PROTOBUF = ("PROTOBUF", "proto", "shop/address.proto")


def topic_plan(kind: str, suffix: str, reference: str, **details: Any) -> dict[str, Any]:
    """The name of the reference is also its subject."""
    return details | {
        "type": kind,
        "schema": {"name": f"shop/order.{suffix}", "text": (FILES / f"order.{suffix}").read_text()},
        "reference": {"name": reference, "text": (FILES / f"address.{suffix}").read_text()},
    }


TOPICS = {
    "shop-avro": topic_plan("AVRO", "avsc", "shop.Address", value=ORDER | {"note": None}),
    "shop-json": topic_plan("JSON", "json", "shop-address.json", value=ORDER),
    "shop-protobuf": topic_plan(
        *PROTOBUF, message="shop.Order", indexes=[1],
        value=ORDER | {"note": "", "placed": "2026-08-01T12:00:00Z", "card": "1234"},
    ),
    "shop-nested": topic_plan(*PROTOBUF, message="shop.Order.Line", indexes=[1, 0], value=LINE),
}


def create_user(cluster: Cluster, name: str, *operations: int) -> Login:
    acls = [users.acl(name, users.TOPIC, "shop", users.PREFIXED) | {"operation": it} for it in operations]
    users.allow(cluster, cluster[1], name, [*acls, users.acl(name, users.GROUP, name)])
    return users.create(cluster, cluster[1], name)


def run_command(node: Node, login: Login, *arguments: str, stdin: str = "") -> str:
    places = ("--bootstrap", node.bootstrap, "--registry", registry.url(node))
    return shell(BINARY, *arguments, *places, *login.options(), stdin=stdin, env=ENVIRONMENT)


def expect_records(reader: str, printed: str) -> None:
    records = [json.loads(line) for line in printed.splitlines()]
    for name, topic in TOPICS.items():
        own = [it for it in records if it["topic"] == name]
        expect(f"the keys that {reader} reads in {name}", sorted(it["key"] for it in own), KEYS)
        for record in own:
            expect(f"{record['key']} in {name}, as {reader} reads it", record["value"], topic["value"])


def expect_refusals(cluster: Cluster, foreign_id: int) -> None:
    path, schema = "/subjects/shop-avro-value/versions", {"schema": '"string"'}
    for node, (user, status) in zip(cluster.live(), (("stranger", 401), ("reader", 403), ("python", 409)), strict=True):
        expect(f"an incompatible version by {user}", registry.call(node, "POST", path, schema, user).status, status)
    for value in (b"no schema id", b"\0" + foreign_id.to_bytes(4, "big")):
        data = [{"name": "shop-avro", "partition_data": [{"records": batches.build(value)}]}]
        response = cluster.leader("shop-avro").call("Produce", 11, acks=-1, timeout_ms=60_000, topic_data=data)
        expect(f"the error for {value}", response.responses[0].partition_responses[0].error_code, codes.INVALID_RECORD)


@case("chaos", ALL_SCRAM)
def serializers(cluster: Cluster) -> str:
    """Python, Go, JavaScript and our commands read each other's Avro, Protobuf and JSON on validated topics."""
    nodes = dict(zip(PROGRAMS, registry.found(cluster, PATIENT), strict=True))
    logins = {name: create_user(cluster, name, READ, WRITE) for name in PROGRAMS}
    reader = create_user(cluster, "reader", READ)
    for index, name in enumerate(TOPICS):
        admin.create(cluster, name, [admin.SPREAD[index % 3]], {"confluent.value.schema.validation": "true"})
    cluster.wait("a group coordinator", lambda: admin.coordinator(cluster, "javascript"))
    cluster.wait("the registry", lambda: all(registry.ask(node, "/subjects") == [] for node in cluster.live()))
    plan = {"topics": TOPICS, "count": len(TOPICS) * len(KEYS)}

    def run(name: str, verb: str) -> str:
        own = plan | {"bootstrap": nodes[name].bootstrap, "registry": registry.url(nodes[name])}
        return shell(*PROGRAMS[name], verb, stdin=json.dumps(own), env=ENVIRONMENT | logins[name].environment())

    plan["descriptors"] = run("go", "compile")
    say("all register the same schemas at once, each at its own node, and write")
    at_once(PROGRAMS, lambda name: run(name, "write"))
    for name, topic in TOPICS.items():
        message = ("--message", topic["message"]) if "message" in topic else ()
        arguments = ("produce", name, "--key", "command", "--encode", *message)
        run_command(cluster[1], logins["go"], *arguments, stdin=json.dumps(topic["value"]))
    expect_refusals(cluster, registry.ask(cluster[1], "/subjects/shop-json-value/versions/1")["id"])
    say("all read")
    at_once(PROGRAMS, lambda name: expect_records(name, run(name, "read")))
    printed = [run_command(cluster[2], reader, "consume", name, "--decode=value", "--format=json") for name in TOPICS]
    expect_records("consume", "".join(printed))
    # Go sends Protobuf as text, and the others send descriptors.
    subjects = {it for name, topic in TOPICS.items() for it in (f"{name}-value", topic["reference"]["name"])}
    versions = {(it["subject"], it["version"]) for it in registry.ask(cluster[3], "/schemas")}
    expect("the versions", versions, {(subject, 1) for subject in subjects})
    cluster.stop()
    return f"{len(PROGRAMS) + 1} programs read each other's {plan['count']} records"
