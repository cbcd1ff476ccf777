"""Exchanges the program that runs a node, on the node's own directories."""

import json

from broker import BINARY
from cluster import expect, say
from nodes import CONTROLLER_PORT, KafkaNode, Node
from protection import SCRAM, password_of
from sandbox import host, shell

VOTERS = (1, 2, 3)
# Kafka's brokers and controllers have SCRAM credentials only from the metadata, so the nodes' own needs this step.
FIRST_USER = ("--add-scram", f"{SCRAM}=[name=node,password={password_of('node')}]")


def convert(node, kind, release):
    """Gives a stopped node's address and directory to the other program."""
    kept = {name: value for name, value in node.settings.items() if name not in node.OWN_SETTINGS}
    node.__class__, node.settings = kind, kind.OWN_SETTINGS | kept
    node.release = release if kind is KafkaNode else None
    return node


def make_static(node):
    if "controller" in node.roles:
        # Kafka 3.7 refuses to advertise a controller listener.
        advertised = node.settings["advertised.listeners"]
        others = ",".join(it for it in advertised.split(",") if not it.startswith("CONTROLLER"))
        node.settings |= {"listeners": advertised, "advertised.listeners": others or None}
    node.settings["controller.quorum.bootstrap.servers"] = None
    node.settings["controller.quorum.voters"] = ",".join(f"{it}@{host(it)}:{CONTROLLER_PORT}" for it in VOTERS)


def initial_controllers():
    voters = (f"{it}@{host(it)}:{CONTROLLER_PORT}:{str(it) * 21}A" for it in VOTERS)
    return "--initial-controllers", ",".join(voters)


def found_kafka(cluster, release=None, is_static=False, java=None):
    """Starts three Kafka nodes with both roles. Node 2 has two log directories, and node 3 a metadata.log.dir."""
    nodes = [cluster.add(number, kind=KafkaNode) for number in VOTERS]
    nodes[1].settings["log.dirs"] = f"{nodes[1].data},{nodes[1].data}-2"
    nodes[2].settings["metadata.log.dir"] = nodes[2].folder / "metadata-disk"
    for node in nodes:
        node.release, node.java = release, java or node.java
        if is_static:
            make_static(node)
        node.format(*(() if is_static else initial_controllers()), *(FIRST_USER if cluster.protection else ()))
    return cluster.start(*nodes)


def migrate(node, action):
    return json.loads(shell(BINARY, "migrate", action, "--config", node.properties(), "--json"))


def hand_over(node, kind, release=None):
    """Prepares a stopped node for the program `kind`."""
    if kind is KafkaNode:
        expect(f"whether {node} was exported", migrate(node, "export")["exported"], True)
    return convert(node, kind, release)


def complaints(node):
    """Kafka has to open exported directories without repairing them."""
    return node.says("Encountered .* fault|corrupt|Recovering unflushed|stray|Could not find (offset|time) index")


def swap(cluster, node, kind, release=None, kills=False):
    """Restarts a node with the program `kind`. With `kills`, the old program is killed, and so is Millstream once."""
    say(f"swap {node} to {'Kafka' if kind is KafkaNode else 'Millstream'}")
    if kills:
        node.kill()
        if kind is KafkaNode:
            cluster.start(node)
    if node.process:
        node.stop()
    cluster.start(hand_over(node, kind, release))
    if kind is Node:
        expect("how Kafka stopped", bool(node.says("took over Kafka's.*clean_stop=true")), not kills)
    else:
        expect(f"Kafka's complaints on {node}", complaints(node), None)


def runs(cluster):
    """The program of each node, as `migrate status` tells it."""
    return {it["id"]: it["runs"] for it in json.loads(cluster.run("migrate", "status", "--json"))["nodes"]}


def planned(cluster, *options):
    return json.loads(cluster.run("migrate", "plan", "--json", *options))["steps"]
