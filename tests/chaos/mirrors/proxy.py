"""A TCP proxy that delays both directions. It acknowledges at once, so TCP's windows do not limit the rate."""

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Callable

from sandbox import host

CHUNK_BYTES = 1 << 20
Address = tuple[str, int]


def spawn(work: Callable, *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


def receive(stream: socket.socket, chunks: queue.SimpleQueue, delay: float) -> None:
    with contextlib.suppress(OSError):
        while chunk := stream.recv(CHUNK_BYTES):
            chunks.put((time.monotonic() + delay, chunk))
    chunks.put(None)


def deliver(stream: socket.socket, chunks: queue.SimpleQueue) -> None:
    with contextlib.suppress(OSError):
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        for due, chunk in iter(chunks.get, None):
            if (early := due - time.monotonic()) > 0:
                time.sleep(early)
            stream.sendall(chunk)
        stream.shutdown(socket.SHUT_WR)


def accept(listener: socket.socket, server: Address, delay: float) -> None:
    while True:
        near = listener.accept()[0]
        try:
            far = socket.create_connection(server)
        except OSError:
            near.close()
            continue
        for sender, receiver in ((near, far), (far, near)):
            chunks: queue.SimpleQueue = queue.SimpleQueue()
            spawn(receive, sender, chunks, delay)
            spawn(deliver, receiver, chunks)


def start(server: Address, round_trip_seconds: float) -> Address:
    """Listens on the bridge until the process ends."""
    listener = socket.create_server((host(254), 0))
    spawn(accept, listener, server, round_trip_seconds / 2)
    return listener.getsockname()


def measure(round_trip_seconds: float) -> str:
    """The round trip and the rate of a proxy by itself."""
    with socket.create_server((host(254), 0)) as server:
        near = socket.create_connection(start(server.getsockname(), round_trip_seconds))
        far = server.accept()[0]
    with near, far:
        began = time.monotonic()
        near.sendall(b"?")
        far.sendall(far.recv(1))
        near.recv(1)
        answered, size, received = time.monotonic(), 256 << 20, 0
        spawn(far.sendall, bytes(size))
        while received < size:
            received += len(near.recv(CHUNK_BYTES))
        return f"{(answered - began) * 1000:.0f} ms and {size / 1e6 / (time.monotonic() - answered):.0f} MB/s"
