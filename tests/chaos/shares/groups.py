"""Scenarios of the group coordinator: members, offsets and deletion."""

from shares.script import ACCEPT, CLOSE, scenario


def describe(script, label, *groups):
    return script.ask(label, "ShareGroupDescribe", 1, group_ids=list(groups or [script.name]))


def listed(script, label, **filters):
    script.note(label, [it for it in script.call("ListGroups", 5, **filters).groups if it.group_id == script.name])


def alter(script, label, starts, group=None):
    topics = [
        {"topic_name": name, "partitions": [{"partition_index": at, "start_offset": it} for at, it in offsets.items()]}
        for name, offsets in starts.items()
    ]
    script.ask(label, "AlterShareGroupOffsets", 0, group_id=script.name if group is None else group, topics=topics)


def delete_offsets(script, label, *names, group=None):
    topics = [{"topic_name": name} for name in names]
    script.ask(label, "DeleteShareGroupOffsets", 0, group_id=script.name if group is None else group, topics=topics)


@scenario
def heartbeats(script):
    topic = [script.name]
    script.create_topic()
    script.create_topic(3, "heartbeats-more")
    script.heartbeat("an empty group id", "a", 0, topic, group_id="")
    script.heartbeat("a blank group id", "a", 0, topic, group_id=" ")
    script.heartbeat("an empty member id", "", 0, topic)
    script.heartbeat("a long member id", "m" * 37, 0, topic)
    script.heartbeat("an empty rack", "a", 0, topic, rack_id="")
    script.heartbeat("null topics", "a", 0)
    script.heartbeat("no topics", "a", 0, [])
    script.heartbeat("the epoch of a static member", "a", -2)
    script.heartbeat("an unknown group", "a", 1)
    script.heartbeat("leave an unknown group", "a", CLOSE)
    describe(script, "describe unknown groups", script.name, "")
    joined = script.heartbeat("join", "a", 0, topic, rack_id="north")
    epoch = script.note("the assignment", script.await_assignment("a", joined)).member_epoch
    script.heartbeat("nothing new", "a", epoch)
    script.heartbeat("the same topics", "a", epoch, topic)
    script.heartbeat("the previous epoch", "a", joined.member_epoch)
    script.heartbeat("a future epoch", "a", epoch + 5)
    script.heartbeat("an unknown member", "b", epoch)
    script.heartbeat("an unknown member leaves", "b", CLOSE)
    script.heartbeat("a second member shares the partition", "b", 0, topic)
    describe(script, "two members")
    epoch = script.heartbeat("the first member follows", "a", epoch).member_epoch
    script.heartbeat("a stale epoch", "a", joined.member_epoch)
    script.heartbeat("join again", "a", 0, topic)
    script.heartbeat("a third member", "c", 0, ["missing"])
    script.heartbeat("the group is full", "d", 0, topic)
    listed(script, "list")
    listed(script, "list by type and state", types_filter=["SHARE"], states_filter=["stable"])
    listed(script, "list other types", types_filter=["consumer", "classic"])
    for member in "bc":
        script.heartbeat(f"{member} leaves", member, CLOSE)
    changed = script.heartbeat("subscribe to more", "a", epoch, [*topic, "heartbeats-more"])
    epoch = script.note("both topics", script.await_assignment("a", changed, topics=2)).member_epoch
    script.heartbeat("unsubscribe", "a", epoch, [])
    script.heartbeat("the last member leaves", "a", CLOSE)
    script.ask("an empty group", "ShareGroupDescribe", 1, group_ids=topic, include_authorized_operations=True)


@scenario
def other_kinds(script):
    script.begin()
    name, classic = script.name, "other_kinds-classic"
    commit = [{"name": name, "partitions": [{"committed_offset": 1}]}]
    script.ask("commit", "OffsetCommit", 9, group_id=name, topics=commit)
    script.ask("fetch offsets", "OffsetFetch", 9, groups=[{"group_id": name, "topics": None}])
    script.ask("join as a consumer", "ConsumerGroupHeartbeat", 1, group_id=name, member_id="m",
               rebalance_timeout_ms=1000, subscribed_topic_names=[name], topic_partitions=[])
    script.ask("join as a classic member", "JoinGroup", 9, group_id=name, session_timeout_ms=10_000,
               rebalance_timeout_ms=1000, protocol_type="consumer", protocols=[{"name": "range"}])
    script.ask("a classic heartbeat", "Heartbeat", 4, group_id=name, member_id="m")
    script.ask("describe as a consumer group", "ConsumerGroupDescribe", 1, group_ids=[name])
    script.ask("describe as a classic group", "DescribeGroups", 6, groups=[name])
    script.must("OffsetCommit", 9, group_id=classic, topics=commit)
    script.heartbeat("join a classic group", "a", 0, [name], group_id=classic)
    describe(script, "describe a classic group", classic)
    script.offsets("offsets of a classic group", group=classic)
    alter(script, "alter a classic group", {name: {0: 0}}, classic)
    delete_offsets(script, "delete offsets of a classic group", name, group=classic)


@scenario
def offsets(script):
    name = script.name
    script.create_topic(2)
    script.create_topic(1, "offsets-unused")
    script.write(5, 5)
    # An unknown partition is left out: Kafka repeats its call to the share coordinator for half a minute.
    named = [{"topic_name": name, "partitions": [0, 1]}, {"topic_name": "missing", "partitions": [0]}]
    script.offsets("all of an unknown group")
    script.offsets("some of an unknown group", named)
    script.offsets("an empty group id", [{"topic_name": name, "partitions": [0]}], group="")
    delete_offsets(script, "delete in an unknown group", name)
    alter(script, "alter with an empty group id", {name: {0: 1}}, group="")
    delete_offsets(script, "delete with an empty group id", name, group="")
    alter(script, "alter creates the group", {name: {0: 3}})
    describe(script, "the new group")
    script.offsets("all")
    script.offsets("all in version 0", version=0)
    script.offsets("some", named)
    script.offsets("none", [])
    alter(script, "alter nothing", {})
    alter(script, "alter unknown ones too", {name: {1: 0, 9: 0}, "missing": {0: 0}})
    script.join("member")
    alter(script, "alter with a member", {name: {0: 0}})
    delete_offsets(script, "delete with a member", name)
    script.ask("delete the group with a member", "DeleteGroups", 2, groups_names=[name])
    member = script.member("member")
    member.fetch("from the altered offset")
    member.acknowledge("accept all", (3, 9, ACCEPT), epoch=CLOSE)
    # Kafka keeps the share partition, with its old offsets, until the group's last connection closes.
    member.stream.close()
    script.lag("no lag")
    script.heartbeat(None, "member", CLOSE)
    alter(script, "alter beyond the end", {name: {1: 100}})
    script.offsets("beyond the end", [{"topic_name": name, "partitions": [1]}])
    alter(script, "rewind", {name: {0: 1}})
    script.member("next").fetch("accepted records come again")
    delete_offsets(script, "delete nothing")
    delete_offsets(script, "delete unknown ones", "missing", "offsets-unused")
    delete_offsets(script, "delete", name, "missing")
    script.offsets("all after the deletion")
    script.offsets("some after the deletion", named)
    alter(script, "alter after the deletion", {name: {0: 2}})
    script.ask("delete the group", "DeleteGroups", 2, groups_names=[name, "offsets-missing"])
    describe(script, "the deleted group")
    script.offsets("some of the deleted group", named)
