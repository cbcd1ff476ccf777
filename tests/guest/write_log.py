"""Reads the log of dm-log-writes. It has the writes in the order in which they became durable."""

import struct
from dataclasses import dataclass, field
from pathlib import Path

MAGIC, VERSION = 0x6A736677736872, 1
FLUSH, FUA, DISCARD, MARK = 1, 2, 4, 8
ENTRY = struct.Struct("<4Q")


@dataclass
class Flush:
    """A flush, or a write that bypasses the device's cache (FUA)."""

    # The position and the content of the writes that it made durable.
    writes: list[tuple[int, bytes]]
    # All marks before the next flush: until then, a power cut may leave the disk in this state.
    marks: set[str] = field(default_factory=set)


def read_flushes(path: Path) -> list[Flush]:
    """The flushes that changed the disk, up to the mark `end`."""
    flushes, writes = [Flush([])], []
    with path.open("rb") as log:
        magic, version, entries, sector_bytes = struct.unpack("<3QI", log.read(28))
        if (magic, version) != (MAGIC, VERSION):
            raise SystemExit(f"{path} is not a log of dm-log-writes")
        log.seek(sector_bytes)
        for _ in range(entries):
            head = log.read(sector_bytes)
            sector, sectors, flags, mark_bytes = ENTRY.unpack_from(head)
            if flags & MARK:
                mark = head[ENTRY.size:][:mark_bytes].decode()
                if mark == "end":
                    return flushes
                flushes[-1].marks.add(mark)
            elif sectors:
                length = sectors * sector_bytes
                writes.append((sector * sector_bytes, bytes(length) if flags & DISCARD else log.read(length)))
            if flags & (FLUSH | FUA) and writes:
                flushes.append(Flush(writes, set(flushes[-1].marks)))
                writes = []
    raise SystemExit(f"{path} ends before the last mark")
