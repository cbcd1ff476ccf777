"""Runs a broker on dm-log-writes in a QEMU guest, produces to it from the host, and marks each acknowledgement."""

import os
import random
import re
import socket
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Optional

from wire import PATIENCE_SECONDS, Connection, encode_batch

PARTITIONS = 3
# Enough for a round whose segments share one sync.
WIDE_PARTITIONS = 48
RECORDS_PER_BATCH = 3
IMAGE_BYTES = 512 << 20
MKFS = {
    "xfs": ["mkfs.xfs", "-q"],
    "ext4": ["mkfs.ext4", "-q", "-b", "4096", "-O", "has_journal", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
}
# For each producer: the range of its batches' bytes, and the partitions of the batches that it has in flight at once.
# Partitions 0 and 1 get large and small batches in turn, and partition 2 only small ones.
PRODUCERS = [((260_000, 330_000), [0]), ((66_000, 120_000), [1, 1]), ((4_000, 16_000), [0, 1]), ((60, 900), [0, 1, 2])]
WIDE_PRODUCERS = [((17_000, 22_000), list(range(first, WIDE_PARTITIONS, 4))) for first in range(4)]


@dataclass
class Batch:
    partition: int
    producer_id: int
    sequence: int
    data: bytes
    acknowledged_offset: Optional[int] = None

    @property
    def mark(self) -> str:
        return f"{self.partition}/{self.producer_id}/{self.sequence}"


@dataclass
class Recording:
    folder: Path
    file_system: str
    options: list[str]
    waves: int
    is_wide: bool = False
    batches: list[Batch] = field(default_factory=list)
    # Some of the broker's metrics at the end, and its number of segments.
    counts: Counter[str] = field(default_factory=Counter)

    @property
    def partitions(self) -> int:
        return WIDE_PARTITIONS if self.is_wide else PARTITIONS

    @property
    def producers(self) -> list[tuple[tuple[int, int], list[int]]]:
        return WIDE_PRODUCERS if self.is_wide else PRODUCERS

    def make_disks(self) -> None:
        """The guest writes to `disk` and `log`. The replay begins with `image`, the empty file system."""
        self.folder.mkdir()
        for name in ("disk", "log"):
            (self.folder / name).touch()
            os.truncate(self.folder / name, IMAGE_BYTES)
        subprocess.run([*MKFS[self.file_system], self.folder / "disk"], check=True)
        copy_sparse(self.folder / "disk", self.folder / "image")


def copy_sparse(source: Path, target: Path) -> None:
    subprocess.run(["cp", "--sparse=always", source, target], check=True)


class Guest:
    """The guest is emulated, so it needs no KVM. Its network only accepts connections from the host's loopback."""

    def __init__(self, folder: Path, disks: list[Path]) -> None:
        self.serial, serial = socket.socketpair()
        self.monitor, monitor = socket.socketpair()
        self.serial.settimeout(PATIENCE_SECONDS)
        self.monitor.settimeout(PATIENCE_SECONDS)
        self.lines = self.serial.makefile()
        with serial, monitor:
            self.process = subprocess.Popen([
                "qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot", "-accel", "tcg", "-cpu", "max",
                "-m", "1024", "-kernel", folder / "vmlinuz", "-initrd", folder / "initrd",
                "-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check cryptomgr.notests",
                "-netdev", "user,id=net,restrict=on,hostfwd=tcp:127.0.0.1:0-:9092",
                "-device", "virtio-net-pci,netdev=net,romfile=",
                "-serial", f"file:{folder / 'console'}",
                "-chardev", f"socket,id=serial,fd={serial.fileno()}", "-serial", "chardev:serial",
                "-chardev", f"socket,id=monitor,fd={monitor.fileno()}", "-mon", "monitor",
                *(word for disk in disks for word in ("-drive", f"file={disk},if=virtio,format=raw")),
            ], stdin=subprocess.DEVNULL, pass_fds=(serial.fileno(), monitor.fileno()))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def forwarded_port(self) -> int:
        self.monitor.sendall(b"info usernet\n")
        return next(int(line.split()[3]) for line in self.monitor.makefile() if "HOST_FORWARD" in line)

    def tell(self, line: str) -> None:
        self.serial.sendall(f"{line}\n".encode())

    def lines_until(self, word: str) -> list[str]:
        lines: list[str] = []
        for line in self.lines:
            if line.strip() == word:
                return lines
            lines.append(line)
        raise ConnectionError(f"the guest ended before it was {word}")


def plan_waves(recording: Recording, producer_ids: list[int], seed: int) -> list[list[list[Batch]]]:
    """For each wave, the batches of each producer. Every third wave has only the small ones."""
    chance = random.Random(seed)
    sequences: Counter[tuple[int, int]] = Counter()

    def batch(producer: int, partition: int) -> Batch:
        value_bytes = chance.randint(*recording.producers[producer][0]) // RECORDS_PER_BATCH
        values = [chance.randbytes(value_bytes) for _ in range(RECORDS_PER_BATCH)]
        producer_id, sequence = producer_ids[producer], sequences[producer, partition]
        sequences[producer, partition] += RECORDS_PER_BATCH
        recording.batches.append(Batch(partition, producer_id, sequence, encode_batch(producer_id, sequence, values)))
        return recording.batches[-1]

    return [
        [
            [batch(producer, it) for it in partitions if wave % 3 != 2 or sizes[1] <= 16_000]
            for producer, (sizes, partitions) in enumerate(recording.producers)
        ]
        for wave in range(recording.waves)
    ]


def produce(guest: Guest, port: int, recording: Recording, seed: int) -> None:
    connections = [Connection(port) for _ in recording.producers]
    connections[0].create_topic(recording.partitions)
    guest.tell("topic")

    def send(producer: int, batches: list[Batch]) -> None:
        # Small batches would otherwise always arrive before the large ones.
        time.sleep(random.uniform(0, 0 if recording.is_wide else 0.03 * producer))
        for batch in batches:
            connections[producer].produce(batch.partition, batch.data)
        for batch in batches:
            batch.acknowledged_offset = connections[producer].acknowledged_offset()
            guest.tell(batch.mark)

    with ThreadPoolExecutor(len(recording.producers)) as pool:
        for wave in plan_waves(recording, [it.new_producer_id() for it in connections], seed):
            list(pool.map(send, range(len(recording.producers)), wave))
    for connection in connections:
        connection.close()


def record(binary: Path, folder: Path, recordings: list[Recording], seed: int) -> None:
    subprocess.run([Path(__file__).with_name("pack"), binary, folder], check=True)
    for recording in recordings:
        recording.make_disks()
    devices = (f"/dev/vd{letter}" for letter in "abcdefghijkl")
    with closing(Guest(folder, [it.folder / name for it in recordings for name in ("disk", "log")])) as guest:
        try:
            guest.lines_until("idle")
            port = guest.forwarded_port()
            for recording in recordings:
                guest.tell(" ".join([next(devices), next(devices), recording.file_system, *recording.options]))
                guest.lines_until("serving")
                produce(guest, port, recording, seed)
                guest.tell("end")
                for line in guest.lines_until("idle"):
                    recording.counts[re.split("[ {]", line)[0]] += int(line.split()[-1])
        except Exception:
            print("the guest's console:", (folder / "console").read_text(errors="replace"), sep="\n")
            raise
