"""Transactions and groups while coordinators are away or disks are full."""

import json
import subprocess

import admin
import batches
import codes
import faults
import wire
from broker import BINARY
from cases import case
from clients import Failed
from cluster import PATIENT, WAIT_SECONDS, expect
from disks import Disk
from judge import compare_replicas
from nodes import kafka_tool
from protection import BRIEF_PLAIN, MUTUAL_TLS


def open_transaction(cluster, topic, value):
    """A producer that commits when its input ends."""
    command = [BINARY, "produce", topic, "--transactional-id", "open", "--transaction-timeout", "600"]
    producer = subprocess.Popen([*command, "--bootstrap", cluster.bootstrap], stdin=subprocess.PIPE, text=True)
    print(value, file=producer.stdin, flush=True)
    cluster.wait("the open transaction", lambda: value in admin.read(cluster, topic))
    return producer


def commit(producer):
    producer.stdin.close()
    expect("the producer's exit code", producer.wait(WAIT_SECONDS), 0)


def wait_committed(cluster, topic, values):
    cluster.wait(f"{values}", lambda: admin.read(cluster, topic, "--isolation", "read_committed") == values)


def is_refused(node, topic, index):
    return admin.offer(node, topic, "x", index=index).error_code == codes.KAFKA_STORAGE_ERROR


@case("chaos", MUTUAL_TLS)
def all_disks_full(cluster):
    """All three disks are full: records are refused, groups commit offsets, and an open transaction ends."""
    cluster.settings |= PATIENT
    disks = [Disk(cluster, cluster.add(number)) for number in (1, 2, 3)]
    cluster.start(*cluster.nodes.values())
    admin.create(cluster, "events", [[1, 2, 3]])
    admin.create(cluster, "probes", [[1], [2], [3]])
    producer = open_transaction(cluster, "events", "inside")
    cluster.wait("a commit", lambda: admin.commit(cluster, "readers", "events", 0) == 0)
    cluster.settle()
    for disk in disks:
        disk.fill()
    for index, node in enumerate(cluster.live()):
        cluster.wait(f"{node} to be full", lambda: is_refused(node, "probes", index))
    # More than the first reservation of a segment.
    for offset in range(40):
        cluster.wait("a commit", lambda: admin.commit(cluster, "readers", "events", offset, "x" * 4000) == 0)
    commit(producer)
    wait_committed(cluster, "events", ["inside"])
    expect("a record is refused", is_refused(cluster.leader("events"), "events", 0), True)
    # The stop of a node needs all that it has accepted in its segments.
    cluster[3].stop()
    for disk in disks:
        disk.free()
    cluster.start(cluster[3])
    admin.write(cluster, "events", "after")
    expect("the committed offsets", cluster.wait("the offsets", lambda: admin.committed(cluster, "readers")), {0: 39})
    return compare_replicas(cluster)


@case("chaos", BRIEF_PLAIN)
def absent_coordinator(cluster):
    """A transaction whose coordinator is down does not count as hanging, so it cannot be torn by an abort."""
    cluster.found(PATIENT | {"transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1})
    coordinator = cluster.wait("a coordinator", lambda: admin.coordinator(cluster, "open", 1))
    admin.create(cluster, "events", [[node.id for node in cluster.others(coordinator)]])
    producer = open_transaction(cluster, "events", "inside")
    expect("hanging transactions", json.loads(cluster.run("transactions", "list", "--hanging", "--json")), [])
    with faults.stopped(cluster, coordinator):
        for command in ("list --hanging", "abort --partition 0 --start-offset 0"):
            # The command waits this long for the coordinator, but also has to connect within that time.
            message = cluster.refusal("transactions", *command.split(), "--topic", "events", "--timeout", 15)
            if "has no coordinator" not in message:
                raise Failed(f"`{command}` says: {message}")
    commit(producer)
    wait_committed(cluster, "events", ["inside"])
    return compare_replicas(cluster)


@case("peer")
def hanging_transaction(cluster):
    """Kafka's tool finds a hanging transaction and aborts it. A client cannot commit it."""
    cluster.has_internal_listener = True
    leader = cluster.found(PATIENT | {"transaction.partition.verification.enable": "false"})[0]
    admin.create(cluster, "events", [[1, 2, 3]])
    data = [{"name": "events", "partition_data": [{"records": batches.build(b"hanging", 77, age_ms=600_000)}]}]
    cluster.ask("Produce", 11, transactional_id="stray", acks=-1, timeout_ms=8000, topic_data=data)
    admin.write(cluster, "events", "after")
    marker = {"producer_id": 77, "transaction_result": True, "topics": [{"name": "events", "partition_indexes": [0]}]}
    refused = wire.errors(leader.call("WriteTxnMarkers", 1, markers=[marker]))
    expect("a client's commit marker", [code for code, _ in refused], [codes.CLUSTER_AUTHORIZATION_FAILED])
    tool = ("TransactionsCommand", "--bootstrap-server", leader.bootstrap)
    found = kafka_tool(*tool, "find-hanging", "--topic", "events", "--max-transaction-timeout", 1)
    expect("the hanging transactions", [line.split()[:3] for line in found.splitlines()[1:]], [["events", "0", "77"]])
    kafka_tool(*tool, "abort", "--topic", "events", "--partition", 0, "--start-offset", 0)
    wait_committed(cluster, "events", ["after"])
    return compare_replicas(cluster)
