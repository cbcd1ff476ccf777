"""Scenarios of ShareFetch and ShareAcknowledge."""

import random

import admin
import wire
from shares.script import ACCEPT, CLOSE, GAP, OPEN, RECORD_LIMIT, REJECT, RELEASE, RENEW, UNKNOWN_ID, acquired, scenario

RENEWAL = {"is_renew_ack": True, "wait": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}


@scenario
def acknowledgements(script):
    script.begin(5, 5, 5)
    first, second = script.member("first"), script.member("second", version=1)
    first.fetch("one batch", max_records=5)
    second.fetch("the others, in version 1")
    first.poll("all are held")
    first.acknowledge("one type for each", (0, 4, ACCEPT, RELEASE, REJECT, GAP, RELEASE))
    second.acknowledge("two ranges", (5, 6, ACCEPT), (8, 11, RELEASE))
    script.lag("the lag")
    first.fetch("released records")
    script.write(3)
    first.fetch("accept while fetching", (1, 1, ACCEPT), (4, 4, REJECT), (8, 11, ACCEPT))
    second.poll("accept across batches", (7, 7, ACCEPT), (12, 14, ACCEPT))
    first.acknowledge("the rest", (15, 17, ACCEPT))
    first.poll("nothing is left")
    script.lag("the last lag")
    waiting = second.start_fetch()
    script.write(2)
    waiting("a produce wakes a fetch")
    waiting = first.start_fetch()
    second.acknowledge("release", (18, 19, RELEASE))
    waiting("a release wakes a fetch")


@scenario
def bad_ranges(script):
    script.begin(5, 5, 5, 5)
    holder, other = script.member("holder"), script.member("other")
    holder.fetch("three batches", max_records=15)
    other.fetch("the fourth")
    holder.acknowledge("accept", (0, 1, ACCEPT), (6, 6, ACCEPT))
    holder.acknowledge("release", (8, 8, RELEASE))
    mistakes = {
        "held by another member": [(15, 19, ACCEPT)],
        "partly held by another member": [(10, 16, ACCEPT)],
        "accepted before": [(6, 6, ACCEPT)],
        "released before": [(8, 8, ACCEPT)],
        "a good range before a bad one": [(2, 3, ACCEPT), (6, 6, REJECT)],
        "not acquired yet": [(20, 25, ACCEPT)],
        "a good range before one that is not acquired": [(2, 3, ACCEPT), (30, 30, ACCEPT)],
        "up to the largest offset": [(10, (1 << 63) - 1, ACCEPT)],
        "below the start": [(0, 1, REJECT)],
        "negative": [(-5, -2, ACCEPT)],
        "minus one": [(-1, -1, ACCEPT)],
        "reversed": [(4, 2, ACCEPT)],
        "unordered": [(10, 11, ACCEPT), (2, 3, ACCEPT)],
        "overlapping": [(10, 13, ACCEPT), (12, 14, ACCEPT)],
        "overlapping by one": [(10, 12, ACCEPT), (12, 14, RELEASE)],
        "no type": [(2, 3)],
        "too few types": [(2, 4, ACCEPT, ACCEPT)],
        "too many types": [(2, 3, ACCEPT, ACCEPT, ACCEPT)],
        "an unknown type": [(2, 3, 5)],
        "a negative type": [(2, 3, ACCEPT, -1)],
        "renew without the flag": [(2, 3, RENEW)],
        "no range": [],
    }
    for label, mistake in mistakes.items():
        holder.acknowledge(label, *mistake)
        holder.fetch(f"{label}, in a fetch", *mistake, wait=0, max_records=0)
    holder.acknowledge("an unknown partition", topics=holder.topics((2, 3, ACCEPT), index=9))
    holder.acknowledge("a negative partition", topics=holder.topics((2, 3, ACCEPT), index=-1))
    holder.acknowledge("an unknown topic", topics=holder.topics((2, 3, ACCEPT), topic_id=UNKNOWN_ID))
    holder.acknowledge("no topic", topics=[])
    script.lag("the mistakes changed nothing")
    holder.acknowledge("across the start", (0, 4, ACCEPT))
    holder.acknowledge("the rest", (5, 5, ACCEPT), (7, 7, ACCEPT), (9, 14, ACCEPT))
    other.acknowledge("beyond the end", (15, 22, ACCEPT))
    script.lag("the last lag")


