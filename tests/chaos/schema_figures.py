"""Measures the schema registry of one node: lookups and memory beside Apicurio, loading, and encoding."""

import json
import pathlib
import re
import resource
import statistics
import time
from typing import Any

import confluent_kafka
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, type_pb2

import registry
from broker import BINARY
from clients import CACHE, Failed
from cluster import Cluster, expect, say
from nodes import CLIENT_PORT, Node
from sandbox import shell

APICURIO, APICURIO_API = CACHE.parent / "apicurio", "/apis/ccompat/v7"
LISTEN = {"schema.registry.listen": f"0.0.0.0:{registry.PORT}"}
TURN_SECONDS, WARM_UP_SECONDS, CONNECTIONS, STARTS = 2, 6, 16, 3
# wrk cycles through the requests in a file. Each line has the method, the path and the body.
WRK_SCRIPT = """
local requests, at = {}, 0
function init(arguments)
  for line in io.lines(arguments[1]) do
    local method, path, body = line:match("^(%S+) (%S+) ?(.*)$")
    table.insert(requests, wrk.format(method, path, nil, body ~= "" and body or nil))
  end
end
function request()
  at = at % #requests + 1
  return requests[at]
end
"""


class ApicurioNode(Node):
    """Has the JVM's default settings, and keeps its schemas in memory."""

    def command(self) -> list[Any]:
        if not (APICURIO / "app").is_dir():
            raise Failed("Apicurio is not installed: run tests/chaos/apicurio")
        return [
            APICURIO / "java" / "bin" / "java", f"-Dquarkus.http.host={self.host}",
            f"-Dquarkus.http.port={registry.PORT}", "-Dquarkus.management.host=127.0.0.1",
            "-Dquarkus.otel.sdk.disabled=true", "-jar", APICURIO / "app" / "quarkus-run.jar",
        ]


def start_standalone(cluster: Cluster, number: int, settings: dict[str, str]) -> Node:
    node = cluster.add(number, "broker")
    node.settings = {"cores": 1} | settings
    node.open({"PLAINTEXT": CLIENT_PORT})
    node.start()
    cluster.wait(f"{node}", lambda: cluster.metadata(node))
    return node


def compact_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def schema_text(number: int) -> str:
    """About 600 bytes."""
    fields = [{"name": f"field_{index}", "type": ["null", "string"], "default": None} for index in range(9)]
    return compact_json({"type": "record", "name": "Event", "doc": f"Number {number}", "fields": fields})


def resident_mib(pid: int) -> float:
    """Includes the children, but not their mapped files: those are the parent's binary and libraries."""
    total = 0
    for path in pathlib.Path("/proc").glob("[0-9]*/status"):
        status = dict(re.findall(r"^(\w+):\s+(\d+)", path.read_text(), re.MULTILINE))
        if status["Pid"] == str(pid):
            total += int(status["VmRSS"])
        elif status["PPid"] == str(pid):
            total += int(status.get("RssAnon", 0))
    return total / 1024


def lookups_a_second(node: Node, requests: list[str], seconds: int) -> float:
    script, listing = node.folder / "wrk.lua", node.folder / "requests"
    script.write_text(WRK_SCRIPT)
    listing.write_text("\n".join(requests))
    options = ("--threads", 1, "--connections", CONNECTIONS, "--duration", seconds, "--timeout", 60, "--script", script)
    printed = shell("wrk", *options, "-H", f"Content-Type: {registry.CONTENT_TYPE}", registry.url(node), "--", listing)
    expect(f"the errors of {node}", re.findall("Non-2xx.*|Socket errors.*", printed), [])
    rate = float(re.search(r"Requests/sec:\s+(\S+)", printed)[1])
    say(f"{node}, {requests[0].split()[0]}: {rate:.0f} a second")
    return rate


def fill_both(ours: Node, theirs: Node, count: int) -> dict[Node, dict[str, list[str]]]:
    """Registers schemas in Apicurio and imports them. Returns each registry's requests, by the kind of lookup."""
    bodies = {f"/subjects/topic-{number}-value": {"schema": schema_text(number)} for number in range(count)}
    ids = {path: registry.ask(theirs, f"{APICURIO_API}{path}/versions", body)["id"] for path, body in bodies.items()}
    say(shell(BINARY, "schemas", "import", registry.url(theirs) + APICURIO_API, "--registry", registry.url(ours)))
    expect("the imported ids", {path: registry.ask(ours, path, body)["id"] for path, body in bodies.items()}, ids)
    return {
        node: {
            "id": [f"GET {api}/schemas/ids/{it}" for it in ids.values()],
            "schema": [f"POST {api}{path} {json.dumps(body)}" for path, body in bodies.items()],
        }
        for node, api in ((ours, ""), (theirs, APICURIO_API))
    }


