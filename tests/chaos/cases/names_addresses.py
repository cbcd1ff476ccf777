"""Nodes that know each other by name, a name server that fails or errs, and a change of listeners."""

import pathlib
import socket
import struct
import threading

import admin
import faults
from cases import case
from cluster import PATIENT, expect, say
from judge import Traffic, compare_replicas
from nodes import CLIENT_PORT, CLUSTER_ID, CONTROLLER_PORT, INTERNAL_PORT
from protection import MUTUAL_TLS
from sandbox import host, shell

SHARED = "controllers.test"
KEEPALIVE_TIMER = "02"


class NameServer:
    """The only name server in the case's namespaces. A record is a list of addresses, or a function of the asker."""

    def __init__(self, cluster):
        self.records, self.is_down = {}, False
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((host(254), 53))
        settings = cluster.folder / "resolv.conf"
        settings.write_text(f"nameserver {host(254)}\n")
        shell("mount", "--bind", settings, "/etc/resolv.conf")
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            query, asker = self.socket.recvfrom(512)
            if not self.is_down:
                self.socket.sendto(self.response(query, asker[0]), asker)

    def response(self, query, asker):
        labels, at = [], 12
        while length := query[at]:
            labels.append(query[at + 1:at + 1 + length].decode())
            at += 1 + length
        record = self.records.get(".".join(labels), []) if query[at + 1:at + 3] == b"\0\1" else []
        found = record(asker) if callable(record) else record
        answers = b"".join(struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(it) for it in found)
        return query[:2] + struct.pack(">5H", 0x8180, 1, len(found), 0, 0) + query[12:at + 5] + answers


def add_named(cluster, names, number, servers, roles="broker,controller"):
    """Clients reach the node by its address, and other nodes by its name."""
    cluster.has_internal_listener = True
    node, name = cluster.add(number, roles), f"node{number}.test"
    names.records[name] = [node.host]
    clients = "CLIENTS" if cluster.protection else "PLAINTEXT"
    listeners = [f"{clients}://{node.host}:{CLIENT_PORT}", f"INTERNAL://{name}:{INTERNAL_PORT}"]
    listeners += [f"CONTROLLER://{name}:{CONTROLLER_PORT}"] if "controller" in roles else []
    node.settings["advertised.listeners"] = ",".join(listeners)
    node.settings["controller.quorum.bootstrap.servers"] = ",".join(f"{it}:{CONTROLLER_PORT}" for it in servers)
    if cluster.protection:
        store = cluster.authority.key_store(name, f"DNS:{name},DNS:{SHARED}")
        node.settings |= {f"listener.name.{it}.ssl.keystore.location": store for it in ("internal", "controller")}
        node.certified = dict.fromkeys((INTERNAL_PORT, CONTROLLER_PORT), name)
    return node


def has_keepalive(node):
    """For accepted and for opened connections. A socket shows the timer while it has nothing in flight."""
    rows = [line.split() for line in pathlib.Path(f"/proc/{node.process.pid}/net/tcp").read_text().splitlines()[1:]]
    kept = [row for row in rows if row[5].startswith(KEEPALIVE_TIMER)]
    return all(any(row[end].endswith(f":{INTERNAL_PORT:04X}") for row in kept) for end in (1, 2))


@case("chaos")
def name_server_troubles(cluster):
    """A name leads to another broker; then the name server falls silent, and the active controller is killed."""
    names = NameServer(cluster)
    servers = [f"node{number}.test" for number in (1, 2, 3)]
    _, second, third = cluster.start(*(add_named(cluster, names, number, servers) for number in (1, 2, 3)))
    admin.create(cluster, "old", [[3, 1, 2], [1, 2, 3]])
    cluster.wait("TCP keepalive", lambda: has_keepalive(third))
    with faults.stopped(cluster, third):
        names.records["node3.test"] = [second.host]
    admin.elect_preferred(cluster)
    admin.write(cluster, "old", "misdirected")
    cluster.settle()
    names.records["node3.test"] = [third.host]
    say("the name server falls silent")
    names.is_down = True
    admin.create(cluster, "new")
    for topic in ("old", "new"):
        admin.write(cluster, topic, "silent")
    cluster.controller().kill()
    cluster.settle()
    for topic in ("old", "new"):
        admin.write(cluster, topic, "failed over")
    expect("the records", sorted(admin.read(cluster, "new")), ["failed over", "silent"])
    return "replicated and failed over"


@case("chaos", MUTUAL_TLS)
def one_name_for_all(cluster):
    """One name for all controllers, in which each at first finds only itself, makes one cluster."""
    names = NameServer(cluster)
    names.records[SHARED] = lambda asker: [asker]
    nodes = [add_named(cluster, names, number, [SHARED]) for number in (1, 2, 3)]
    for node in nodes:
        node.environment["CLUSTER_ID"] = CLUSTER_ID
        node.start()
    cluster.wait("each node to find itself", lambda: all(it.says("more may follow|founds cluster") for it in nodes))
    expect("founders that are alone", [it for it in nodes if it.says("founds cluster")], [])
    names.records[SHARED] = [node.host for node in reversed(nodes)]
    cluster.settle()
    expect("founders", [it for it in nodes if it.says("founds cluster")], nodes[:1])
    say("a broker joins although the name's first address refuses it")
    nodes[2].kill()
    cluster.start(add_named(cluster, names, 4, [SHARED], "broker"))
    return "one founder"


@case("chaos")
def listener_roll(cluster):
    """Node after node gets a listener for brokers and uses it, while records and transactions flow."""
    nodes = cluster.found(PATIENT)
    traffic = Traffic(cluster)
    for node in nodes:
        with faults.stopped(cluster, node):
            node.listen(has_internal=True)
        admin.elect_preferred(cluster)
        traffic.flows()
    return f"{traffic.verdict()}, {compare_replicas(cluster)}"