@scenario
def sessions(script):
    script.begin(3, partitions=2)
    member = script.member("member")
    member.poll("fetch without a session", epoch=1)
    member.acknowledge("acknowledge without a session", (0, 2, ACCEPT), epoch=1)
    member.poll("close without a session", epoch=CLOSE)
    member.acknowledge("acknowledge and close without a session", epoch=CLOSE)
    member.acknowledge("open by an acknowledgement", epoch=OPEN)
    member.poll("open with acknowledgements", (0, 2, ACCEPT), epoch=OPEN)
    names = {
        "a null group": {"group_id": None}, "a null member": {"member_id": None},
        "an empty member": {"member_id": ""}, "a long member": {"member_id": "m" * 37},
    }
    for label, fields in names.items():
        member.poll(f"fetch with {label}", **fields)
        member.acknowledge(f"acknowledge with {label}", epoch=1, **fields)
    member.fetch("open")
    member.poll("the next epoch")
    for epoch in (1, 9, -2):
        member.poll(f"fetch in epoch {epoch}", epoch=epoch)
        member.acknowledge(f"acknowledge in epoch {epoch}", (0, 2, ACCEPT), epoch=epoch)
    member.acknowledge("a partition that was never fetched", topics=member.topics((0, 0, ACCEPT), index=1))
    script.write(2, index=1)
    member.fetch("add a partition", topics=member.topics(index=1))
    script.write(2)
    member.fetch("the session remembers its partitions", topics=[])
    script.write(2, index=1)
    forgotten = [{"topic_id": script.ids[script.name], "partitions": [1]}]
    member.poll("forget a partition", topics=[], forgotten_topics_data=forgotten)
    member.acknowledge("acknowledge in a forgotten partition", topics=member.topics((0, 1, ACCEPT), index=1))
    member.poll("add an unknown partition", topics=member.topics(index=9))
    member.poll("errors are repeated", topics=[])
    member.poll("open again", epoch=OPEN)
    member.acknowledge("the new session still holds the records", (0, 0, ACCEPT))


@scenario
def endings(script):
    script.begin(6)
    # A group that returns without any session is loaded again, which may lose the count of its last delivery.
    script.member("bystander").poll(None, topics=[])
    first, second, third, fourth = map(script.member, ("first", "second", "third", "fourth"))
    first.fetch("acquire")
    first.acknowledge("close by an acknowledgement", (0, 0, ACCEPT), epoch=CLOSE)
    second.fetch("closing has released the rest")
    first.poll("the session is gone", epoch=2)
    second.poll("close by a fetch", (1, 1, ACCEPT), epoch=CLOSE)
    third.fetch("that has released the rest too")
    third.stream.close()
    fourth.fetch("a member has vanished", max_records=1, share_acquire_mode=RECORD_LIMIT)
    script.member("third").poll("its session is gone", epoch=1)


@scenario
def strangers(script):
    """Delivery does not ask the group coordinator, but needs the state that it has initialized."""
    script.create_topic()
    script.write(2)
    script.member("member").fetch("a group that does not exist")
    script.member("member").fetch("an empty group id", group_id="")
    member = script.member("m" * 36)
    member.poll("no partitions", topics=[])
    member.acknowledge("nothing to acknowledge", (0, 1, ACCEPT))
    member.poll("an unknown topic", topics=member.topics(topic_id=UNKNOWN_ID))


