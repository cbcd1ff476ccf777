"""Installs, upgrades and removes the Debian package and the RPM on the hosts of hosts.py."""

import os
import platform
import shutil
from pathlib import Path

from chart import ROOT, require
from clusters import require_failure
from hosts import Host, booted
from kubernetes import MILLSTREAM
from sandbox import shell

# The last release whose unit has a dynamic user.
RELEASED = "64d6b5e"
SETTINGS = "/etc/millstream/server.properties"
SMALL = rf"printf '%s\n' cores=1 wal.bytes.max=33554432 socket.request.max.bytes=4194304 >> {SETTINGS}"
APT_INSTALL = "apt-get install --yes"


def glibc_max() -> str:
    """Empty for the packages' own limit, which a binary from a newer system than Debian 12 cannot meet."""
    version = platform.libc_ver()[1]
    return version if int(version.split(".")[1]) > 36 else ""


def build_deb(path: Path, revision: str = "", source: Path = ROOT, binary: Path = MILLSTREAM) -> None:
    variables = {"DPKG_DEB_COMPRESSOR_TYPE": "none", "PACKAGE_REVISION": revision, "GLIBC_MAX": glibc_max()}
    shell(source / "packaging/debian/build", binary, path.parent, env=os.environ | variables)
    (built,) = path.parent.glob("millstream_*.deb")
    built.rename(path)


def require_unprivileged(host: Host, user: str = "millstream") -> None:
    """The broker runs as a user of /etc/passwd, without capabilities, and under the unit's filter."""
    lines = host.run(f"cat /proc/{host.service('MainPID')}/status").splitlines()
    status = {name: value.split() for name, value in (line.split(":", 1) for line in lines)}
    uid = host.run(f"grep ^{user}: /etc/passwd").split(":")[2]
    found = [status[name][0] for name in ("Name", "Uid", "CapEff", "Seccomp")]
    require(found == ["millstream", uid, "0" * 16, "2"], f"{host.name} runs {found}, and {user} has the id {uid}")


def require_upgrade(host: Host, command: str, user: str = "millstream") -> None:
    """The command restarts the broker, and keeps its settings and records."""
    records = "millstream consume orders | sort -n"
    host.run("millstream topics create orders --partitions 4; seq 40 | sed 's/.*/&:&/' > records")
    host.run("millstream produce orders --key-separator : < records")
    settings, invocation = host.run(f"cat {SETTINGS}"), host.service("InvocationID")
    host.run(command)
    require(host.service("InvocationID") != invocation, f"{host.name}: the old broker still runs")
    require_unprivileged(host, user)
    host.expect(f"cat {SETTINGS}", settings)
    host.expect("systemctl is-enabled millstream", "enabled")
    host.expect(f"echo 41 | millstream produce orders; {records}", host.run("seq 41"))


def check_life_cycle(host: Host, install: str, upgrade: str, remove: str) -> None:
    host.run(install)
    state = host.service("ActiveState"), host.service("UnitFileState")
    require(state == ("inactive", "disabled"), f"after the installation the service is {state}")
    host.expect("find /var/lib/millstream -printf '%u:%g %m'", "millstream:millstream 750")
    host.run(f"{SMALL}; echo node.id=7 >> {SETTINGS}; systemctl enable --now millstream")
    require_upgrade(host, upgrade)
    host.run(remove)
    require(host.service("ActiveState") == "inactive", "the broker runs after its removal")
    host.expect("find /usr/bin /etc/systemd -name 'millstream*'", "")
    host.run("grep -x node.id=7 /var/lib/millstream/meta.properties")


def check_glibc_limit(folder: Path) -> None:
    newer = folder / "newer"
    newer.write_bytes(MILLSTREAM.read_bytes().replace(b"GLIBC_2.34\0", b"GLIBC_2.35\0"))
    for kind in ("debian", "rpm"):
        require_failure("must run with glibc 2.34", shell, ROOT / "packaging" / kind / "build", newer, folder)


def debian(folder: Path) -> None:
    check_glibc_limit(folder)
    with booted(folder, "node1") as (host,):
        for revision in "12":
            build_deb(host.root / f"root/{revision}.deb", revision)
        check_life_cycle(host, f"{APT_INSTALL} ./1.deb", f"{APT_INSTALL} ./2.deb", "apt-get purge --yes millstream")


def rpm(folder: Path) -> None:
    with booted(folder, "node2") as (host,):
        shutil.copy(MILLSTREAM, host.root / "root/millstream")
        host.write("root/.rpmmacros", "%_binary_payload w0.gzdio\n")
        for revision in "12":
            variables = f"PACKAGE_REVISION={revision} GLIBC_MAX={glibc_max()}"
            host.run(f"{variables} /source/packaging/rpm/build /root/millstream /root/{revision}")
        needs = host.run("rpm --query --requires --package 1/*.rpm")
        require("libc.so.6(GLIBC_2.34)" in needs, f"the RPM does not ask for its C library: {needs}")
        # The database of rpm knows none of Debian's packages.
        install = "rpm --upgrade --nodeps"
        check_life_cycle(host, f"{install} 1/*.rpm", f"{install} 2/*.rpm", "rpm --erase millstream")


def add_disk(host: Host, owner: str, lines: str = "") -> None:
    host.write("etc/systemd/system/millstream.service.d/override.conf", f"[Service]\nReadWritePaths=/disk\n{lines}")
    host.run(f"install -d -o {owner} -m 700 /disk; echo log.dirs=/var/lib/millstream,/disk >> {SETTINGS}")


def released(folder: Path) -> None:
    """Upgrades the released package, in the ways that operators have set it up."""
    source = folder / "source"
    source.mkdir()
    shell("git", "-C", ROOT, "archive", "--output", folder / "source.tar", RELEASED, "packaging", "LICENSE")
    shell("tar", "-xf", folder / "source.tar", "-C", source)
    binary = os.environ.get("RELEASED_BINARY") or ROOT / ".cache" / "released" / RELEASED
    build_deb(folder / "old.deb", source=source, binary=Path(binary))
    build_deb(folder / "new.deb")
    upgrade = f"{APT_INSTALL} ./new.deb"
    with booted(folder, "node1", "node2", "node3", "node4") as hosts:
        second_disk, own_user, mounted, stopped = hosts
        mounted.run("mkdir -m 700 /disk /var/lib/private{,/millstream}; mount --bind /disk /var/lib/private/millstream")
        for host in hosts:
            for package in ("old.deb", "new.deb"):
                os.link(folder / package, host.root / "root" / package)
            host.run(f"{APT_INSTALL} ./old.deb; test -L /var/lib/millstream; {SMALL}")
        add_disk(second_disk, "millstream")
        own_user.run("useradd --system --user-group kafka")
        add_disk(own_user, "kafka", "User=kafka\n")
        for host in hosts:
            host.run("systemctl daemon-reload; systemctl restart millstream")

        require_upgrade(second_disk, upgrade)
        require_upgrade(own_user, upgrade, "kafka")
        require_upgrade(mounted, upgrade)
        stays_stopped = 'test "$(systemctl is-active millstream)" = inactive'
        require_upgrade(stopped, f"systemctl stop millstream; {upgrade}; {stays_stopped}; systemctl start millstream")
        for host in (second_disk, own_user, mounted):
            host.run("ls -d /disk/orders-*")
        for host in (second_disk, own_user, stopped):
            host.expect("stat -c %F /var/lib/millstream; ls /var/lib/private", "directory")