def lookups(cluster: Cluster, rounds: int = 4) -> str:
    """Schema lookups and memory, in turns with Apicurio. Each round adds 100 schemas and 12 s of its warm-up."""
    theirs = cluster.add(3, kind=ApicurioNode)
    theirs.start()
    ours, without = start_standalone(cluster, 1, LISTEN), start_standalone(cluster, 2, {})
    cluster.wait("Apicurio", lambda: registry.ask(theirs, f"{APICURIO_API}/subjects") == [], 0.5)
    requests = fill_both(ours, theirs, 100 * rounds)
    for listing in rounds * list(requests[theirs].values()):
        lookups_a_second(theirs, listing, WARM_UP_SECONDS)
    rates = {kind: {ours: [], theirs: []} for kind in requests[ours]}
    for kind in rounds * list(rates):
        for node, turns in rates[kind].items():
            turns.append(lookups_a_second(node, requests[node][kind], TURN_SECONDS))
    figures = []
    for kind, turns in rates.items():
        own, other = map(statistics.median, turns.values())
        figures.append(f"{own:.0f} lookups a second by {kind}, Apicurio {other:.0f} ({own / max(other, 1):.1f} times)")
    # A new schema needs a worker process, so that one counts in the memory.
    registry.register(ours, "new", "new")
    own, bare, other = (resident_mib(node.process.pid) for node in (ours, without, theirs))
    return (
        f"{100 * rounds} schemas: {'; '.join(figures)}; the node and its workers have {own:.0f} MiB resident, "
        f"{own - bare:.0f} MiB more than an empty node without a registry, Apicurio {other:.0f} MiB "
        f"({other / own:.1f} times)"
    )


def write_as_confluent(node: Node, count: int) -> None:
    """Ten versions in each subject. Confluent's registry writes each record as a batch of its own."""
    layout = ("--partitions", 1, "--set", "cleanup.policy=compact")
    shell(BINARY, "topics", "create", registry.TOPIC, *layout, "--bootstrap", node.bootstrap)
    producer = confluent_kafka.Producer({
        "bootstrap.servers": node.bootstrap, "batch.num.messages": 1, "queue.buffering.max.messages": count,
    })
    for number in range(count):
        place = {"subject": f"topic-{number // 10}-value", "version": number % 10 + 1}
        value = place | {"id": number + 1, "schema": schema_text(number), "deleted": False}
        producer.produce(registry.TOPIC, compact_json(value), compact_json({"keytype": "SCHEMA", **place, "magic": 1}))
    expect("unsent records", producer.flush(300), 0)


def time_start(cluster: Cluster, node: Node, count: int) -> tuple[float, float, float]:
    """The seconds until the broker answers and until the last id resolves, and the memory then."""
    start = time.monotonic()
    node.start()
    cluster.wait("the broker", lambda: cluster.metadata(node), 0.005)
    broker_seconds = time.monotonic() - start
    last = cluster.wait("the last schema", lambda: registry.ask(node, f"/schemas/ids/{count}"), 0.005)
    figures = broker_seconds, time.monotonic() - start, resident_mib(node.process.pid)
    expect("the last schema", last["schema"], schema_text(count - 1))
    expect("the subjects", len(registry.ask(node, "/subjects?limit=-1")), count // 10)
    node.stop()
    return figures


def schema_load(cluster: Cluster, rounds: int = 100) -> str:
    """The start on a `_schemas` in Confluent's format, in turns with a tenth of it. Each round adds 1,000 schemas."""
    nodes = {count: start_standalone(cluster, at, {}) for at, count in enumerate((100 * rounds, 1000 * rounds), 1)}
    for count, node in nodes.items():
        write_as_confluent(node, count)
        node.stop()
        node.settings |= LISTEN
    turns = [{count: time_start(cluster, node, count) for count, node in nodes.items()} for _ in range(STARTS)]
    figures, times = [], []
    for count in nodes:
        broker, loaded, memory = map(statistics.median, zip(*(turn[count] for turn in turns), strict=True))
        figures.append(f"{count} schemas {loaded:.3f} s after the start (the broker {broker:.3f} s), {memory:.0f} MiB")
        times.append(loaded)
    return f"{'; '.join(figures)}; {times[1] / times[0]:.1f} times the time"


def encoding(cluster: Cluster, rounds: int = 3) -> str:
    """The CPU time to produce JSON as Protobuf, in turns with Python. Each round has 20,000 records."""
    node, count = start_standalone(cluster, 1, LISTEN), 20_000
    cluster.wait("the registry", lambda: registry.ask(node, "/subjects") == [])
    serializer = ProtobufSerializer(type_pb2.Enum, SchemaRegistryClient({"url": registry.url(node)}))
    context = SerializationContext("values", MessageField.VALUE)
    serializer(type_pb2.Enum(), context)
    producer = confluent_kafka.Producer({"bootstrap.servers": node.bootstrap})
    lines = [
        compact_json({"name": f"order-{number}", "syntax": "SYNTAX_PROTO3", "enumvalue": [
            {"name": f"item-{item}", "number": number + item} for item in range(3)
        ]})
        for number in range(count)
    ]

    def in_python(parse: Any) -> float:
        start = time.process_time()
        for line in lines:
            producer.produce("values", serializer(parse(line), context))
        expect("unsent records", producer.flush(60), 0)
        return time.process_time() - start

    def in_command() -> float:
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        options = ("--encode", "--message", "google.protobuf.Enum", "--bootstrap", node.bootstrap)
        shell(BINARY, "produce", "values", *options, stdin="\n".join(lines))
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before

    ways = {
        "produce --encode": in_command,
        "Python with json_format.Parse": lambda: in_python(lambda line: json_format.Parse(line, type_pb2.Enum())),
        "Python with json.loads": lambda: in_python(lambda line: type_pb2.Enum(**json.loads(line))),
    }
    turns = zip(*([way() for way in ways.values()] for _ in range(rounds)), strict=True)
    micros = [statistics.median(seconds) / count * 1e6 for seconds in turns]
    return "; ".join(f"{name} {each:.1f} µs a record" for name, each in zip(ways, micros, strict=True))


PARTS = {"lookups": lookups, "schema_load": schema_load, "encoding": encoding}
