"""A Millstream on a directory of its own, and the little of the protocol that the driver needs."""

import json
import os
import pathlib
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import tempfile
import time

import without_ring
from logins import Login, login_at
from ports import free_port

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BINARY = pathlib.Path(os.environ.get("MILLSTREAM", TARGET / "install" / "bin" / "millstream"))
# Brokers that run side by side would compete for the default admin port. No case here tests the retention timer.
SETTINGS = (
    "admin.listen=", "log.retention.check.interval.ms=86400000",
    # Many brokers share the disk, so a measurement of it would say little.
    "disk.bytes.per.second=2000000000", "disk.operations.per.second=1000000",
)


def command(directory, port, settings):
    """How the binary is started: the only place that knows its command line."""
    has_listeners = any(setting.startswith("listeners=") for setting in settings)
    listen = [] if has_listeners else ["--listen", f"127.0.0.1:{port}"]
    options = [part for setting in (*SETTINGS, *settings) for part in ("--set", setting)]
    return [BINARY, "serve", "--data", directory, *listen, "--cores", "2", *options]


def millstream(bootstrap, *arguments, text=None):
    """What a command prints."""
    command = [BINARY, *arguments, "--bootstrap", bootstrap, *login_at(bootstrap).options()]
    ran = subprocess.run(command, input=text, capture_output=True, text=True, timeout=300, check=False)
    if ran.returncode:
        raise RuntimeError(f"millstream {' '.join(arguments)}: {(ran.stdout + ran.stderr)[-1500:]}")
    return ran.stdout


class Broker:
    def __init__(self, settings=(), port=0, login=Login()):
        self.settings, self.login = settings, login
        self.directory = tempfile.mkdtemp(prefix="millstream-clients-")
        self.port = port or free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.process, self.starts = None, 0
        self.start()

    def start(self):
        self.log = open(f"{self.directory}.log", "ab")
        # Every second run has no io_uring.
        self.starts += 1
        prefix = without_ring.PREFIX if self.starts % 2 == 0 else ()
        self.process = subprocess.Popen(
            [*prefix, *command(self.directory, self.port, self.settings)],
            stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log,
        )
        end = time.monotonic() + 60
        while time.monotonic() < end:
            if self.process.poll() is not None:
                raise RuntimeError(f"the broker ended: {self.last_words()}")
            try:
                self.ask_versions()
                return
            except OSError:
                time.sleep(0.02)
        raise RuntimeError("the broker does not answer after 60 s")

    def connect(self):
        stream = socket.create_connection(("127.0.0.1", self.port), 60)
        if not self.login.authority:
            return stream
        context = ssl.create_default_context(cafile=self.login.authority)
        if self.login.certificate:
            context.load_cert_chain(self.login.certificate, self.login.key)
        return context.wrap_socket(stream, server_hostname="localhost")

    def ask_versions(self):
        """ApiVersions version 0. The port takes connections before the broker has started."""
        request = struct.pack(">hhih", 18, 0, 1, -1)
        with self.connect() as stream:
            stream.sendall(struct.pack(">i", len(request)) + request)
            if not stream.recv(1):
                raise OSError("closed before it answered")

    def last_words(self):
        return pathlib.Path(f"{self.directory}.log").read_text()[-2000:]

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        """An orderly end."""
        self.process.terminate()
        if self.process.wait(60):
            raise RuntimeError(
                f"the broker ended with {self.process.returncode}: {self.last_words()}"
            )

    def runs(self):
        return self.process.poll() is None

    def remove(self):
        if self.runs():
            self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)
        pathlib.Path(f"{self.directory}.log").unlink(missing_ok=True)

    def run(self, *arguments):
        return millstream(self.bootstrap, *arguments)

    def allow(self, role, *options):
        """Without an authorizer no ACL is needed."""

    def describe_group(self, group):
        """The JSON of `groups describe`, or an empty object if the command fails."""
        asked = subprocess.run(
            [BINARY, "groups", "describe", group, "--json", "--bootstrap", self.bootstrap, *self.login.options()],
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False,
        )
        return {} if asked.returncode else json.loads(asked.stdout)

    def committed(self, group):
        """What a group has committed, by partition; none when the broker does not say."""
        return {row["partition"]: row["committed"] for row in self.describe_group(group).get("offsets", [])}

    def create_topic(self, name, partitions, settings=()):
        """CreateTopics version 2."""
        def text(value):
            return struct.pack(">h", len(value)) + value.encode()

        configs = b"".join(text(key) + text(value) for key, value in settings)
        body = struct.pack(">i", 1) + text(name) + struct.pack(">ihi", partitions, 1, 0)
        body += struct.pack(">i", len(settings)) + configs + struct.pack(">i?", 30_000, False)
        request = struct.pack(">hhi", 19, 2, 1) + text("driver") + body
        with socket.create_connection(("127.0.0.1", self.port), 30) as stream:
            stream.sendall(struct.pack(">i", len(request)) + request)
            answer = stream.makefile("rb")
            answer = answer.read(struct.unpack(">i", answer.read(4))[0])
        # Correlation id, throttle time, one topic, its name.
        (length,) = struct.unpack_from(">h", answer, 12)
        (code,) = struct.unpack_from(">h", answer, 14 + length)
        if code:
            raise RuntimeError(f"CreateTopics answered {code} for {name}")
