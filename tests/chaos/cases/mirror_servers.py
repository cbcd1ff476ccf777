"""Mirrors on servers with sick disks or many cores."""

import admin
import batches
import faults
from cluster import Cluster, expect, say
from disks import Disk, VolatileDisk
from mirrors import logs
from mirrors.billing import ORDERS
from mirrors.commands import Mirror
from mirrors.shop import Shop
from mirrors.sites import Site, start_standalone

from cases import case
from cases.mirroring import STEADY, advance, continue_at_target, leave_source, stop_for_switch

BULK = "bulk"
LATE = "late"
FULL = "disk is full"


def bulk_source(cluster: Cluster, partitions: int) -> Site:
    source = Site(cluster)
    start_standalone(source)
    admin.create(source, BULK, [[1]] * partitions, {"segment.bytes": 1 << 20})
    return source


def write_bulk(source: Site) -> None:
    for index in logs.indexes(source, BULK):
        logs.append(source, BULK, batches.build(b"x" * 50, count=4000), index)


def fail_over_without_reserve(mirror: Mirror, disk: Disk) -> None:
    cluster, node = mirror.target, disk.node
    node.stop()
    # It is too small to lend from, as if another program had taken it.
    node.settings["disk.reserve.bytes"] = 256 << 10
    node.start()
    cluster.settle_brokers()
    cluster.wait("the node to notice the full disk", lambda: disk.fill() or disk.counts_as_full())
    command = ("mirror", "failover", mirror.name, "--execute", "--wait", "1s")
    cluster.wait("the full disk in the output of `failover`", lambda: FULL in cluster.refusal(*command))
    disk.free()
    mirror.run("failover", "--execute")


@case("long")
def mirror_on_full_disk(cluster: Cluster) -> str:
    """A full target says so, and copies again with space. A failover uses the reserve, or waits for space."""
    source, node = bulk_source(cluster, 3), start_standalone(cluster)
    node.stop()
    disk = Disk(cluster, node)
    node.start()
    cluster.settle_brokers()
    admin.create(source, LATE, [[1]])
    mirror = Mirror(source, cluster).create()

    def is_full() -> bool:
        write_bulk(source)
        return FULL in str(mirror.status())

    cluster.wait("the full disk in `status`", lambda: disk.fill() or is_full())
    write_bulk(source)
    expect("whether `status` claims that nothing is missing", mirror.status()["lag_records"] == 0, False)
    disk.free()
    mirror.wait_copied(BULK)
    count = logs.compare(source, cluster, BULK)
    disk.fill(spares_reserve=True)
    cluster.wait("the full disk in `status`", is_full)
    expect("the stopped partitions", mirror.stops(), {})
    source[1].kill()
    mirror.run("failover", "--topics", BULK, "--execute")
    disk.free()
    fail_over_without_reserve(mirror, disk)
    for topic in (BULK, LATE):
        logs.write(cluster, topic, "new")
        expect("the last record", logs.read(cluster, topic)[-1], "new")
    return f"{count} batches equal at both sites"


@case("long")
def mirror_on_sick_disks(cluster: Cluster) -> str:
    """Other nodes take over the copy from a full disk and from a failed one. The job then moves by `promote`."""
    source = bulk_source(cluster, 6)
    cluster.settings |= STEADY | {"replica.lag.time.max.ms": 5000}
    _, full, failing = nodes = [cluster.add(number) for number in (1, 2, 3)]
    small, volatile = Disk(cluster, full), VolatileDisk(cluster, failing)
    failing.settings["log.dirs"] = f"{failing.folder / 'first'},{failing.data}"
    cluster.start(*nodes)
    shop, mirror = Shop(source), Mirror(source, cluster).create()

    def has_left() -> bool:
        small.fill()
        write_bulk(source)
        return all(full.id not in it.isr_nodes for it in cluster.partitions(topic=BULK).values())

    full.is_apart = True
    cluster.wait(f"{full} to leave the in-sync sets", has_left, 0.5)
    mirror.wait_copied(BULK)
    advance(mirror, shop)
    small.free()
    full.is_apart = False
    cluster.settle()
    admin.elect_preferred(cluster)
    say("a disk fails")
    volatile.cut()
    write_bulk(source)
    cluster.wait("offline replicas", lambda: any(it.offline_replicas for it in cluster.partitions().values()))
    mirror.wait_copied(BULK, ORDERS)
    stop_for_switch(mirror, shop)
    mirror.promote()
    with faults.killed(cluster, failing):
        volatile.power_on()
    logs.compare(source, cluster, BULK)
    return f"{continue_at_target(mirror, shop)}, {leave_source(mirror, shop)}"


@case("long")
def mirror_on_many_cores(cluster: Cluster) -> str:
    """A broker of 64 cores copies 128 partitions across a kill, and takes over the job."""
    source = bulk_source(cluster, 128)
    node = start_standalone(cluster, {"cores": 64, "memory.bytes": 2 << 30, "wal.bytes.max": 2 << 30})
    write_bulk(source)
    shop, mirror = Shop(source), Mirror(source, cluster).create()
    advance(mirror, shop)
    node.kill()
    write_bulk(source)
    node.start()
    cluster.settle_brokers()
    stop_for_switch(mirror, shop)
    mirror.promote()
    logs.compare(source, cluster, BULK)
    return f"{continue_at_target(mirror, shop)}, {shop.verdict()}"
