"""Runs a mirror between two standalone brokers, for real samples of its metrics."""

import contextlib
import pathlib
import subprocess
from collections.abc import Iterator

from kubernetes import MILLSTREAM, Cluster, get
from sandbox import shell

HOST = "127.0.0.1"
SOURCE_PORT, TARGET_PORT = 19092, 19094


@contextlib.contextmanager
def broker(cluster: Cluster, folder: pathlib.Path, port: int) -> Iterator[str]:
    """Yields the broker's address. Its admin port is the next one."""
    settings = ["cores=1", f"memory.bytes={256 << 20}", f"wal.bytes.max={64 << 20}", f"wal.file.bytes={8 << 20}"]
    settings += [f"socket.request.max.bytes={4 << 20}", f"admin.listen={HOST}:{port + 1}"]
    command = [MILLSTREAM, "serve", "--data", folder / f"broker-{port}", "--listen", f"{HOST}:{port}"]
    with subprocess.Popen([*command, *(f"--set={it}" for it in settings)]) as process:
        try:
            cluster.wait("a broker for the mirror", lambda: get(HOST, port + 1, "/ready")[0] == 200)
            yield f"{HOST}:{port}"
        finally:
            process.kill()


def record(cluster: Cluster, folder: pathlib.Path) -> None:
    def complete_page() -> str | None:
        page = get(HOST, TARGET_PORT + 1, "/metrics")[1]
        names = ("lag_records", "offsets_age_seconds")
        return page if all(f"\nmillstream_mirror_{name}{{" in page for name in names) else None

    with broker(cluster, folder, SOURCE_PORT) as source, broker(cluster, folder, TARGET_PORT) as target:
        shell(MILLSTREAM, "produce", "copied", "--bootstrap", source, stdin="hello\n")
        shell(MILLSTREAM, "mirror", "create", "east", "--source", source, "--bootstrap", target)
        (folder / "mirror.metrics").write_text(cluster.wait("the mirror's metrics", complete_page))
