"""The test's own connections to secured listeners: TLS by Python's library, and the client side of SASL."""

import base64
import collections
import contextlib
import functools
import hashlib
import hmac
import os
import socket
import ssl
import struct
import time

import wire
from logins import Login

SASL_HANDSHAKE = 17
# Far less than connections.max.idle.ms.
IDLE_SECONDS_MAX = 30


class TokenLogin(Login):
    """A SCRAM login whose user and password are the id and the HMAC of a delegation token."""


@functools.cache
def tls_context(authority, certificate, key):
    context = ssl.create_default_context(cafile=authority)
    if certificate:
        context.load_cert_chain(certificate, key)
    return context


@functools.cache
def salted(password, salt, iterations):
    return hashlib.pbkdf2_hmac("sha512", password.encode(), salt, iterations)


def exchange(stream, token):
    return wire.checked(wire.send(stream, "SaslAuthenticate", 2, auth_bytes=token.encode())()).auth_bytes.decode()


def scram(stream, login):
    """SCRAM-SHA-512, by RFC 5802."""
    first = f"n={login.user},r={os.urandom(12).hex()}" + (",tokenauth=true" if isinstance(login, TokenLogin) else "")
    challenge = exchange(stream, f"n,,{first}")
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    secret = salted(login.password, base64.b64decode(fields["s"]), int(fields["i"]))
    key, final = hmac.digest(secret, b"Client Key", "sha512"), f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.sha512(key).digest(), f"{first},{challenge},{final}".encode(), "sha512")
    proof = bytes(left ^ right for left, right in zip(key, signature, strict=True))
    exchange(stream, f"{final},p={base64.b64encode(proof).decode()}")


def log_in(stream, login):
    # SaslHandshake has no flexible version, so `wire` cannot encode it.
    body = struct.pack(">hhihh", SASL_HANDSHAKE, 1, 1, -1, len(login.mechanism)) + login.mechanism.encode()
    stream.sendall(struct.pack(">i", len(body)) + body)
    with stream.makefile("rb") as file:
        response = file.read(int.from_bytes(file.read(4), "big"))
    if code := int.from_bytes(response[4:6], "big"):
        raise wire.Refused(code, f"the handshake for {login.mechanism}")
    if login.mechanism == "PLAIN":
        exchange(stream, f"\0{login.user}\0{login.password}")
    else:
        scram(stream, login)


def connect(address, login, seconds):
    """`address` is the host, the port, and the name that the certificate must have."""
    with contextlib.ExitStack() as stack:
        stream = stack.enter_context(socket.create_connection(address[:2], seconds))
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        if login.authority:
            context = tls_context(login.authority, login.certificate, login.key)
            stream = stack.enter_context(context.wrap_socket(stream, server_hostname=address[2]))
        if login.mechanism:
            log_in(stream, login)
        stack.pop_all()
        return stream


def call(address, login, api, version, seconds=10, **fields):
    with connect(address, login, seconds) as stream:
        return wire.send(stream, api, version, **fields)()


class Kept:
    """Open connections to one run of a node, so that polling does not pay for a handshake each time."""

    def __init__(self):
        self.idle = collections.defaultdict(list)

    def take(self, address, login, seconds):
        with contextlib.suppress(IndexError):
            stream, since = self.idle[address, login].pop()
            if time.monotonic() - since < IDLE_SECONDS_MAX:
                return stream
            stream.close()
        return connect(address, login, seconds)

    def call(self, address, login, api, version, seconds=10, **fields):
        with contextlib.ExitStack() as stack:
            stream = stack.enter_context(self.take(address, login, seconds))
            stream.settimeout(seconds)
            response = wire.send(stream, api, version, **fields)()
            stack.pop_all()
        self.idle[address, login].append((stream, time.monotonic()))
        return response
