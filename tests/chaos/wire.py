"""Kafka's flexible messages, by the definitions in Kafka's own jars. Nothing here comes from Millstream.

Requests are dictionaries and responses are namespaces, with Kafka's field names in snake case.
"""

import functools
import io
import json
import re
import socket
import struct
import types
import zipfile

from clients import CACHE

FIXED = {
    "bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d",
    "uuid": "16s",
}


class Refused(Exception):
    """A response has an error code."""

    def __init__(self, code, message):
        super().__init__(f"error code {code}: {message}")
        self.code = code


@functools.cache
def definitions(jar):
    with zipfile.ZipFile(next((CACHE / "java").glob(f"{jar}-[0-9]*.jar"))) as files:
        texts = [files.read(name).decode() for name in files.namelist() if re.match(r"common/.*json$", name)]
    parsed = [json.loads(re.sub(r"(?m)^\s*//.*", "", text), strict=False) for text in texts]
    return {definition["name"]: definition for definition in parsed}


@functools.cache
def within(version, versions):
    if versions == "none":
        return False
    first, _, last = versions.replace("+", "-999").partition("-")
    return int(first) <= version <= int(last or first)


@functools.cache
def snake_case(name):
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower()


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(stream):
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(stream) << 7


def default(field):
    kind, text = field["type"], str(field.get("default", "0")).lower()
    if text == "null":
        return None
    if "int" in kind and kind in FIXED:
        return int(text, 0)
    others = {"bool": text == "true", "float64": 0.0, "uuid": bytes(16), "string": "", "bytes": b""}
    return [] if kind.startswith("[]") else others.get(kind)


class Codec:
    """One version of a message."""

    def __init__(self, definition, version):
        assert within(version, definition["flexibleVersions"]), f"{definition['name']} {version} is not flexible"
        self.definition, self.version = definition, version
        self.known_fields = {}
        self.shared = {it["name"]: it for it in definition.get("commonStructs", [])}

    def fields(self, owner):
        if id(owner) not in self.known_fields:
            present = (it for it in owner["fields"] if within(self.version, it["versions"]))
            self.known_fields[id(owner)] = {snake_case(it["name"]): it for it in present}
        return self.known_fields[id(owner)]

    def is_optional(self, field):
        return not field["type"].startswith("[]") and within(self.version, field.get("nullableVersions", "none"))

    def encode(self, values, owner=None):
        fields, parts, tagged = self.fields(owner or self.definition), [], {}
        assert values.keys() <= fields.keys(), f"unknown fields: {values.keys() - fields.keys()}"
        for name, field in fields.items():
            if "tag" not in field:
                parts.append(self.write(field, field["type"], values.get(name, default(field))))
            elif name in values:
                tagged[int(field["tag"])] = self.write(field, field["type"], values[name])
        tags = [varint(tag) + varint(len(value)) + value for tag, value in sorted(tagged.items())]
        return b"".join([*parts, varint(len(tags)), *tags])

    def write(self, field, kind, value):
        if kind in FIXED:
            return struct.pack(FIXED[kind], value)
        if kind[0].isupper():
            marker = b"\x01" if self.is_optional(field) else b""
            return b"\xff" if value is None else marker + self.encode(value, self.shared.get(kind, field))
        if value is None:
            return varint(0)
        if kind.startswith("[]"):
            return varint(len(value) + 1) + b"".join(self.write(field, kind[2:], it) for it in value)
        value = value.encode() if kind == "string" else value
        return varint(len(value) + 1) + value

    def decode(self, stream, owner=None):
        fields = self.fields(owner or self.definition)
        values = {
            name: default(field) if "tag" in field else self.read(field, field["type"], stream)
            for name, field in fields.items()
        }
        for _ in range(read_varint(stream)):
            tag, content = read_varint(stream), io.BytesIO(stream.read(read_varint(stream)))
            for name, field in fields.items():
                if int(field.get("tag", -1)) == tag:
                    values[name] = self.read(field, field["type"], content)
        return types.SimpleNamespace(**values)

    def read(self, field, kind, stream):
        if kind in FIXED:
            return struct.unpack(FIXED[kind], stream.read(struct.calcsize(FIXED[kind])))[0]
        if kind[0].isupper():
            is_null = self.is_optional(field) and stream.read(1) != b"\x01"
            return None if is_null else self.decode(stream, self.shared.get(kind, field))
        length = read_varint(stream) - 1
        if length < 0:
            return None
        if kind.startswith("[]"):
            return [self.read(field, kind[2:], stream) for _ in range(length)]
        return stream.read(length).decode() if kind == "string" else stream.read(length)


def send(stream, api, version, **fields):
    """Sends a request, and returns the function that waits for its response."""
    request, response = (definitions("kafka-clients")[api + half] for half in ("Request", "Response"))
    header = struct.pack(">hhih5sb", request["apiKey"], version, 1, 5, b"chaos", 0)
    body = header + Codec(request, version).encode(fields)
    stream.sendall(struct.pack(">i", len(body)) + body)

    def receive():
        with stream.makefile("rb") as file:
            size = int.from_bytes(file.read(4), "big")
            frame = file.read(size)
        if not frame or len(frame) < size:
            raise ConnectionResetError(f"the connection was closed in response to {api}")
        return Codec(response, version).decode(io.BytesIO(frame[4 if api == "ApiVersions" else 5:]))

    return receive


def call(address, api, version, seconds=10, **fields):
    with socket.create_connection(address, seconds) as stream:
        return send(stream, api, version, **fields)()


def errors(response):
    """The error codes at all levels of a response, with their messages."""
    if isinstance(response, list):
        return [error for item in response for error in errors(item)]
    if not isinstance(response, types.SimpleNamespace):
        return []
    fields = vars(response)
    own = [(response.error_code, fields.get("error_message"))] if fields.get("error_code") else []
    return own + errors(list(fields.values()))


def checked(response, tolerated=()):
    for code, message in errors(response):
        if code not in tolerated:
            raise Refused(code, message)
    return response


def metadata_record(value):
    """The type and the fields of a record of the metadata log."""
    stream = io.BytesIO(value)
    _frame, key, version = (read_varint(stream) for _ in range(3))
    definition = next(it for it in definitions("kafka-metadata").values() if it.get("apiKey") == key)
    return definition["name"], Codec(definition, version).decode(stream)
