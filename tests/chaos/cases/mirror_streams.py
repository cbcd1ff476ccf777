"""A Kafka Streams application moves to another cluster, whose mirror has missed one of its purges."""

import admin
from cluster import Cluster, expect
from mirrors import logs
from mirrors.commands import Mirror
from mirrors.sites import Site, start_standalone
from pipelines import Program

from cases import case

LINE = "\nDescription: word"


def start_counting(site: Cluster) -> Program:
    folder = site.folder / "application"
    folder.mkdir()
    program = Program(folder, "WordCount", site.bootstrap, "lines", "counts", folder / "state", "classic")
    site.callback(program.kill)
    return program


def wait_counted(program: Program, site: Cluster, count: int) -> None:
    program.wait_until(lambda: any(int(it) >= count for it in logs.read(site, "counts")), f"the count {count}")
    expect("the last count", logs.read(site, "counts")[-1], str(count))


@case("long")
def mirror_of_streams(cluster: Cluster) -> str:
    """Kafka Streams purges its repartition topic while the target is down. It then moves by `promote`."""
    source = Site(cluster)
    start_standalone(source)
    target = start_standalone(cluster)
    for topic in ("lines", "counts"):
        admin.create(source, topic, [[1]])
    logs.write(source, "lines", *[LINE] * 10)
    program = start_counting(source)
    wait_counted(program, source, 10)
    repartition, = (it.name for it in source.metadata().topics if it.name.endswith("-repartition"))
    mirror = Mirror(source, cluster).create()
    mirror.wait_copied(repartition)

    def is_purged() -> bool:
        # Streams purges only when it commits new work.
        logs.write(source, "lines", LINE)
        return logs.bounds(source, repartition)[0] > 10

    target.kill()
    program.wait_until(is_purged, "a purge", pause=1)
    target.start()
    cluster.settle_brokers()
    count = logs.offset(source, "lines")
    wait_counted(program, source, count)
    program.end()
    logs.write(source, "lines", *[LINE] * 5)
    mirror.promote()
    program = start_counting(cluster)
    wait_counted(program, cluster, count + 5)
    program.end()
    return f"{count + 5} words counted once"
