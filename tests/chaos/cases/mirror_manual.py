"""Runs the commands of docs/mirroring.md, and does what its text asks for between them."""

import os
import re

import admin
import codes
from broker import BINARY, ROOT
from cluster import WAIT_SECONDS, Cluster, expect, say
from mirrors import logs
from mirrors.commands import Mirror
from mirrors.sites import Site, start_standalone
from sandbox import shell

from cases import case

TOPIC, GROUP = "orders", "billing"


class Section:
    """The blocks of commands of one section that have not run yet."""

    def __init__(self, cluster: Cluster, heading: str, **sites: Cluster) -> None:
        text = (ROOT / "docs" / "mirroring.md").read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        self.blocks, self.folder = re.findall("(?s)```sh\n(.*?)```", text), cluster.folder
        addresses = {name: site.bootstrap for name, site in sites.items()}
        self.environment = os.environ | addresses | {"PATH": f"{self.folder}:{os.environ['PATH']}"}

    def follow(self, command: str) -> str:
        """Runs the next block, which has to contain this command."""
        block = self.blocks.pop(0)
        expect(f"whether {block!r} has `{command}`", command in block, True)
        printed = shell("sh", "-euc", block, cwd=self.folder, env=self.environment, seconds=WAIT_SECONDS)
        say(block + printed)
        return printed


def consume(site: Cluster, *values: str) -> None:
    expect("the records after the group's offset", admin.read(site, TOPIC, "--group", GROUP), list(values))


def wait_current(mirror: Mirror) -> None:
    mirror.wait_copied(TOPIC)
    offsets = mirror.source.wait("the offsets", lambda: admin.committed(mirror.source, GROUP))
    mirror.target.wait("the copied offsets", lambda: admin.committed(mirror.target, GROUP) == offsets)


def move(section: Section, old: Cluster, new: Cluster) -> None:
    (section.folder / "source.properties").write_text("security.protocol=PLAINTEXT\n")
    admin.create(old, TOPIC, [[1]])
    admin.write(old, TOPIC, "first")
    consume(old, "first")
    section.follow("create")
    wait_current(Mirror(old, new))
    section.follow("verify")
    expect("a write after the plan", admin.offer(new[1], TOPIC, "early").error_code, codes.POLICY_VIOLATION)
    admin.write(old, TOPIC, "unread")
    expect("whether the group is listed", GROUP in section.follow("promote move --execute"), True)
    old.stop()
    expect("a log that ends with the reset", logs.read(new, TOPIC), ["first", "unread"])
    admin.write(new, TOPIC, "moved")
    consume(new, "unread", "moved")
    section.follow("delete")
    expect("the remaining commands", section.blocks, [])


def drill(section: Section, main: Cluster, standby: Cluster) -> None:
    there, back = Mirror(main, standby, "site"), Mirror(standby, main, "site")
    section.follow("create")
    admin.write(main, TOPIC, "copied")
    wait_current(there)
    standby[1].drop(main.live())
    lost = logs.offset(main, TOPIC)
    admin.write(main, TOPIC, "lost")
    main[1].kill()
    section.follow("failover site --execute")
    admin.write(standby, TOPIC, "meanwhile")
    consume(standby, "copied", "meanwhile")
    standby[1].heal()
    main[1].start()
    main.settle_brokers()
    plan = section.follow("reverse")
    expect("whether the plan names the lost offset", bool(re.search(rf"{TOPIC}.*\b{lost}\b", plan)), True)
    expect("the record to save", admin.read(main, TOPIC, "--from", lost), ["lost"])
    section.follow("--recopy --execute")
    back.wait_copied(TOPIC)
    admin.write(standby, TOPIC, "last")
    section.follow("reverse site --execute")
    admin.write(main, TOPIC, "home")
    consume(main, "last", "home")
    wait_current(there)
    section.follow("verify")
    expect("the remaining commands", section.blocks, [])


@case("chaos")
def mirror_manual(cluster: Cluster) -> str:
    """The move and the disaster drill of the manual, on three standalone brokers."""
    (cluster.folder / "millstream").symlink_to(BINARY)
    old, standby = Site(cluster), Site(cluster, 20)
    for site in (old, cluster, standby):
        start_standalone(site)
    move(Section(cluster, "Move to Millstream", OLD=old, NEW=cluster), old, cluster)
    drill(Section(cluster, "Disaster drill", MAIN=cluster, STANDBY=standby), cluster, standby)
    kept = ["first", "unread", "moved", "copied", "meanwhile", "last", "home"]
    expect("the records of both sites", [logs.read(site, TOPIC) for site in (cluster, standby)], [kept, kept])
    return "a group read each record once across 3 switches"
