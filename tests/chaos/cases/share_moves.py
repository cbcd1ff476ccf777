"""Share consumers go on while the three roles that serve them move between Kafka and Millstream."""

import admin
import wire
from cases.failover import share_group
from cluster import expect, say

GROUP = "shared"
OFFSETS, STATE = "__consumer_offsets", "__share_group_state"


def assign(cluster, topic, assignment):
    admin.reassign(cluster, topic, assignment)
    admin.wait_assigned(cluster, topic, assignment)
    admin.elect_preferred(cluster)


def assignment_of(cluster, topic):
    return [it.replica_nodes for _, it in sorted(cluster.partitions(topic=topic).items())]


def ask_coordinator(cluster, group, api, version, **fields):
    return cluster.wait(api, lambda: wire.checked(admin.coordinator(cluster, group).call(api, version, **fields)))


def members_of(cluster):
    group = ask_coordinator(cluster, GROUP, "ShareGroupDescribe", 1, group_ids=[GROUP]).groups[0]
    return {it.member_id: [topic.partitions for topic in it.assignment.topic_partitions] for it in group.members}


def administer(cluster, group):
    """The group coordinator initializes, summarizes and deletes state at the share coordinator."""
    topics = [{"topic_name": GROUP, "partitions": [{"partition_index": 1, "start_offset": 7}]}]
    ask_coordinator(cluster, group, "AlterShareGroupOffsets", 0, group_id=group, topics=topics)
    asked = [{"group_id": group, "topics": [{"topic_name": GROUP, "partitions": [1]}]}]

    def described():
        response = ask_coordinator(cluster, group, "DescribeShareGroupOffsets", 1, groups=asked)
        return [(it.start_offset, it.lag) for it in response.groups[0].topics[0].partitions]

    expect("the start offset and the lag", described(), [(7, admin.offset(cluster, GROUP, 1) - 7)])
    ask_coordinator(cluster, group, "DeleteGroups", 2, groups_names=[group])
    expect("the start offset and the lag of a deleted group", described(), [(-1, -1)])


def share_across(cluster, kafka, assignment):
    """Each kind takes over the records that the other kind has written, in each role."""
    cluster.settle()
    sharers = share_group(cluster, GROUP, assignment)
    sharers.involve(sharers.members, "at the start")
    original = {topic: assignment_of(cluster, topic) for topic in (STATE, OFFSETS, GROUP)}

    def led_by(topic, is_kafka):
        ours = [1 + index % 3 for index in range(len(original[topic]))]
        return [[kafka.id, it, 1 + it % 3] if is_kafka else [it, kafka.id, 1 + it % 3] for it in ours]

    for topic in original:
        assign(cluster, topic, led_by(topic, is_kafka=False))
    members = members_of(cluster).keys()
    for is_kafka in (True, False):
        for topic in original:
            when = f"after {topic} has moved to {'Kafka' if is_kafka else 'Millstream'}"
            sharers.fill()
            assign(cluster, topic, led_by(topic, is_kafka))
            sharers.involve(sharers.members, when)
            expect(f"the members {when}", members_of(cluster).keys(), members)
            administer(cluster, f"idle-{topic}-{is_kafka}")
            say(f"records are shared {when}")
    summary = sharers.verdict()
    # The later steps of the case need coordinators of both kinds.
    assign(cluster, OFFSETS, original[OFFSETS])
    return summary