@scenario
def limits(script):
    script.begin(*[4] * 12, 120, 4, settings={"share.partition.max.record.locks": 100})
    member = script.member("member")
    member.fetch("whole batches", max_records=5)
    member.fetch("a record limit", max_records=5, share_acquire_mode=RECORD_LIMIT)
    member.fetch("the rest of that batch", max_records=1)
    member.fetch("one byte", max_bytes=1)
    script.note("the ranges of a batch size", acquired(member.fetch("a batch size", max_records=16, batch_size=8)))
    member.poll("no records", max_records=0)
    member.fetch("up to the limit of locks")
    member.poll("at the limit of locks")
    member.acknowledge("make room", (0, 99, ACCEPT))
    member.fetch("there is room")


@scenario
def delivery_limit(script):
    script.begin(8)
    member = script.member("member")
    # The last two deliveries have four records and one record at a time.
    for turn in range(40):
        if not script.offsets(None).groups[0].topics[0].partitions[0].lag:
            break
        held = acquired(member.fetch(f"fetch {turn}"))
        member.acknowledge(None, *((it.first_offset, it.last_offset, RELEASE) for it in held))
    member.poll("all are archived")


@scenario
def locks(script):
    script.begin(4, settings={"share.record.lock.duration.ms": 1000})
    slow, other = script.member("slow"), script.member("other")
    slow.fetch("acquire")
    # The expiry takes the records from the slow member, and the next lock must not expire under load.
    script.configure({"share.record.lock.duration.ms": 60_000})
    script.wait("the new duration", lambda: slow.acknowledge(None, topics=[]).acquisition_lock_timeout_ms == 60_000)
    other.fetch("the lock has expired")
    slow.acknowledge("too late", (0, 3, ACCEPT))
    slow.acknowledge("renew too late", (0, 3, RENEW), is_renew_ack=True)
    other.acknowledge("renew", (0, 3, RENEW), is_renew_ack=True)
    other.acknowledge("renew and accept", (0, 1, RENEW, ACCEPT), is_renew_ack=True)
    script.write(1)
    other.fetch("renew in a fetch", (2, 3, RENEW), **RENEWAL)
    for name in ("wait", "min_bytes", "max_bytes", "max_records"):
        other.fetch(f"renew with {name}", (2, 3, RENEW), **RENEWAL | {name: 1})
    other.version = 1
    other.acknowledge("renew in version 1", (2, 3, RENEW))
    other.version = 2
    script.configure({"share.renew.acknowledge.enable": "false"})
    refusal = script.wait("a refusal", lambda: wire.errors(other.acknowledge(None, (2, 3, RENEW), is_renew_ack=True)))
    script.note("renew is disabled", [code for code, _ in refusal])
    other.acknowledge("the records are still held", (0, 0, ACCEPT), (2, 3, ACCEPT))


def transact(script, name, count):
    """Writes a batch in a transaction, and returns the function that ends it."""
    name = f"{script.name}-{name}"
    script.must("FindCoordinator", 3, key=name, key_type=1)
    producer = script.must("InitProducerId", 4, transactional_id=name, transaction_timeout_ms=600_000).producer_id
    script.must(
        "AddPartitionsToTxn", 3, v3and_below_transactional_id=name, v3and_below_producer_id=producer,
        v3and_below_topics=[{"name": script.name, "partitions": [0]}],
    )
    script.write(count, transaction=name, producer=producer)

    def log_end():
        topics = [{"name": script.name, "partitions": [{"timestamp": admin.LATEST}]}]
        return script.must("ListOffsets", 7, replica_id=-1, topics=topics).topics[0].partitions[0].offset

    def end(committed):
        before = log_end()
        script.must("EndTxn", 3, transactional_id=name, producer_id=producer, committed=committed)
        script.wait("the marker", lambda: log_end() > before)

    return end


