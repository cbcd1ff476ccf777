"""Each client reads a topic that was mirrored and then switched. It must pass the reset, and must not deliver it."""

import json
import subprocess
import time
from pathlib import Path

from broker import Broker, millstream
from clients import JAVA, TIMEOUT_SECONDS, Failed, consume
from groups import Member, wait_for

WITHOUT_JOIN = {"console", "kcat", "rskafka"}
# The reset is at offset 3.
BEFORE, AFTER = [0, 1, 2], [4, 5, 6]


def write(broker: Broker, topic: str) -> None:
    millstream(broker.bootstrap, "produce", topic, "--key", "key", text="a\nb\nc\n")


def prepare(source: Broker, target: Broker, topics: list[str]) -> None:
    source.run("topics", "create", *topics, "--partitions", "1")
    for topic in topics:
        write(source, topic)
    target.run("mirror", "create", "move", "--source", source.bootstrap)
    target.run("mirror", "promote", "move", "--quiet-for", "1s", "--execute")


def wait_at_end(broker: Broker, group: str) -> None:
    """Streams and Connect read until their position is the end offset. The Java member commits its position."""
    end = time.monotonic() + TIMEOUT_SECONDS
    while (found := broker.committed(group)) != {0: AFTER[0]}:
        if time.monotonic() > end:
            raise Failed(f"the position stays at {found}")
        time.sleep(0.1)


def read_as_member(name: str, broker: Broker, output: Path) -> list[int]:
    """The member first waits at a log that ends with the reset, as it does after a real switch."""
    member = Member(name, "classic", broker, name, output)
    try:
        wait_for([member], len(BEFORE), "before the reset")
        if name == "java":
            wait_at_end(broker, name)
        # Time for a fetch at the reset's offset. A slower client passes with less proof.
        time.sleep(0.3)
        write(broker, name)
        wait_for([member], len(BEFORE + AFTER), "after the reset")
    finally:
        member.kill()
    return [offset for _, offset in member.places()]


def read_alone(name: str, broker: Broker, output: Path) -> list[int]:
    write(broker, name)
    if name != "console":
        consume(name, broker.bootstrap, name, len(BEFORE + AFTER), output)
        return [json.loads(line)["o"] for line in output.read_text().splitlines()]
    # The verb `consume` of this client takes the end offset for the number of records.
    command = [
        *JAVA, "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", broker.bootstrap,
        "--topic", name, "--partition", "0", "--offset", "earliest", "--max-messages", str(len(BEFORE + AFTER)),
        "--isolation-level", "read_committed", "--formatter-property", "print.offset=true",
    ]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=True)
    return [int(line.split()[0].removeprefix("Offset:")) for line in ran.stdout.splitlines()]


def reads(name: str, broker: Broker, scratch: Path) -> str:
    offsets = (read_alone if name in WITHOUT_JOIN else read_as_member)(name, broker, scratch / f"{name}.read")
    if offsets != BEFORE + AFTER:
        raise Failed(f"it delivers the offsets {offsets[:20]} instead of {BEFORE + AFTER}")
    return f"{len(offsets)} records"
