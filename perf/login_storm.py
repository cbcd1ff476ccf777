#!/usr/bin/env python3
"""Connects 1,000 clients at once, each with an RSA certificate and SCRAM, and prints the turns.

    perf/login_storm.py target/release/millstream

The broker measures its turns in wall time. Its shard therefore gets a processor for itself, so that
no other thread's time counts as a part of a turn. Real-time priority would not do: Linux interrupts
such a thread for 50 ms at a time in favor of the others.
"""

import asyncio
import base64
import hashlib
import hmac
import os
import re
import resource
import ssl
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

CLIENTS = 1000
PORT = 19092
ADMIN = "127.0.0.1:19644"
PASSWORD = "secret"
SALTED: dict[bytes, bytes] = {}


def make_certificates(folder: Path) -> None:
    for name, more in [("ca", ""), ("own", "-CA ca.pem -CAkey ca.key")]:
        if more:
            more += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        line = f"req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key"
        command = ["openssl", *f"{line} -out {name}.pem {more}".split()]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
    both = (folder / "own.key").read_text() + (folder / "own.pem").read_text()
    (folder / "store.pem").write_text(both)


def serve(binary: str, folder: Path) -> subprocess.Popen[bytes]:
    login = f'ScramLoginModule required username="user" password="{PASSWORD}";'
    settings = [
        f"listeners=SASL_SSL://127.0.0.1:{PORT}",
        f"log.dirs={folder}/data",
        f"admin.listen={ADMIN}",
        "admin.login.enable=false",
        "cores=1",
        f"socket.listen.backlog.size={CLIENTS}",
        f"ssl.keystore.location={folder}/store.pem",
        f"ssl.truststore.location={folder}/ca.pem",
        "listener.name.sasl_ssl.ssl.client.auth=required",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256",
        "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config="
        f"org.apache.kafka.common.security.scram.{login}",
    ]
    command = [binary, "serve", *(word for it in settings for word in ["--set", it])]
    broker = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert broker.stdout is not None
    assert any(b"SIGTERM stops it" in line for line in broker.stdout), "the broker did not start"
    return broker


async def call(
    stream: tuple[asyncio.StreamReader, asyncio.StreamWriter], key: int, version: int, body: bytes
) -> bytes:
    reader, writer = stream
    writer.write(struct.pack(">ihhih", 10 + len(body), key, version, 0, -1) + body)
    response = await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))
    assert response[4:6] == b"\0\0", response
    return response[6:]


async def log_in(context: ssl.SSLContext) -> asyncio.StreamWriter:
    stream = await asyncio.open_connection("127.0.0.1", PORT, ssl=context)
    await call(stream, 17, 1, b"\0\x0dSCRAM-SHA-256")

    async def exchange(token: bytes) -> bytes:
        return (await call(stream, 36, 0, struct.pack(">i", len(token)) + token))[6:]

    first = b"n=user,r=" + os.urandom(12).hex().encode()
    challenge = await exchange(b"n,," + first)
    nonce, salt, rounds = (it[2:] for it in challenge.split(b",")[:3])
    if salt not in SALTED:
        decoded = base64.b64decode(salt)
        SALTED[salt] = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), decoded, int(rounds))
    key = hmac.digest(SALTED[salt], b"Client Key", "sha256")
    final = b"c=biws,r=" + nonce
    signed = b",".join([first, challenge, final])
    signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
    proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))
    await exchange(final + b",p=" + base64.b64encode(proof))
    return stream[1]


def turns() -> dict[float, int]:
    with urllib.request.urlopen(f"http://{ADMIN}/metrics", timeout=10) as page:
        text = page.read().decode()
    found = re.findall(r'millstream_turn_seconds_bucket\{.*le="(.*)"\} (\d+)', text)
    return {float(bound): int(count) for bound, count in found}


async def storm(folder: Path) -> None:
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.load_cert_chain(folder / "own.pem", folder / "own.key")
    before, begun = turns(), time.monotonic()
    logins = asyncio.gather(*(log_in(context) for _ in range(CLIENTS)))
    writers = await asyncio.wait_for(logins, 60)
    seconds = time.monotonic() - begun
    counts = {bound: count - before.get(bound, 0) for bound, count in turns().items()}
    total = max(counts.values())
    longest = min(bound for bound, count in counts.items() if count == total)
    print(f"{len(writers)} logins in {seconds:.2f} s")
    print(f"{total} turns, all within {longest * 1e3:.1f} ms")


def main() -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        make_certificates(folder)
        broker = serve(sys.argv[1], folder)
        try:
            own, *others = os.sched_getaffinity(0)
            os.sched_setaffinity(0, others)
            for task in Path(f"/proc/{broker.pid}/task").iterdir():
                is_shard = (task / "comm").read_text().startswith("shard")
                os.sched_setaffinity(int(task.name), [own] if is_shard else others)
            asyncio.run(storm(folder))
        finally:
            broker.terminate()
            broker.wait(60)


if __name__ == "__main__":
    main()
