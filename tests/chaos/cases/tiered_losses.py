"""Elections that cost a tiered partition some records. A directory is the bucket."""

import json

import admin
import batches
import faults
import wire
from broker import BINARY
from cases import case
from cases.replication import three_brokers
from cases.tiering import EAGER, EARLIEST_LOCAL, LATEST_TIERED, TIERED, listed, wait_uploaded
from cluster import expect
from sandbox import shell

UNCLEAN = {"min.insync.replicas": 1, "unclean.leader.election.enable": "true"}


def tiered_brokers(cluster, settings):
    bucket = cluster.folder / "bucket"
    bucket.mkdir()
    tiering = {"remote.log.storage.system.enable": "true", "remote.log.storage.url": f"file://{bucket}"}
    return three_brokers(cluster, EAGER | tiering | settings)


def leave_second_behind(cluster, topic, kept):
    """The first replica gets and uploads two records, of which the second has only `kept`."""
    values = ["first", "second"]
    admin.create(cluster, topic, [[1, 2]], {"remote.storage.enable": "true"} | UNCLEAN)
    admin.write(cluster, topic, *values[:kept])
    cluster.settle()
    cluster[2].stop()
    cluster.wait_in_sync(topic, [1])
    admin.write(cluster, topic, *values[kept:])
    cluster.wait("the upload", lambda: listed(cluster[1], topic, LATEST_TIERED).offset == 1)


def continue_after_uploads(cluster, topic, kept, position):
    """The elected replica continues after the uploaded records, and a group goes back to `position`."""
    leave_second_behind(cluster, topic, kept)
    admin.configure(cluster, admin.TOPIC, topic, {"remote.log.copy.disable": "true"})
    admin.write(cluster, topic, "lost", "lost too")
    cluster.wait("a commit", lambda: admin.commit(cluster, topic, topic, 4) == 0)
    with faults.stopped(cluster, cluster[1]):
        cluster[2].start()
        admin.write(cluster, topic, "a", "b", "c")
        cluster.wait("the group to go back", lambda: admin.committed(cluster, topic) == {0: position})
    admin.elect_preferred(cluster)
    expect("the records", admin.read(cluster, topic), ["first", "second", "a", "b", "c"])


def cut_uploads(cluster):
    """A replica that is elected while the bucket is away sets the uploaded records that it lacks aside."""
    bucket, away = cluster.folder / "bucket", cluster.folder / "away"
    leave_second_behind(cluster, "cut", kept=1)
    with faults.stopped(cluster, cluster[1]):
        bucket.rename(away)
        cluster[2].start()
        admin.write(cluster, "cut", "elected")
        away.rename(bucket)
        cluster.wait("the cut", lambda: cluster[2].says("topic cut: .*no longer served"))
    admin.configure(cluster, admin.TOPIC, "cut", TIERED)
    wait_uploaded(cluster, "cut")
    admin.elect_preferred(cluster)
    expect("the records", admin.read(cluster, "cut"), ["first", "elected"])
    aside = json.loads(shell(BINARY, "bucket", "set-aside", "--json", "--config", cluster[1].properties()))
    expect("the ends of the segments that are set aside", [it["end_offset"] for it in aside], [2])


@case("chaos")
def tiered_unclean_election(cluster):
    """The winner of an unclean election continues after the uploaded records, or sets them aside."""
    tiered_brokers(cluster, {"remote.list.offsets.request.timeout.ms": 5000})
    continue_after_uploads(cluster, "empty", kept=0, position=2)
    continue_after_uploads(cluster, "short", kept=1, position=1)
    cut_uploads(cluster)
    return "two logs continued, one cut"


@case("chaos")
def tiered_unconfirmed_follower(cluster):
    """A follower whose uncommitted records end at the leader's local start takes the bucket's producers."""
    def produce(node, batch, acks=-1):
        data = [{"name": "events", "partition_data": [{"records": batch}]}]
        response = wire.checked(node.call("Produce", 11, acks=acks, timeout_ms=8000, topic_data=data))
        return response.responses[0].partition_responses[0]

    def first_batch(value):
        producer = cluster.ask("InitProducerId", 4, transactional_id=None).producer_id
        return batches.build(value, producer, flags=0)

    first, second, third = tiered_brokers(cluster, {"replica.lag.time.max.ms": 120_000})
    admin.create(cluster, "events", [[1, 2, 3]], TIERED)
    admin.write(cluster, "events", "common")
    cluster.settle()
    unconfirmed, confirmed = first_batch(b"unconfirmed"), first_batch(b"confirmed")
    first.drop([second, third], faults.BROKER_PORTS)
    for follower in (second, third):
        follower.drop([first], "")
    expect("the offset of the unconfirmed record", produce(first, unconfirmed, acks=1).base_offset, 1)
    cluster.wait("its segment", lambda: any(it.end == 2 for it in batches.stored(first.replica("events", 0))))
    with faults.killed(cluster, first):
        stored = cluster.wait("a write", lambda: produce(cluster.leader("events"), confirmed))
        expect("the offset of its replacement", stored.base_offset, 1)
        wait_uploaded(cluster, "events")
        for node in (first, second, third):
            node.heal()
    admin.elect_preferred(cluster)
    retries = [cluster.wait("a retry", lambda it=batch: produce(first, it)) for batch in (confirmed, unconfirmed)]
    expect("the offsets of the retries", [it.base_offset for it in retries], [1, 2])
    expect("the records", admin.read(cluster, "events"), ["common", "confirmed", "unconfirmed"])
    return "both retries stored once"


@case("chaos")
def tiered_backlog(cluster):
    """A gap among the records from before a topic was tiered is skipped only if no upload has passed it."""
    def keep(segments):
        """The settings that upload and delete all but this many segments."""
        size = segments * 1050
        return {"local.retention.bytes": size, "remote.copy.lag.bytes": size, "remote.copy.lag.ms": 86_400_000}

    def wait_local_start(node, offset):
        cluster.wait(f"the local start {offset}", lambda: listed(node, "old", EARLIEST_LOCAL).offset == offset)

    first, second, _ = tiered_brokers(cluster, {})
    admin.configure(cluster, admin.BROKER, 2, {"log.retention.bytes": 5 * 1050})
    admin.create(cluster, "old", [[1, 2]], {"internal.segment.bytes": 2000, "min.insync.replicas": 1})
    values = [str(number) * 1000 for number in range(8)]
    for value in values:
        admin.write(cluster, "old", value)
    cluster.wait("the follower's retention", lambda: admin.sizes(second)["old", 0] < 6 * 1050)
    admin.configure(cluster, admin.TOPIC, "old", {"remote.storage.enable": "true", "retention.bytes": -1} | keep(7))
    wait_local_start(first, 1)
    [manifest] = cluster.folder.glob("bucket/*/*/0/manifest")
    earlier = {path: path.read_bytes() for path in manifest.parent.iterdir()}
    first.stop()
    cluster.wait("the skip", lambda: second.says("offsets from 1 to 3 .* so consumers skip them"))
    admin.configure(cluster, admin.TOPIC, "old", keep(3))
    wait_local_start(second, 5)
    expect("the records", admin.read(cluster, "old"), values[:1] + values[3:])
    second.stop()
    for path in {*manifest.parent.iterdir()} - earlier.keys():
        path.unlink()
    manifest.write_bytes(earlier[manifest])
    second.start()
    cluster.wait("a verdict", lambda: second.says("offsets from 1 to 5"))
    expect("a hole", bool(second.says("offsets from 1 to 5 .* so uploads stop")), True)
    return "one gap skipped, one hole reported"
