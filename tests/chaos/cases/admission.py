"""The brokers that a controller admits, trusts and fences."""

import admin
from cases import case
from cases.bad_input import expect_complaint
from cases.failures import back_up, restore
from cluster import PATIENT, expect, say
from judge import compare_replicas
from nodes import CLIENT_PORT, KafkaNode, kafka_tool
from protection import SCRAM_BROKERS
from sandbox import shell


def restore_last_replica(cluster, first, second, last):
    say("the last in-sync replica returns from a backup")
    admin.create(cluster, "restored", [[last.id, second.id, first.id]], {"min.insync.replicas": 1})
    admin.write(cluster, "restored", "old")
    last.stop()
    back_up(last)
    cluster.start(last)
    admin.write(cluster, "restored", "new")
    for node in (first, second, last):
        node.stop()
    restore(last)
    (last.data / "restored").touch()
    for node in (last, first, second):
        node.start()
        cluster.wait(f"{node} to serve", lambda node=node: cluster.metadata(node))
    expect("the leader", cluster.partition("restored").leader_id, -1)
    cluster.run("cluster", "elect-leaders", "--unclean", "--yes")
    cluster.settle()
    expect("the records", admin.read(cluster, "restored"), ["old", "new"])


def restart_behind_firewall(cluster, controller):
    say("the brokers refuse the connections of a restarted controller")
    before = cluster.partitions()
    controller.stop()
    shell(*controller.prefix, "nft", "-f", "-", stdin=(
        "add table ip faults\n"
        "add chain ip faults output { type filter hook output priority 0; }\n"
        f"add rule ip faults output tcp dport {CLIENT_PORT} reject with tcp reset\n"
    ))
    cluster.start(controller)
    admin.create(cluster, "later")
    expect("the fenced brokers", controller.says("fenced broker"), None)
    expect("the partitions", {key: it for key, it in cluster.partitions().items() if key in before}, before)
    controller.heal()


@case("chaos", SCRAM_BROKERS)
def wary_controller(cluster):
    """A restored last replica does not cut intact ones, and a firewall gets no running broker fenced."""
    cluster.settings |= PATIENT
    controller = cluster.add(9, "controller", [9])
    brokers = [cluster.add(number, "broker", [9]) for number in (1, 2, 3)]
    cluster.start(controller, *brokers)
    restore_last_replica(cluster, *brokers)
    restart_behind_firewall(cluster, controller)
    return compare_replicas(cluster)


@case("chaos")
def lacking_listener(cluster):
    """A new node without the inter-broker listener becomes neither a broker nor a voter, until it has one."""
    cluster.has_internal_listener = True
    cluster.settings |= PATIENT
    cluster.start(cluster.add(1, controllers=[1]))
    node = cluster.add(2, controllers=[1])
    node.listen(has_internal=False)
    expect_complaint(cluster, node, "all other brokers have the listener INTERNAL")
    node.listen(has_internal=True)
    cluster.start(node)
    admin.create(cluster, "events", [[2, 1]])
    admin.write(cluster, "events", "replicated")
    return compare_replicas(cluster)


@case("peer")
def kafka_defaults_and_acls(cluster):
    """Under a Kafka 4.4 controller with default features a broker joins, and warns of ACLs that it ignores."""
    cluster.settings |= PATIENT
    kafka, node = cluster.add(4, "controller", [4], KafkaNode), cluster.add(1, "broker", [4])
    kafka.settings |= {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
    }
    kafka.release = "4.4.0"
    kafka.format("--standalone")
    cluster.start(kafka)
    controller = ("--bootstrap-controller", kafka.controller_address)
    cluster.start(node)
    admin.create(cluster, "closed", [[1]])
    admin.write(cluster, "closed", "hidden")
    rule = ("--deny-principal", "User:*", "--operation", "Read", "--topic", "closed")
    kafka_tool("AclCommand", *controller, "--add", *rule)
    cluster.wait(f"{node} to warn", lambda: node.says("has ACLs, but this node has no authorizer"))
    expect("the records", admin.read(cluster, "closed"), ["hidden"])
    return "admitted with default features, and warned of an ACL"
