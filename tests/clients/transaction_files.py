"""Transaction indexes, producer snapshots and the transaction state, written by Millstream or by Apache
Kafka: kafka-dump-log and `millstream inspect` have to read the same from them."""

import json
import pathlib
import re
import subprocess

import benchmarks
from broker import BINARY, millstream
from clients import JAVA, Failed
from transactions import Producer

TOPIC, STATE = "ledger", "__transaction_state"
BROKER = ["transaction.state.log.num.partitions=1", "group.initial.rebalance.delay.ms=0"]
# With its key a record has 400 kB, so that transactions are open when segments of 1 MiB end.
LARGE = "x" * 200_000
ABORTED = r"producerId: (\d+) firstOffset: (\d+) lastOffset: (\d+) lastStableOffset: (\d+)"
PRODUCER = r"producerId: (\d+) producerEpoch: (\d+) coordinatorEpoch: (-?\d+) currentTxnFirstOffset: \D*?(\d*)\]? "
STATES = ("Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort")


def write(broker, errors):
    """Aborts at offsets 0 and 8, commits at 4, and leaves the transaction at 12 open."""
    millstream(broker.bootstrap, "topics", "create", TOPIC, "-p", "1", "--set", f"segment.bytes={1 << 20}")
    with Producer("java", broker, TOPIC, errors) as producer:
        for end in (["abort"], ["commit"], ["abort"], []):
            producer.do("begin", *[f"send 0 {LARGE}"] * 3, *end)


def dumped(files, *options):
    command = [*JAVA, "org.apache.kafka.tools.DumpLogSegments", *options, "--files", ",".join(map(str, files))]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    if ran.returncode or re.search("Exception|Error", ran.stdout + ran.stderr):
        raise Failed(f"kafka-dump-log of {files}: {(ran.stdout + ran.stderr)[-800:]}")
    return ran.stdout


def inspected(directory, topic, *options):
    command = [BINARY, "inspect", directory, "--json", "--topic", topic, *options]
    return json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["partitions"][0]


def same(what, one, other):
    if one != other or not one:
        raise Failed(f"{what}: {one} is not {other}")


def numbers(pattern, text):
    return [[int(number) if number else None for number in found] for found in re.findall(pattern, text)]


def compare(directory):
    files, ours = pathlib.Path(directory, f"{TOPIC}-0"), inspected(directory, TOPIC)["transactions"]
    text = dumped([*sorted(files.glob("*.txnindex")), *sorted(files.glob("*.snapshot"))])
    aborted = numbers(ABORTED, text)
    fields = ("producer_id", "first_offset", "marker_offset", "last_stable_offset")
    listed = inspected(directory, TOPIC, "--records")
    same("indexes", aborted, [[it[name] for name in fields] for it in listed["transaction_index"]])
    same("aborted offsets", [entry[1:] for entry in aborted], [[0, 3, 4], [8, 11, 12]])
    same("indexes and segments", ours["index"], "2 verified")
    fields = ("producer_id", "epoch", "coordinator_epoch", "transaction_first_offset")
    producers = [[it[name] for name in fields] for it in listed["producer_snapshots"]]
    same("snapshots", numbers(PRODUCER, text), producers)
    same("the open transaction", [producers[-1][-1], ours["open"][0]["first_offset"]], [12, 12])

    text = dumped(sorted(pathlib.Path(directory, f"{STATE}-0").glob("*.log")), "--transaction-log-decoder")
    values = [json.loads(it)["data"] for it in re.findall(r"payload: (\{.*)", text)]
    theirs = [(it["producerId"], it["producerEpoch"], STATES[it["transactionStatus"]]) for it in values]
    states = inspected(directory, STATE, "--records")["transaction_states"]
    same("transaction states", theirs, [(it["producer_id"], it["epoch"], it["state"]) for it in states])
    same("kinds of states", {it["state"] for it in states}, set(STATES))
    return f"{len(aborted)} aborted transactions, {len(producers)} snapshots, {len(states)} states"


def of_millstream(broker, scratch):
    write(broker, scratch / "files-millstream")
    broker.stop()
    return compare(broker.directory)


def of_kafka(kafka, scratch):
    """Our commands run their transactions against Kafka meanwhile."""
    write(kafka, scratch / "files-kafka")
    described = json.loads(millstream(kafka.bootstrap, "transactions", "describe", TOPIC, "--json"))
    same("described", described["partitions"], [{"topic": TOPIC, "partition": 0, "start_offset": 12}])
    same("hanging", millstream(kafka.bootstrap, "transactions", "list", "--hanging", "--json"), "[]\n")
    told = compare(kafka.directory / "data")
    millstream(kafka.bootstrap, "verify", "--transactions", "--duration", "2", "--producers", "2")
    for version in "12":
        load = f"--transaction-records 20 --transaction-version {version} --rate 200 -d 1 --producers 2 -p 2"
        part = benchmarks.result("--bootstrap", kafka.bootstrap, *load.split())["parts"][0]
        same("records that bench consumed", part["end_to_end"]["count"], part["ack"]["count"])
    return told
