"""The commands of one mirror, and waiting for their effects."""

import json
from pathlib import Path

from cluster import WAIT_SECONDS, Cluster, expect, say

from mirrors import logs

EAGER = "mirror.offsets.interval.ms=500\nmirror.topics.interval.ms=1000\n"
PATIENCE = ("--wait", f"{WAIT_SECONDS}s")


class Mirror:
    def __init__(self, source: Cluster, target: Cluster, name: str = "move") -> None:
        self.source, self.target, self.name = source, target, name

    def run(self, verb: str, *options: object) -> str:
        printed = self.target.run("mirror", verb, self.name, *options)
        say(f"mirror {verb} {self.name}:\n{printed}")
        return printed

    def config(self, properties: str) -> tuple[str, Path]:
        path = self.target.folder / f"{self.name}.properties"
        path.write_text(EAGER + properties)
        return "--source-config", path

    def create(self, *options: object, properties: str = "") -> "Mirror":
        self.run("create", "--source", self.source.bootstrap, *self.config(properties), *options, *PATIENCE)
        return self

    def refusal(self, properties: str = "") -> str:
        """The message of a `create` that has to fail, and to leave nothing."""
        options = ("--source", self.source.bootstrap, *self.config(properties))
        message = self.target.refusal("mirror", "create", self.name, *options)
        expect("the mirrors after a refusal", json.loads(self.target.run("mirror", "list", "--json")), [])
        return message

    def promote(self) -> None:
        self.run("promote", "--quiet-for", "1s", "--execute")

    def status(self) -> dict:
        return json.loads(self.target.run("mirror", "status", self.name, "--partitions", "--json"))

    def stops(self) -> dict[str, dict]:
        topics = self.status()["topics"]
        return {topic["topic"]: it["stopped"] for topic in topics for it in topic["partitions"] if it["stopped"]}

    def wait_stopped(self, topic: str, cause: str) -> dict:
        stop = self.target.wait(f"{topic} to stop", lambda: self.stops().get(topic), 0.3)
        say(stop["reason"])
        expect(f"the cause of the stop of {topic}", stop["cause"], cause)
        return stop

    def wait_copied(self, *topics: str) -> None:
        """Waits until the target has reached the source's present log start offsets and high watermarks."""
        for topic in topics:
            for index in logs.indexes(self.source, topic):
                self.wait_reached(topic, index, *logs.bounds(self.source, topic, index))

    def wait_reached(self, topic: str, index: int, start: int, end: int) -> None:
        def has_reached() -> bool:
            own_start, own_end = logs.bounds(self.target, topic, index)
            return own_start == start and own_end >= end

        try:
            self.target.wait(f"the offsets {start} to {end} of {topic}-{index}", has_reached)
        except Exception:
            self.run("status", "--partitions")
            raise
