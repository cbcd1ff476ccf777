"""A tiered cluster is upgraded node by node from the last release of format 10."""

import contextlib
import os
import pathlib

import admin
import faults
from broker import BINARY
from cases import case
from cases.tiering import EAGER, LATEST_TIERED, TIERED, listed, wait_uploaded
from clients import Failed
from cluster import PATIENT, expect, say, uuid_text
from judge import Traffic

TOPIC = "paged"
# More than the root of a paged manifest holds.
SEGMENTS_FOR_PAGES = 20


def versions(folder):
    """The format versions in the headers of all objects. Objects and folders may go meanwhile."""
    found = set()
    for path in (pathlib.Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            header = file.read(16)
            if header[8:12] == b"MILL":
                found.add(int.from_bytes(header[4:8], "little"))
    return found


def upload(cluster, written, segments):
    """Writes one record to each of these new segments."""
    def is_uploaded():
        return listed(cluster.leader(TOPIC), TOPIC, LATEST_TIERED).offset == len(written) - 1

    for _ in range(segments):
        written.append(str(len(written)))
        admin.write(cluster, TOPIC, written[-1])
        cluster.wait("an upload", is_uploaded)
    wait_uploaded(cluster, TOPIC)


def lead_in_turn(cluster, written, *leaders):
    """Each leader continues the manifest of the one before, and serves all records from the bucket."""
    for node in leaders:
        assignment = [[node.id, *(it.id for it in cluster.others(node))]]
        admin.reassign(cluster, TOPIC, assignment)
        admin.wait_assigned(cluster, TOPIC, assignment)
        admin.elect_preferred(cluster)
        upload(cluster, written, 2)
        expect(f"the records from {node}", admin.read(cluster, TOPIC), written)
        cluster.wait("a commit", lambda: admin.commit(cluster, "reader", TOPIC, len(written)) == 0)


@case("long")
def tiered_upgrade(cluster):
    """Leaders move between both releases. The bucket gets format 11 only after the last node."""
    released, bucket = os.environ.get("MILLSTREAM_FORMAT_10"), cluster.folder / "bucket"
    if not released:
        raise Failed("MILLSTREAM_FORMAT_10 is not set: `tests/run --long` builds that binary")
    bucket.mkdir()
    cluster.settings |= PATIENT | EAGER | {
        "remote.log.storage.system.enable": "true", "remote.log.storage.url": f"file://{bucket}",
    }
    *early, last = nodes = [cluster.add(number) for number in (1, 2, 3)]
    for node in nodes:
        node.binary = released
    cluster.start(*nodes)
    written = []
    for topic in (TOPIC, "deleted"):
        admin.create(cluster, topic, [[1, 2, 3]], TIERED)
    admin.write(cluster, "deleted", "gone")
    upload(cluster, written, SEGMENTS_FOR_PAGES)
    admin.delete(cluster, "deleted")
    traffic = Traffic(cluster, admin.SPREAD[:2], load=("--rate", "20"))
    for topic in traffic.topics:
        admin.configure(cluster, admin.TOPIC, topic, TIERED)

    for node in early:
        with faults.stopped(cluster, node):
            node.binary = BINARY
        lead_in_turn(cluster, written, node, last, node)
        traffic.flows()
        expect("the versions in a mixed cluster", versions(bucket), {10})
    with faults.stopped(cluster, last):
        upload(cluster, written, 2)
        expect("the versions while the last node is down", versions(bucket), {10})
        last.binary = BINARY

    say("all nodes are upgraded")
    cluster.wait("an owner", lambda: any(bucket.glob("*/owner")))
    lead_in_turn(cluster, written, last, *early)
    folder = next(bucket.glob(f"*/{uuid_text(cluster.metadata(topic=TOPIC).topics[0].topic_id)}/0"))
    pages = len([*folder.glob("*.page")])
    expect("pages after the upgrade", pages > 0, True)
    cluster.wait("versions of the offsets", lambda: 11 in versions(folder.parents[1] / "offsets"))
    for topic in traffic.topics:
        for index in traffic.indexes:
            wait_uploaded(cluster, topic, index)
    expect("calls for an operator", [it for node in nodes if (it := node.says("millstream bucket claim"))], [])
    return f"{traffic.verdict()}, {len(written)} segments with {pages} pages read"
