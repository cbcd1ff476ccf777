"""Empty hosts for the packages: containers that boot systemd.

A host has its own /etc and /var, and an overlay of this machine's /usr. It cannot change the kernel's settings.
"""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from chart import ROOT
from kubernetes import CRUN
from sandbox import Failed, Machine, host, shell

LAYERS = ROOT / ".cache" / "packaging" / "layers"
ADDRESSES = {"node1": 1, "node2": 2, "node3": 3, "node4": 4, "admin": 5, "store": 254}
WAIT_SECONDS_MAX = 120
CAPABILITIES = [f"CAP_{name}" for name in """
    AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETGID SETPCAP SETUID SYS_ADMIN SYS_CHROOT
    SYS_PTRACE
""".split()]
DIRECTORIES = """
    usr root tmp var/tmp var/log/apt var/cache/apt/archives/partial var/lib/apt/lists/partial var/lib/dpkg/info
    var/lib/dpkg/updates etc/apt/apt.conf.d etc/apt/preferences.d etc/apt/sources.list.d
""".split()
FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/bash\n",
    "etc/shadow": "root:*:20000::::::\n",
    "etc/group": "root:x:0:\nadm:x:4:\n",
    "etc/nsswitch.conf": "passwd: files systemd\ngroup: files systemd\nhosts: files\n",
    "etc/hosts": "127.0.0.1 localhost\n" + "".join(f"{host(number)} {name}\n" for name, number in ADDRESSES.items()),
    "etc/dpkg/dpkg.cfg": "force-unsafe-io\n",
    "etc/systemd/journald.conf": "[Journal]\nReadKMsg=no\nAudit=\n",
    "etc/systemd/system/sysinit.target": "[Unit]\nWants=systemd-journald.service\nAfter=systemd-journald.service\n",
    "etc/systemd/system/basic.target": "[Unit]\nRequires=sysinit.target\n",
    # An empty file masks a unit.
    "etc/systemd/system/systemd-journald-audit.socket": "",
    "etc/systemd/system/tmp.mount": "",
}
# dpkg knows only of these packages.
BASE_PACKAGES = ("libc6", "libgcc-s1", "passwd")
STATUS_FORMAT = (
    "Package: ${Package}\nStatus: install ok installed\nVersion: ${Version}\nArchitecture: ${Architecture}\n"
    "Maintainer: none\nDescription: none\n\n"
)


