"""Finds and ends the processes of a stage."""

import contextlib
import os
import signal
import time
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Process:
    pid: int
    parent: int
    group: int
    state: str
    # In clock ticks since boot. It tells a process from a later one with the same pid.
    start: int
    command: str

    def __str__(self) -> str:
        return f"{self.pid:8} {self.state} {self.command[:200]}"


def read(pid: int) -> "Process | None":
    """Returns None if the process has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].decode().split()
        command = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
    except OSError:
        return None
    if fields[0] == "Z":
        return None
    return Process(pid, int(fields[1]), int(fields[2]), fields[0], int(fields[19]), " ".join(command.split()))


def of_groups(groups: Collection[int], known: Collection[Process] = ()) -> list[Process]:
    """The members of the process groups, the known processes that still run, and the descendants of both."""
    running = [process for name in os.listdir("/proc") if name.isdigit() and (process := read(int(name)))]
    identities = {(it.pid, it.start) for it in known}
    found = {it.pid for it in running if it.group in groups or (it.pid, it.start) in identities}
    while children := {it.pid for it in running if it.parent in found} - found:
        found |= children
    return [it for it in running if it.pid in found]


def end(groups: Collection[int], grace_seconds: float) -> list[Process]:
    """Interrupts the groups as Ctrl-C does, so that tests can unmount their disks, and then kills the rest.

    Returns the processes that outlast SIGKILL, as those in an uninterruptible wait do.
    """
    left = of_groups(groups)
    for group in groups:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(group, signal.SIGINT)
            os.killpg(group, signal.SIGCONT)
    kill_at = time.monotonic() + grace_seconds
    while (left := of_groups(groups, left)) and time.monotonic() < kill_at + 10:
        if time.monotonic() >= kill_at:
            for process in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGKILL)
        time.sleep(0.1)
    return left
