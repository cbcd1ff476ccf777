"""Disks that fill up or lose power, with ext4 on a loop device."""

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator

from broker import TARGET
from clients import Failed
from freezing import freeze
from sandbox import shell


class Disk:
    """Holds the data of a node."""

    def __init__(self, cluster, node, image=None):
        self.cluster, self.folder, self.image = cluster, node.folder / "disk", image or node.folder / "image"
        # The state of the disk is read from /metrics, also in a secured cluster.
        node.settings["admin.login.enable"] = "false"
        if not image:
            shell("truncate", "--size=256M", self.image)
        shell("mkfs.ext4", "-q", "-F", "-m", 0, "-b", 4096, "-E", "nodiscard,lazy_journal_init=1", self.image)
        self.folder.mkdir()
        self.mount()
        self.node, node.data = node, self.folder / "data"
        # On a busy machine this disk really is much slower than the memory that other nodes write to.
        node.settings["replica.slow.give.way.enable"] = "false"
        cluster.callback(self.unmount)

    def mount(self):
        # Direct I/O, so that flushes reach the image. The detached device lasts as long as the mount.
        device = shell("losetup", "--find", "--show", "--direct-io=on", self.image).strip()
        try:
            shell("mount", "-t", "ext4", "-o", "noinit_itable", device, self.folder)
        finally:
            shell("losetup", "--detach", device)

    def unmount(self):
        """The kernel closes the files of a killed node's io_uring a little later."""
        def is_unmounted():
            ran = subprocess.run(["umount", self.folder], capture_output=True, check=False)
            return ran.returncode == 0 or b"not mounted" in ran.stderr

        self.cluster.wait(f"{self.folder} to be unused", is_unmounted)

    def metrics(self):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.node.host}:9644/metrics", timeout=60) as page:
            return page.read().decode()

    def counts_as_full(self):
        return bool(re.search(r"^millstream_device_full\{.* 1$", self.metrics(), re.M))

    def is_zeroing(self):
        """Whether the node is preparing a file for a write-ahead log."""
        prepared = re.findall(r'^millstream_wal_bytes\{.*kind="files".* (\d+)$', self.metrics(), re.M)
        lengths = [path.stat().st_size for folder in self.node.directories() for path in folder.glob("**/*.wal")]
        return not all(lengths) or sum(lengths) != sum(map(int, prepared))

    def fill(self, spares_reserve=False):
        # On a full disk the node removes a file that it is zeroing, which would make room again.
        self.cluster.wait("the files of the write-ahead logs", lambda: not self.is_zeroing())
        with open(self.folder / "filler", "ab") as file, contextlib.ExitStack() as stack:
            if spares_reserve:
                # A running node may release its reserve meanwhile.
                self.node.freeze()
                stack.callback(self.node.thaw)
            for step in (16 << 20, 256 << 10, 4096):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)

    def free(self):
        (self.folder / "filler").unlink()


def process_test():
    built = [path for path in TARGET.glob("debug/build/millstream/*/out/process-*") if not path.suffix]
    if path := os.environ.get("PROCESS_TEST") or max(built, key=os.path.getmtime, default=None):
        return path
    raise Failed("the FUSE disk is a part of tests/process: run `cargo test --test process --no-run`")


class VolatileDisk(Disk):
    """The FUSE disk of tests/process: a power cut loses any of the sectors that were not flushed."""

    def __init__(self, cluster, node):
        # In a session of its own it outlasts Ctrl-C, until the file system on it is unmounted.
        self.server = cluster.enter_context(subprocess.Popen(
            [process_test(), "--seed", str(node.id), "--disk", node.folder],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
        ))
        self.lost_sectors = 0
        if not (image := self.server.stdout.readline().strip()):
            raise Failed("the FUSE disk did not start")
        super().__init__(cluster, node, image)

    def tell(self, command):
        print(command, file=self.server.stdin, flush=True)
        self.lost_sectors = int(self.server.stdout.readline())

    def cut(self, tears=False):
        self.tell("tear" if tears else "cut")

    @contextlib.contextmanager
    def stalled(self):
        freeze(self.server)
        try:
            yield
        finally:
            self.server.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def slowed(self) -> Iterator[None]:
        """The disk works only for a moment each second, which stands out even on a busy machine."""
        healed = threading.Event()

        def pulse() -> None:
            while not healed.is_set():
                with self.stalled():
                    healed.wait(1)
                time.sleep(0.02)

        thread = threading.Thread(target=pulse)
        thread.start()
        try:
            yield
        finally:
            healed.set()
            thread.join()

    def power_on(self):
        self.unmount()
        self.tell("on")
        self.mount()