def eventually(check: Callable[[], object]) -> None:
    """Repeats a check until it does not fail."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            check()
            return
        except Failed:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


class Host:
    def __init__(self, folder: Path, name: str, cgroup: Path) -> None:
        self.name, self.folder, self.root = name, folder / name, folder / name / "root"
        self.machine = Machine(ADDRESSES[name])
        self.create_root()
        (self.folder / "config.json").write_text(json.dumps(self.container()))
        cgroup.mkdir()
        in_cgroup = ["sh", "-c", 'echo 0 > "$0/cgroup.procs" && exec "$@"', cgroup]
        with open(self.folder / "log", "w") as log:
            command = [*in_cgroup, *CRUN, "run", "--bundle", self.folder, name]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def create_root(self) -> None:
        for directory in DIRECTORIES:
            (self.root / directory).mkdir(parents=True)
        for directory in ("tmp", "var/tmp"):
            (self.root / directory).chmod(0o1777)
        for directory in ("bin", "lib", "lib64", "sbin"):
            (self.root / directory).symlink_to(f"usr/{directory}")
        for path, text in FILES.items():
            self.write(path, text)
        self.write("etc/machine-id", f"{ADDRESSES[self.name]:032x}\n")
        # The kernel limits locked memory by user id, so each host takes other ids.
        self.write("etc/login.defs", f"SYS_UID_MAX {800 + 10 * ADDRESSES[self.name]}\n")
        self.write("var/lib/dpkg/status", shell("dpkg-query", "--show", "--showformat", STATUS_FORMAT, *BASE_PACKAGES))
        for package in BASE_PACKAGES:
            self.write(f"var/lib/dpkg/info/{package}.list", f"/.\n/etc\n/usr\n/usr/share/doc/{package}\n")

        upper, work = tempfile.mkdtemp(dir="/run"), tempfile.mkdtemp(dir="/run")
        os.chmod(upper, 0o755)
        lower = ":".join([*(str(done.with_name("usr")) for done in sorted(LAYERS.glob("*/packages"))), "/usr"])
        options = f"lowerdir={lower},upperdir={upper},workdir={work}"
        shell("mount", "-t", "overlay", "-o", options, "overlay", self.root / "usr")
        # None of this machine's services may start.
        systemd = self.root / "usr/lib/systemd"
        for directory in [*systemd.glob("system/*.wants"), *systemd.glob("system-generators")]:
            shutil.rmtree(directory)

    def container(self) -> dict:
        namespaces = [{"type": kind} for kind in ("pid", "mount", "uts", "ipc", "cgroup")]
        namespaces.append({"type": "network", "path": self.machine.prefix[1].removeprefix("--net=")})
        mounts = [
            ("/proc", "proc", "proc", []),
            ("/sys", "sysfs", "sysfs", ["ro"]),
            ("/sys/fs/cgroup", "cgroup2", "none", []),
            ("/dev", "tmpfs", "none", ["mode=755"]),
            ("/dev/pts", "devpts", "none", ["newinstance", "ptmxmode=666"]),
            ("/run", "tmpfs", "none", ["mode=755"]),
            ("/source/packaging", "bind", str(ROOT / "packaging"), ["bind", "ro"]),
            ("/source/LICENSE", "bind", str(ROOT / "LICENSE"), ["bind", "ro"]),
        ]
        return {
            "ociVersion": "1.0.2",
            "hostname": self.name,
            "root": {"path": "root"},
            "mounts": [{"destination": to, "type": kind, "source": of, "options": how} for to, kind, of, how in mounts],
            "process": self.process_of("/usr/lib/systemd/systemd", "--unit=multi-user.target"),
            "linux": {"namespaces": namespaces, "readonlyPaths": ["/proc/sys", "/proc/irq", "/proc/sysrq-trigger"]},
        }

    @staticmethod
    def process_of(*command: str) -> dict:
        return {
            "args": command,
            "env": ["PATH=/usr/sbin:/usr/bin", "HOME=/root", "container=crun"],
            "cwd": "/root",
            "user": {"uid": 0, "gid": 0},
            "capabilities": dict.fromkeys(("bounding", "effective", "permitted"), CAPABILITIES),
        }

    def write(self, path: str, text: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def run(self, script: str) -> str:
        """Runs a script as root in /root, and returns its output. Each command has to succeed."""
        file = self.folder / "exec.json"
        file.write_text(json.dumps(self.process_of("bash", "-euxo", "pipefail", "-c", script)))
        return shell(*CRUN, "exec", "--process", file, self.name).strip()

    def expect(self, script: str, expected: str) -> None:
        if (output := self.run(script)) != expected:
            raise Failed(f"{self.name}: `{script}` prints {output!r}, and not {expected!r}")

    def service(self, name: str) -> str:
        return self.run(f"systemctl show millstream --value --property {name}")

    def wait_for_boot(self) -> None:
        eventually(lambda: self.run("systemctl is-active multi-user.target"))

    def power_off(self) -> None:
        with contextlib.suppress(Failed), open(self.folder / "log", "a") as log:
            log.write(self.run("journalctl --output cat --lines 30"))
        if self.process.poll() is None:
            shell(*CRUN, "kill", self.name, "KILL")
        self.process.wait(WAIT_SECONDS_MAX)


def remove_cgroup(path: Path) -> None:
    eventually(lambda: shell("find", path, "-depth", "-type", "d", "-delete"))


@contextlib.contextmanager
def booted(folder: Path, *names: str) -> Iterator[list[Host]]:
    """Call it once, inside the namespaces of tests/chaos/sandbox.py."""
    hierarchy = shell("findmnt", "--first-only", "--noheadings", "--types", "cgroup2", "--output", "TARGET").strip()
    own = Path("/proc/self/cgroup").read_text().split("0::")[1].strip()
    os.mkdir("/run/cgroup")
    shell("mount", "--bind", hierarchy + own, "/run/cgroup")
    # crun refuses a mixture of both versions of control groups, even when it uses neither.
    shell("mount", "-t", "tmpfs", "none", "/sys/fs/cgroup")
    with contextlib.ExitStack() as stack:
        cgroup = Path(tempfile.mkdtemp(prefix="millstream-hosts-", dir="/run/cgroup"))
        stack.callback(remove_cgroup, cgroup)
        hosts = []
        for name in names:
            hosts.append(Host(folder, name, cgroup / name))
            stack.callback(hosts[-1].power_off)
        for each in hosts:
            each.wait_for_boot()
        yield hosts
