"""Loopback ports that no other test uses. The Rust tests follow the same scheme.

The range is below the kernel's ephemeral ports. A process owns a block while it keeps the block's abstract Unix socket
bound, and hands out each port of the block once.
"""

import contextlib
import os
import random
import socket
import threading
from collections.abc import Iterator

BLOCKS = range(10_000, 32_000, 100)


def is_unused(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False


def owned_ports() -> Iterator[int]:
    with contextlib.ExitStack() as claims:
        # In a random order, a client that has outlived its test rarely finds the next test's broker.
        for first in random.sample(BLOCKS, len(BLOCKS)):
            claim = claims.enter_context(socket.socket(socket.AF_UNIX))
            try:
                claim.bind(f"\0millstream-test-ports-{first}")
            except OSError:
                continue
            yield from filter(is_unused, range(first, first + BLOCKS.step))
    raise RuntimeError(f"other tests own all ports from {BLOCKS.start} to {BLOCKS.stop}")


LOCK = threading.Lock()
# A forked child must not hand out its parent's ports.
PORTS_BY_PID: dict[int, Iterator[int]] = {}


def free_port() -> int:
    with LOCK:
        return next(PORTS_BY_PID.setdefault(os.getpid(), owned_ports()))
