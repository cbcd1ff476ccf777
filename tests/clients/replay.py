"""`bench capture` watches Java clients on Apache Kafka, and the scenario runs there. kafka-python reads both topics'
segments, so no figure comes from `bench`."""

import json
import select
import subprocess
import time
from pathlib import Path

import benchmarks
from broker import millstream
from clients import HERE, JAVA, PYTHON, Failed
from suites.kafka import Kafka

TOLERANCE = 0.1
# A stall of a busy machine distorts a short capture. A wrong replay is wrong at each length.
CAPTURE_SECONDS = (6, 15, 45)


def shape(kafka: Kafka, topic: str, since: float = 0) -> dict[str, float]:
    segments = (kafka.directory / "data").glob(f"{topic}-*/*.log")
    command = [PYTHON, HERE / "python" / "traffic_shape.py", str(since), *segments]
    return json.loads(subprocess.check_output(command, timeout=benchmarks.TIMEOUT_SECONDS))


def capture(kafka: Kafka, topic: str, seconds: int) -> tuple[str, dict[str, float]]:
    """The scenario, and the shape of the traffic while it was captured."""
    millstream(kafka.bootstrap, "topics", "create", topic, "--partitions", "4")
    with subprocess.Popen([*JAVA, "Shop", kafka.bootstrap, topic], stdout=subprocess.PIPE) as shop:
        try:
            if not select.select([shop.stdout], [], [], benchmarks.TIMEOUT_SECONDS)[0] or not shop.stdout.readline():
                raise Failed("the Java clients have no traffic")
            began = time.time()
            scenario = millstream(kafka.bootstrap, "bench", "capture", "--duration", str(seconds))
        finally:
            shop.kill()
    for line in ("compression: lz4", "partitions: 4", "partition-weights:", "producers: 1", "groups: 1"):
        if line not in scenario:
            raise Failed(f"the capture lacks {line!r}: {scenario}")
    if "customer" in scenario or "article" in scenario:
        raise Failed(f"the capture has the records' content: {scenario}")
    return scenario, shape(kafka, topic, began)


def resembles(kafka: Kafka, scratch: Path) -> str:
    for seconds in CAPTURE_SECONDS:
        original, copy, file = f"shop{seconds}", f"replay{seconds}", scratch / "captured.yaml"
        scenario, source = capture(kafka, original, seconds)
        # A named topic outlasts the run.
        file.write_text(scenario.replace(f'"{original}":\n', f'"{original}":\n    topic: {copy}\n'))
        result = benchmarks.result("--scenario", file, "--warm-up", 0, "--bootstrap", kafka.bootstrap)
        (load,), replay = result["parts"][0]["loads"], shape(kafka, copy)
        benchmarks.check_counts(load, replay.pop("records"))
        figures = ", ".join(f"{replay[name]:.0f} for {source[name]:.0f} {name}" for name in replay)
        if all(abs(replay[name] / source[name] - 1) <= TOLERANCE for name in replay):
            return figures
        print(f"      the replay of {seconds} s differs: {figures}", flush=True)
    raise Failed(f"{figures}\n{scenario}")
