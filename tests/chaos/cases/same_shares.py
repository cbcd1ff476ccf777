"""The same share requests to a Kafka broker and to a Millstream broker."""

import concurrent.futures

from cases import case
from clients import Failed
from cluster import PATIENT, say, uuid_text
from nodes import KafkaNode
from shares import delivery, groups, state  # noqa: F401
from shares.differences import DIFFERENCES
from shares.script import SCENARIOS, UNKNOWN_ID, Script
from shares.state import SHARE_KEY

SETTINGS = {
    "default.replication.factor": 1,
    "offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 1, "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 1, "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1, "share.coordinator.snapshot.update.records.per.snapshot": 7,
    "group.share.max.size": 3, "group.share.min.record.lock.duration.ms": 1000,
    # No response may depend on the speed of the machine.
    "group.share.assignment.interval.ms": 0, "group.share.record.lock.duration.ms": 60_000,
    "share.coordinator.write.timeout.ms": 60_000, "offsets.commit.timeout.ms": 60_000,
}


def load_coordinators(cluster, node):
    script = Script(cluster, node, "first")
    script.must("FindCoordinator", 3, key=script.name)
    script.must("FindCoordinator", 6, key_type=SHARE_KEY, coordinator_keys=[f"first:{uuid_text(UNKNOWN_ID)}:0"])
    script.create_topic()
    script.join("member")


def transcript(cluster, node, scenario):
    with Script(cluster, node, scenario.__name__) as script:
        try:
            scenario(script)
        except Exception as error:
            script.transcript[f"the failure on {node}"] = repr(error)
    return script.transcript


def compare(name, kafka, ours):
    """Yields a text for each difference that is not listed, and for each listed one that is gone."""
    for it in (it for it in DIFFERENCES if it.scenario == name):
        for step in it.steps:
            if it.kafka in kafka.get(step, ""):
                kafka[step] = kafka[step].replace(it.kafka, it.millstream)
            else:
                yield f"{name}, {step}: Kafka's {kafka.get(step)} does not have {it.kafka}"
    for step in kafka | ours:
        say(f"{name}, {step}: {ours.get(step)}")
        if kafka.get(step) != ours.get(step):
            yield f"{name}, {step}\n  expected   {kafka.get(step)}\n  Millstream {ours.get(step)}"


@case("peer")
def same_shares(cluster):
    """Kafka and Millstream give the same responses to one script of share requests, with mistakes."""
    cluster.settings |= PATIENT | SETTINGS
    # Two clusters of one node. The second has two shards.
    both = cluster.add(1, controllers=[1], kind=KafkaNode), cluster.add(2, controllers=[2])
    both[0].format("--standalone")
    for node in both:
        node.start()
    for node in both:
        load_coordinators(cluster, node)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        runs = {it.__name__: [pool.submit(transcript, cluster, node, it) for node in both] for it in SCENARIOS}
    transcripts = {name: [run.result() for run in pair] for name, pair in runs.items()}
    if wrong := [text for name, pair in transcripts.items() for text in compare(name, *pair)]:
        raise Failed("\n".join(wrong))
    steps = sum(len(ours) for _, ours in transcripts.values())
    return f"{steps} responses in {len(transcripts)} scenarios, {len(DIFFERENCES)} known differences"
