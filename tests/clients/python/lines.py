"""The format that all clients read and write: one JSON object in a line, bytes as base64."""

import base64
import sys


def read(path):
    """(partition, key, value) of each line of a file."""
    with open(path, "rb") as lines:
        for line in lines:
            # {"p":0,"k":"...","v":"..."}: base64 needs no escapes.
            parts = line.split(b'"')
            yield int(parts[2][1:-1]), base64.b64decode(parts[5]), base64.b64decode(parts[9])


def line(partition, offset, key, value):
    key = base64.b64encode(key).decode()
    value = base64.b64encode(value).decode()
    return f'{{"p":{partition},"o":{offset},"k":"{key}","v":"{value}"}}\n'


class Acknowledged:
    """Counts acknowledgements and tells the driver."""

    def __init__(self):
        self.count = 0

    def one(self):
        self.count += 1
        if self.count % 500 == 0:
            self.tell()

    def tell(self):
        # One write: others may write there too.
        sys.stderr.write(f"acked {self.count}\n")
        sys.stderr.flush()


def steps():
    """The name and arguments of each step of the verb `transact`; tells the driver when one is done."""
    for step in sys.stdin:
        name, *words = step.split()
        yield name, [int(word) if word.isdigit() else word.encode() for word in words]
        print("done", flush=True)