def transactions(script, isolation):
    script.begin(2, settings={"share.isolation.level": isolation})
    transact(script, "aborted", 3)(committed=False)
    transact(script, "committed", 3)(committed=True)
    end = transact(script, "open", 2)
    script.write(2)
    member = script.member("member")
    member.fetch("with an open transaction")
    end(committed=False)
    member.fetch("after its abort")
    member.acknowledge("a marker as a gap", (6, 9, ACCEPT, ACCEPT, ACCEPT, GAP))
    member.acknowledge("aborted records", (2, 4, ACCEPT))
    script.lag("the lag")


@scenario
def read_committed(script):
    transactions(script, "read_committed")


@scenario
def read_uncommitted(script):
    transactions(script, "read_uncommitted")


@scenario
def latest(script):
    script.begin(4, settings={"share.auto.offset.reset": "latest"})
    member = script.member("member")
    # Kafka loads the share partition in the background, and acknowledgements fail differently until then.
    script.wait("the load", lambda: member.poll(None) and is_loaded(member))
    script.offsets("before the first acknowledgement")
    script.write(2)
    member.fetch("new records")


def is_loaded(member):
    return not member.acknowledge(None, (0, 0, ACCEPT)).responses[0].partitions[0].error_code


@scenario
def by_duration(script):
    script.begin(settings={"share.auto.offset.reset": "by_duration:PT1H"})
    script.write(3, age_ms=7_200_000)
    script.write(3)
    script.member("member").fetch("the recent batch")


@scenario
def log_start(script):
    script.begin(4, 4, 4, 4)
    member = script.member("member")
    member.fetch("two batches", max_records=8)
    member.acknowledge("release the first", (0, 3, RELEASE))
    topics = [{"name": script.name, "partitions": [{"offset": 10}]}]
    script.must("DeleteRecords", 2, topics=topics, timeout_ms=30_000)
    # Kafka notices the new log start in a fetch that gets nothing.
    script.note("from the log start", script.wait("records", lambda: acquired(it := member.poll(None)) and it))
    member.acknowledge("deleted records that are held", (4, 7, ACCEPT))
    member.acknowledge("the rest", (10, 15, ACCEPT))
    script.lag("the lag")
    script.must("DeleteTopics", 5, topic_names=[script.name], timeout_ms=30_000)
    script.wait("the deletion", lambda: script.call("Metadata", 12, topics=[{"name": script.name}],
                                                     allow_auto_topic_creation=False).topics[0].error_code)
    script.member("next").poll("a deleted topic")


@scenario
def random_members(script, steps=150):
    """Three members fetch and acknowledge at random. One acknowledgement in five ignores who holds the records."""
    script.begin(settings={"share.delivery.count.limit": 10})
    choices, end = random.Random(1), 0
    members = {script.member(name): set() for name in "abc"}
    furthest = -1
    for step in range(steps):
        member = choices.choice(list(members))
        held = members[member]
        if not held or choices.random() < 0.3:
            # With a new record in the log, the fetch never has to wait.
            if furthest + 1 >= end:
                script.write(count := choices.randint(1, 8))
                end += count
            options = {"max_records": choices.randint(1, 12), "share_acquire_mode": choices.randrange(2)}
            for it in acquired(member.fetch(f"{step}: {member.name} fetches {options}", **options)):
                held.update(range(it.first_offset, it.last_offset + 1))
                furthest = max(furthest, it.last_offset)
            continue
        first = last = choices.choice(sorted(held))
        is_careless = choices.random() < 0.2
        while (last + 1 in held or is_careless and last < furthest) and choices.random() < 0.8:
            last += 1
        kinds = choices.choices((ACCEPT, RELEASE, REJECT), (3, 2, 1), k=choices.choice((1, last - first + 1)))
        label = f"{step}: {member.name} acknowledges {first}-{last} {kinds}"
        response = member.acknowledge(label, (first, last, *kinds))
        if not response.responses[0].partitions[0].error_code:
            held.difference_update(range(first, last + 1))
    script.lag("the lag")
