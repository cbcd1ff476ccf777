"""Replicas return with fewer records than the metadata expects."""

import admin
from cases import case
from cases.failures import back_up, restore
from cases.strays import kept
from cluster import PATIENT, expect, say
from judge import compare_replicas


def three_brokers(cluster):
    controller = cluster.add(9, "controller", (9,))
    return cluster.start(controller, *(cluster.add(number, "broker", (9,)) for number in (1, 2, 3)))[1:]


def leave(cluster, node, end):
    end(node)
    if cluster.live("broker"):
        cluster.wait(f"{node} to be fenced", lambda: node.id not in [it.node_id for it in cluster.metadata().brokers])


def lead_from_snapshot(cluster, brokers, topic, in_sync_min, end):
    """All brokers `end`, and the first returns alone from a snapshot that lacks the record "new"."""
    first = brokers[0]
    admin.create(cluster, topic, [[1, 2, 3]], {"min.insync.replicas": in_sync_min})
    admin.write(cluster, topic, "old")
    first.freeze()
    back_up(first)
    first.thaw()
    cluster.settle()
    admin.write(cluster, topic, "new")
    # A follower learns with a later fetch that a record is committed.
    admin.write(cluster, topic, "newest")
    for node in reversed(brokers):
        leave(cluster, node, end)
    restore(first)
    first.start()
    cluster.wait(f"{first} to lead", lambda: cluster.partition(topic).leader_id == first.id)


@case("chaos")
def unmarked_snapshot(cluster):
    """A snapshot leads until an intact replica returns. If it has taken records by then, the operator chooses."""
    brokers = first, second, third = three_brokers(cluster)
    for topic, end in (("stopped", lambda it: it.stop()), ("killed", lambda it: it.kill())):
        say(f"the intact replicas were {topic}, and return late")
        lead_from_snapshot(cluster, brokers, topic, 2, end)
        third.start()
        cluster.wait_in_sync(topic, [1, 3])
        cluster.start(second)
        expect("the records", admin.read(cluster, topic), ["old", "new", "newest"])

    say("the snapshot commits records of its own")
    lead_from_snapshot(cluster, brokers, "forked", 1, lambda it: it.stop())
    admin.write(cluster, "forked", "other")
    second.start()
    cluster.wait("the conflict", lambda: second.says("topic forked .*lacks committed records"))
    expect("the in-sync replicas", cluster.partition("forked").isr_nodes, [1])
    cluster.refusal("cluster", "health")
    first.stop()
    (first.replica("forked", 0) / "set-aside").touch()
    first.start()
    cluster.wait(f"{first} to serve", lambda: cluster.metadata(first))
    cluster.run("cluster", "elect-leaders", "forked", "--unclean", "--yes")
    cluster.start(third)
    expect("the records", admin.read(cluster, "forked"), ["old", "new", "newest"])
    expect("the stray's records", b"other" in kept(first)["forked-0"], True)
    return compare_replicas(cluster)


@case("chaos")
def given_up_replicas(cluster):
    """A replica that is set aside costs no other. An only replica begins again on the operator's word."""
    cluster.settings |= PATIENT
    first, second, _ = three_brokers(cluster)
    for topic, replicas in (("damaged", [1, 2]), ("intact", [1, 2]), ("single", [1])):
        admin.create(cluster, topic, [replicas], {"min.insync.replicas": 1})
        admin.write(cluster, topic, "copied")
    second.stop()
    admin.write(cluster, "intact", "alone")
    first.stop()
    (first.replica("damaged", 0) / "set-aside").touch()
    first.start()
    cluster.wait(f"{first} to lead", lambda: cluster.partition("intact").leader_id == first.id)
    expect("the intact records", admin.read(cluster, "intact"), ["copied", "alone"])
    second.start()
    cluster.wait_in_sync("intact", [1, 2])
    cluster.run("cluster", "elect-leaders", "damaged", "--unclean", "--yes")
    cluster.settle()
    expect("the other replica's records", admin.read(cluster, "damaged"), ["copied"])

    say("the disk is lost")
    first.stop()
    first.data.rename(first.folder / "lost")
    first.start()
    cluster.wait_in_sync("intact", [1, 2])
    expect("the leader without its disk", cluster.partition("single").leader_id, -1)
    cluster.run("cluster", "elect-leaders", "single", "--unclean", "--yes")
    admin.write(cluster, "single", "anew")
    expect("the records of the new disk", admin.read(cluster, "single"), ["anew"])
    return compare_replicas(cluster)
