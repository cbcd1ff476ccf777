"""One pool for the cases of all stages that run at the same time: see "The pool" in README.md.

Each stage publishes a claim in a file that it keeps locked, so the claim of a killed stage lapses.
"""

import contextlib
import fcntl
import json
import os
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple, Optional

FOLDER = Path(tempfile.gettempdir(), f"millstream-test-pool-{os.getuid()}")
CORES = float(os.environ.get("TEST_POOL_CORES") or 0.9 * len(os.sched_getaffinity(0)))
# Even a case that mostly waits is busy while its processes start.
CASE_CORES_MIN = 0.1
POLL_SECONDS = 0.2
# The time after which a stage that does not renew its claim, as after Ctrl-Z, loses its turn.
TURN_SECONDS = 10

Work = Callable[[], bool]


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float

    @property
    def cores(self) -> float:
        return max(CASE_CORES_MIN, self.cpu_seconds / self.seconds)


UNLISTED = Cost(seconds=100, cpu_seconds=70)


class Claim(NamedTuple):
    """The cores of a stage's running cases, and the expected length of the case that it wants to start."""

    cores: float
    next_seconds: float
    time: float


def listed_costs() -> dict[str, Cost]:
    lines = Path(__file__).with_name("costs.txt").read_text().splitlines()
    rows = (line.split() for line in lines if not line.startswith("#"))
    return {name: Cost(float(seconds), float(cpu_seconds)) for name, seconds, cpu_seconds in rows}


@contextlib.contextmanager
def pool_locked() -> Iterator[None]:
    FOLDER.mkdir(mode=0o700, exist_ok=True)
    with open(FOLDER / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def live_claims() -> Iterator[Claim]:
    """The caller holds the pool's lock."""
    for path in FOLDER.glob("*.claim"):
        with open(path) as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                yield Claim(*json.load(file))
            else:
                path.unlink()


class Stage:
    """This process's part of the pool."""

    def __init__(self) -> None:
        with pool_locked():
            self.descriptor, _ = tempfile.mkstemp(".claim", dir=FOLDER)
            fcntl.flock(self.descriptor, fcntl.LOCK_EX)
            self.publish(0, 0)

    def publish(self, cores: float, next_seconds: float) -> None:
        os.pwrite(self.descriptor, json.dumps(Claim(cores, next_seconds, time.monotonic())).ljust(100).encode(), 0)

    def admits(self, cores: float, wanted: Optional[Cost]) -> bool:
        """Renews the claim on `cores`, and adds `wanted` if it fits and no longer case waits."""
        with pool_locked():
            self.publish(cores, wanted.seconds if wanted else 0)
            if not wanted:
                return False
            claims = list(live_claims())
            if any(it.next_seconds > wanted.seconds and it.time > time.monotonic() - TURN_SECONDS for it in claims):
                return False
            # Counting half of the case keeps the average load at CORES.
            if (used := sum(it.cores for it in claims)) and used + wanted.cores / 2 > CORES:
                return False
            self.publish(cores + wanted.cores, wanted.seconds)
            return True

    def fork(self, work: Work) -> int:
        sys.stdout.flush()
        if pid := os.fork():
            return pid
        has_passed = False
        try:
            self.close()
            has_passed = work()
        except BaseException:
            traceback.print_exc()
        finally:
            with contextlib.suppress(OSError):
                sys.stdout.flush()
            os._exit(0 if has_passed else 1)

    def close(self) -> None:
        os.close(self.descriptor)


def run(family: str, cases: Mapping[str, Work], jobs: Optional[int] = None) -> list[str]:
    """Runs each case in a forked process, and returns the names of the failed ones. The caller has no other thread."""
    listed = listed_costs()
    costs = {name: listed.get(f"{family}/{name}", UNLISTED) for name in cases}
    waiting = sorted(cases, key=lambda name: -costs[name].seconds)
    running: dict[int, tuple[str, float]] = {}
    failed = []
    with contextlib.closing(Stage()) as stage:
        while waiting or running:
            wanted = costs[waiting[0]] if waiting and len(running) != jobs else None
            if stage.admits(sum(costs[name].cores for name, _ in running.values()), wanted):
                name = waiting.pop(0)
                running[stage.fork(cases[name])] = name, time.monotonic()
            time.sleep(POLL_SECONDS)
            for pid, (name, start) in list(running.items()):
                has_ended, status, usage = os.wait4(pid, os.WNOHANG)
                if has_ended:
                    del running[pid]
                    failed += [name] if status else []
                    seconds, cpu_seconds = time.monotonic() - start, usage.ru_utime + usage.ru_stime
                    print(f"cost  {family}/{name}: {seconds:.1f} s, {cpu_seconds:.1f} s of CPU", flush=True)
    return failed


def conclude(cases: Mapping[str, Work], failed: list[str]) -> int:
    """Prints a stage's last line, and returns its exit code."""
    print(f"{len(cases) - len(failed)} passed, {len(failed)} failed", *failed)
    return 1 if failed else 0
