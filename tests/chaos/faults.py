"""Faults of one node. Each lasts for a `with` block, after which the cluster has to recover."""

import contextlib

from cluster import say
from nodes import CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT

BROKER_PORTS = f"tcp dport {{ {CLIENT_PORT}, {INTERNAL_PORT} }}"
CONTROLLER_PORTS = f"tcp dport {CONTROLLER_PORT}"


@contextlib.contextmanager
def killed(cluster, node):
    say(f"kill {node}")
    node.kill()
    yield
    cluster.start(node)


@contextlib.contextmanager
def stopped(cluster, node):
    say(f"stop {node}")
    node.stop()
    yield
    cluster.start(node)


@contextlib.contextmanager
def frozen(cluster, node):
    say(f"freeze {node}")
    node.freeze()
    yield
    say(f"thaw {node}")
    node.thaw()
    cluster.settle()


@contextlib.contextmanager
def cut_off(cluster, node, inbound="", outbound=""):
    """Drops packets between the node and the others; None spares a direction. Clients still reach it."""
    say(f"cut {node} off: inbound {inbound!r}, outbound {outbound!r}")
    others, node.is_apart = cluster.others(node), True
    if inbound is not None:
        node.drop(others, inbound)
    if outbound is not None:
        for other in others:
            other.drop([node], outbound)
    yield
    say(f"connect {node}")
    for machine in (node, *others):
        machine.heal()
    node.is_apart = False
    cluster.settle()


def deaf(cluster, node):
    return cut_off(cluster, node, outbound=None)


def mute(cluster, node):
    return cut_off(cluster, node, inbound=None)


def without_controllers(cluster, node):
    """Replication goes on."""
    return cut_off(cluster, node, CONTROLLER_PORTS, CONTROLLER_PORTS)


def without_leaders(cluster, node):
    """The node cannot fetch, but its followers can, and its session lasts. Transactions that need its calls wait."""
    return cut_off(cluster, node, None, BROKER_PORTS)


def lossy(cluster, node):
    some = "numgen random mod 100 < 10"
    return cut_off(cluster, node, some, some)


def rot(node, topic, segment, position, length):
    """Overwrites bytes of the first partition on a stopped node. Returns the file with its former content."""
    path = sorted(node.replica(topic, 0).glob("*.log"))[segment]
    content = path.read_bytes()
    path.write_bytes(content[:position] + b"\xff" * length + content[position + length:])
    return {path: content}


def are_repaired(files):
    return all(path.read_bytes().startswith(content) for path, content in files.items())


ALL = (killed, stopped, frozen, cut_off, deaf, mute, without_controllers, without_leaders, lossy)
