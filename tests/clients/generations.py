"""Clients of earlier protocol generations: what one produces it consumes, alone and as the member of a
group."""

import json

from clients import Failed, consume, produce
from data import PARTITIONS
from groups import Member, wait_for


def lives(name, broker, data, scratch):
    """All of it for one client, whose topic and group have its name; answers what to tell."""
    broker.create_topic(name, PARTITIONS)
    acknowledged = produce(name, broker.bootstrap, name, "gzip", data.path)
    if acknowledged != data.count:
        raise Failed(f"{acknowledged} of {data.count} acknowledged")
    found = json.loads(broker.run("offsets", "list", name, "--at", "2020-01-01T00:00:00Z", "--json"))
    if [row["offset"] for row in found] != [0] * PARTITIONS:
        raise Failed(f"a lookup by time misses records: {found}")
    output = scratch / f"read-{name}"
    consume(name, broker.bootstrap, name, data.count, output)
    if difference := data.differences(output):
        raise Failed(difference)
    member = Member(name, "classic", broker, name, scratch / f"member-{name}")
    try:
        wait_for([member], data.count, "by the member")
        member.leave()
    finally:
        if member.process.poll() is None:
            member.kill()
    committed = broker.committed(name)
    expected = {partition: len(records) for partition, records in data.expected.items()}
    if committed != expected:
        raise Failed(f"committed {committed} instead of {expected}")
    return f"{data.count} records"
