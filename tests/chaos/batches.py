"""Record batches: building one, and reading those of responses and segments."""

import collections
import io
import struct
import time

import crc32c

from wire import read_varint, varint

HEADER_BYTES = 61
TRANSACTIONAL, CONTROL = 0x10, 0x20
Batch = collections.namedtuple("Batch", "base end epoch bytes")


def build(value, producer=None, age_ms=0, count=1, flags=TRANSACTIONAL):
    """A batch of equal records without a key. With a producer id it is that producer's first, and has `flags`."""
    records = [b"\0\0" + varint(at << 1) + b"\x01" + varint(len(value) << 1) + value + b"\0" for at in range(count)]
    now = int(time.time() * 1000) - age_ms
    attributes, identity = (0, (-1, -1, -1)) if producer is None else (flags, (producer, 0, 0))
    body = struct.pack(">hiqqqhii", attributes, count - 1, now, now, *identity, count)
    body += b"".join(varint(len(record) << 1) + record for record in records)
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c.crc32c(body)) + body


def split(content):
    """The whole batches, up to reserved space or an incomplete batch."""
    at = 0
    while at + HEADER_BYTES <= len(content):
        base, length, epoch, last_delta = struct.unpack_from(">qii7xi", content, at)
        if length <= 0 or at + 12 + length > len(content):
            return
        yield Batch(base, base + last_delta + 1, epoch, content[at:at + 12 + length])
        at += 12 + length


def stored(folder):
    return [batch for path in sorted(folder.glob("*.log")) for batch in split(path.read_bytes())]


def values(batches):
    """The values in uncompressed batches, without control records."""
    for batch in batches:
        if batch.bytes[22] & CONTROL:
            continue
        stream = io.BytesIO(batch.bytes[HEADER_BYTES:])
        for _ in range(int.from_bytes(batch.bytes[HEADER_BYTES - 4:HEADER_BYTES], "big")):
            record = io.BytesIO(stream.read(read_varint(stream) >> 1))
            _attributes, _time, _offset, key_length = (read_varint(record) for _ in range(4))
            record.read(key_length >> 1)
            yield record.read(read_varint(record) >> 1)
