"""Stops a process, and returns only when it can do no more work."""

import contextlib
import pathlib
import signal
import time

LIMIT_SECONDS = 30


def thread_states(pid):
    for stat in pathlib.Path(f"/proc/{pid}/task").glob("*/stat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            yield stat.read_text().rpartition(") ")[2][0]


def freeze(process):
    """SIGSTOP goes to one thread, and the others keep running until that thread gets a core and stops them."""
    process.send_signal(signal.SIGSTOP)
    deadline = time.monotonic() + LIMIT_SECONDS
    # One stopped thread is enough. Another may wait for a stalled disk, and stops before it leaves the kernel.
    while process.poll() is None and "T" not in thread_states(process.pid):
        if time.monotonic() > deadline:
            raise TimeoutError(f"process {process.pid} still runs {LIMIT_SECONDS} s after SIGSTOP")
        time.sleep(0.001)
