"""A client that never retries by itself, so that each batch and each acknowledgement is known exactly."""

import socket
import struct
import time
from collections.abc import Iterator
from typing import Any

PATIENCE_SECONDS = 120
TOPIC = b"replayed"
ONE_TOPIC = struct.pack(">ih", 1, len(TOPIC)) + TOPIC
# The key and the version of each request.
PRODUCE, FETCH, CREATE_TOPICS, INIT_PRODUCER_ID = (0, 3), (1, 4), (19, 2), (22, 0)
# The broker sets the base offset and the leader epoch, which precede this position of a batch.
MAGIC_POSITION = 16


class Fault(Exception):
    """The broker has not done what it promises."""


def crc_of_byte(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_of_byte(it) for it in range(256)]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[crc & 0xFF ^ byte] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    """Zigzag encoding of a number that is not negative."""
    rest, encoded = number << 1, bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def encode_batch(producer_id: int, sequence: int, values: list[bytes]) -> bytes:
    now = int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, len(values) - 1, now, now, producer_id, 0, sequence, len(values))
    for index, value in enumerate(values):
        record = b"\0\0" + varint(index) + b"\1" + varint(len(value)) + value + b"\0"
        body += varint(len(record)) + record
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, api: tuple[int, int], body: bytes) -> None:
        self.socket.sendall(struct.pack(">ihhih", len(body) + 10, *api, 0, 0) + body)

    def receive(self, request: str, skipped_bytes: int, layout: str = "") -> tuple[Any, ...]:
        """Checks the error code after the skipped bytes. Returns the fields after it, and the remaining bytes."""
        response = self.reader.read(int.from_bytes(self.reader.read(4), "big"))
        fields = struct.Struct(f">{4 + skipped_bytes}xh{layout}")
        if len(response) < fields.size:
            raise Fault(f"{request} got no response")
        code, *values = fields.unpack_from(response)
        if code:
            raise Fault(f"{request} got error {code}")
        return (*values, response[fields.size:])

    def create_topic(self, partitions: int) -> None:
        self.send(CREATE_TOPICS, ONE_TOPIC + struct.pack(">ihiii?", partitions, 1, 0, 0, 60_000, False))
        self.receive("CreateTopics", 4 + len(ONE_TOPIC))

    def new_producer_id(self) -> int:
        self.send(INIT_PRODUCER_ID, struct.pack(">hi", -1, 60_000))
        return int(self.receive("InitProducerId", 4, "q")[0])

    def produce(self, partition: int, batch: bytes) -> None:
        head = struct.pack(">hhi", -1, -1, 60_000) + ONE_TOPIC + struct.pack(">iii", 1, partition, len(batch))
        self.send(PRODUCE, head + batch)

    def acknowledged_offset(self) -> int:
        return int(self.receive("Produce", len(ONE_TOPIC) + 8, "q")[0])

    def batches(self, partition: int) -> Iterator[tuple[int, bytes]]:
        """Each batch up to the high watermark, with its base offset."""
        offset = 0
        while True:
            limits = struct.pack(">iiiib", -1, 0, 0, 1 << 24, 0)
            self.send(FETCH, limits + ONE_TOPIC + struct.pack(">iiqi", 1, partition, offset, 1 << 24))
            high_watermark, data = self.receive(f"Fetch of partition {partition}", len(ONE_TOPIC) + 12, "q16x")
            if offset >= high_watermark:
                return
            at = 0
            while (end := at + 12 + int.from_bytes(data[at + 8:at + 12], "big")) <= len(data):
                base_offset, last_delta = struct.unpack_from(">q15xi", data, at)
                if base_offset != offset:
                    raise Fault(f"partition {partition} goes on at offset {base_offset}, not {offset}")
                yield offset, data[at:end]
                at, offset = end, offset + last_delta + 1
            if at == 0:
                raise Fault(f"partition {partition} has no batch at {offset}, below its end {high_watermark}")
