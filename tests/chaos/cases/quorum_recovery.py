"""The majority of the controllers is lost for good."""

import json
import shutil
import tarfile
from pathlib import Path

import admin
from broker import BINARY
from cases import case
from cases.disk_quorums import await_open, kill_together
from clients import Failed
from cluster import expect
from judge import compare_replicas
from protection import MUTUAL_TLS
from sandbox import shell

RELEASED = Path(__file__).resolve().parents[2] / "released"
RECORDS = [str(number) for number in range(100)]


def recover(*arguments):
    return shell(BINARY, "cluster", "recover", *arguments)


def expect_refusal(node, text):
    try:
        printed = recover(node.data, "--execute")
    except Failed as error:
        return expect(f"'{text}' in {error}", text in str(error), True)
    raise Failed(f"the recovery of {node} was not refused: {printed}")


def expect_exit(cluster, node, text):
    node.may_end = True
    cluster.wait(f"{node} to exit", node.has_ended)
    expect(f"the exit of {node}", (node.process.returncode, bool(node.says(text))), (1, True))
    node.kill()
    node.may_end = False


@case("chaos")
def sole_survivor(cluster):
    """Two nodes of three are lost for good. The third stops cleanly, and leads again without an unclean election."""
    *lost, survivor = cluster.found()
    admin.create(cluster, "kept", [[1, 2, 3]])
    admin.write(cluster, "kept", *RECORDS)
    await_open(cluster)
    kill_together(lost)
    for node in lost:
        shutil.rmtree(node.data)
    survivor.stop()
    report = json.loads(recover(survivor.data, "--execute", "--json"))
    expect("the partitions at risk", report["partitions_at_risk"], [])
    cluster.start(survivor, *lost)
    expect("the records", admin.read(cluster, "kept"), RECORDS)
    return compare_replicas(cluster)


@case("chaos")
def released_clusters(cluster):
    """The nodes of a release were killed with open disk quorums. Two of them resume with all records."""
    nodes = [cluster.add(number) for number in (1, 2, 3)]
    voters = ",".join(f"{node.id}@{node.controller_address}" for node in nodes)
    archives = sorted(RELEASED.glob("format-*/cluster.tar.zst"))
    expect("some samples", bool(archives), True)
    for archive in archives:
        for node in nodes:
            node.settings |= {"controller.quorum.bootstrap.servers": None, "controller.quorum.voters": voters}
            shutil.rmtree(node.data, ignore_errors=True)
            with tarfile.open(archive) as packed:
                packed.extractall(node.folder, filter="data")
            (node.folder / str(node.id)).rename(node.data)
        plan = json.loads(recover(nodes[0].data, "--json"))
        expect("the open disk quorums", [it["topic"] for it in plan["partitions_at_risk"]], ["events"])
        cluster.start(*nodes[1:])
        expect("the records", admin.read(cluster, "events"), [str(number) for number in range(1000)])
        cluster.start(nodes[0])
        await_open(cluster)
        cluster.stop()
    return f"{len(archives)} format versions"


@case("chaos", MUTUAL_TLS)
def lost_majority(cluster):
    """One voter of three is recovered. An emptied node, an old voter and brokers with newer metadata return."""
    nodes = emptied, old, survivor = [cluster.add(number) for number in (1, 2, 3)]
    steady, ahead = cluster.add(4, "broker"), cluster.add(5, "broker")
    voters = ",".join(f"{node.id}@{node.controller_address}" for node in nodes)
    for node in cluster.nodes.values():
        node.settings |= {"controller.quorum.bootstrap.servers": None, "controller.quorum.voters": voters}
    cluster.start(*cluster.nodes.values())
    topics = {"kept": [1, 2, 3], "on-brokers": [1, 4, 5], "on-old-voter": [1, 2]}
    for topic, replicas in topics.items():
        admin.create(cluster, topic, [replicas])
        admin.write(cluster, topic, *RECORDS)
    cluster.settle()
    expect_refusal(survivor, "in use by a running node")
    survivor.kill()
    ahead.stop()
    cluster.start(ahead)
    admin.create(cluster, "forgotten", [[4, 5]])
    admin.write(cluster, "forgotten", *RECORDS)
    expect_refusal(survivor, "the quorum works")
    emptied.kill()
    old.kill()
    shutil.rmtree(emptied.data)

    plan = json.loads(recover("--config", survivor.properties(), "--json"))
    at_risk = {it["topic"] for it in plan["partitions_at_risk"]}
    expect("the plan", (plan["outcome"], plan["voters"]), ("planned", [1, 2, 3]))
    # The survivor has crashed, so the other two disks may have committed more of `kept`.
    expect("the topics at risk", at_risk, {"kept", "on-brokers", "on-old-voter"})
    expect("the warning", "must stay off" in recover("--data", survivor.data, "--execute"), True)
    expect("a second run", json.loads(recover(survivor.data, "--execute", "--json"))["outcome"], "already_recovered")

    survivor.start()
    expect_exit(cluster, ahead, "start this broker again")
    old.start()
    expect_exit(cluster, old, "recovered without this node")
    recover(old.data, "--rejoin", "--execute")
    cluster.start(emptied, ahead, old)
    expect("the voters", sorted(cluster.voters()), [1, 2, 3])
    for node in (steady, ahead):
        cluster.wait(f"a stray on {node}", lambda node=node: any(node.data.glob("forgotten-0*-stray")))
    for topic in topics:
        admin.write(cluster, topic, "after")
        expect(f"the records of {topic}", admin.read(cluster, topic), [*RECORDS, "after"])
    return compare_replicas(cluster)
