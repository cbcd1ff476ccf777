"""traffic_shape.py UNIX_SECONDS SEGMENT...: prints the rate and the sizes of the batches since that time, as JSON."""

import json
import sys
from pathlib import Path

from kafka.record import MemoryRecords

# A batch begins with its offset and the length of the rest.
PREFIX_BYTES = 12


def main(since: str, *segments: str) -> None:
    records, batch_sizes = [], []
    for segment in segments:
        content, at = Path(segment).read_bytes(), 0
        for batch in iter(MemoryRecords(content).next_batch, None):
            size = PREFIX_BYTES + int.from_bytes(content[at + 8:at + PREFIX_BYTES], "big")
            at += size
            if batch.first_timestamp >= 1000 * float(since):
                batch_sizes.append(size)
                records += batch
    times = [it.timestamp for it in records]
    print(json.dumps({
        "records": len(records),
        "records a second": 1000 * len(records) / (max(times) - min(times)),
        "bytes a record": sum(len(it.key) + len(it.value) for it in records) / len(records),
        "stored bytes a batch": sum(batch_sizes) / len(batch_sizes),
    }))


main(*sys.argv[1:])
