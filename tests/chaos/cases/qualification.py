"""`millstream bench` with a scenario: its events on a real cluster, and its parts on other machines."""

import json
import pathlib
import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import admin
import benchmarks
from broker import BINARY, ROOT
from cases import case
from clients import Failed
from cluster import METADATA_TOPIC, PATIENT, Cluster, expect, say
from nodes import KafkaNode
from sandbox import Machine, shell

LAYER = ROOT / ".cache" / "packaging" / "layers" / "generators"
CLOCK_SHIFT_SECONDS = 7200
PAIRS = ([1, 2], [2, 3], [3, 1])

DIVIDED = """
name: divided
warm-up: 0s
loads:
  orders: {rate: 200, record-size: 100, partitions: 4, producers: 2, consumers: 2, groups: 2}
phases:
  - {name: calm, duration: 2s}
  - {name: burst, duration: 1s, rate: 2x}
"""

EVENTFUL_SECONDS = 15
# The kill waits for the gate, because on a busy machine it could overtake the other events.
EVENTFUL = """
name: eventful
warm-up: 0s
duration: {seconds}s
loads:
  orders:
    rate: 40
    partitions: 3
    replication-factor: 3
    settings: {{min.insync.replicas: 2}}
    producers: 2
    consumers: 2
    groups: 2
  moved: {{topic: moved, rate: 20, keys: "round-robin:30", producers: 1, consumers: 1}}
  elected: {{topic: elected, rate: 20, keys: "round-robin:30", producers: 1, consumers: 1}}
events:
  - {{at: 1s, name: move, move: moved}}
  - {{at: 2s, name: election, elect-leaders: elected}}
  - {{at: 5s, name: maintenance, maintenance: {maintained}, for: 2s}}
  - at: 9s
    name: kill
    node: {victim}
    run: until test -e {gate}; do sleep 0.1; done; echo $BENCH_NODE $BENCH_HOST > {gate}; kill -KILL {pid}
"""


def wait_for_cleanup(cluster: Cluster) -> None:
    def is_clean() -> bool:
        names = [topic for topic, _ in cluster.partitions()]
        names += [it.group_id for node in cluster.live() for it in node.call("ListGroups", 4).groups]
        return not any(name.startswith("millstream-bench-") for name in names)

    cluster.wait("the deletion of the run's topics and groups", is_clean)


def prepare_ssh(folder: pathlib.Path) -> str:
    """Gives this case's mount namespace the ssh server and its users. Returns the client's command."""
    if not (LAYER / "packages").exists():
        raise Failed("the ssh server is not unpacked: run tests/chaos/install")
    shell("mount", "-t", "overlay", "-o", f"lowerdir={LAYER}/usr:/usr", "overlay", "/usr")
    (folder / "passwd").write_text(f"load:*:0:0::{folder}:/bin/sh\nsshd:*:100:65534::/run/sshd:/bin/false\n")
    shell("mount", "--bind", folder / "passwd", "/etc/passwd")
    pathlib.Path("/run/sshd").mkdir(0o755)
    for key in ("host_key", "user_key"):
        shell("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / key)
    (folder / "known_hosts").write_text(f"* {(folder / 'host_key.pub').read_text()}")
    return f"ssh -F none -l load -i {folder}/user_key -oIdentityAgent=none -oUserKnownHostsFile={folder}/known_hosts"


def start_generator(cluster: Cluster, number: int, *settings: str) -> str:
    """Starts a machine with an ssh server, and returns its address."""
    machine, folder = Machine(number), cluster.folder
    settings += (f"AuthorizedKeysFile {folder}/user_key.pub", "AuthenticationMethods publickey", "StrictModes no")
    settings += (f"HostKey {folder}/host_key", f"ListenAddress {machine.host}", "PidFile none", "LogLevel ERROR")
    (file := folder / f"sshd{number}").write_text("\n".join(settings) + "\n")
    cluster.callback(subprocess.Popen([*machine.prefix, "/usr/sbin/sshd", "-D", "-e", "-f", file]).kill)
    cluster.wait("the ssh server", lambda: socket.create_connection((machine.host, 22), 10)).close()
    return machine.host


@case("chaos")
def generators(cluster: Cluster) -> str:
    """`bench --hosts` divides a scenario over ssh, despite a wrong clock, and cleans up if a host is down."""
    cluster.settings |= PATIENT | {"default.replication.factor": 1, "offsets.topic.replication.factor": 1}
    (node,) = cluster.start(cluster.add(1, controllers=[1]))
    ssh = prepare_ssh(cluster.folder)
    library = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    clock = f"SetEnv LD_PRELOAD={library} FAKETIME=-{CLOCK_SHIFT_SECONDS} FAKETIME_DONT_FAKE_MONOTONIC=1"
    shifted, punctual = start_generator(cluster, 11, clock), start_generator(cluster, 12)
    (scenario := cluster.folder / "divided.yaml").write_text(DIVIDED)
    options = ("--scenario", scenario, "--bootstrap", node.bootstrap, "--ssh", ssh, "--remote-program", BINARY)

    began = time.time()
    result = benchmarks.result(*options, "--hosts", f"{shifted},{punctual}")
    run_ms, (total,) = 1000 * (time.time() - began), result["parts"]
    shift = began - int(shell("date", "+%s", "--date", result["started_at"]))
    expect("the shift of the first part's clock", round(shift / CLOCK_SHIFT_SECONDS), 1)
    benchmarks.check_counts(total["loads"][0], 800, groups=2)
    expect("the records of the phases", [it["ack"]["count"] for it in total["phases"]], [400, 400])
    for name in ("ack", "end_to_end"):
        # A latency between the two clocks would be longer than the run, or be cut off at zero.
        least, most = total[name]["buckets"][0][0], total[name]["quantiles_ms"]["max"]
        expect(f"whether {name} from {least} to {most} ms is possible", 0.002 < least <= most < run_ms, True)
    wait_for_cleanup(cluster)

    def topic_records() -> int:
        return sum(it.read_bytes().count(b"millstream-bench-") for it in node.replica(METADATA_TOPIC, 0).glob("*.log"))

    down, before = Machine(13).host, topic_records()
    ran = benchmarks.run(*options, "--hosts", f"{punctual},{down}")
    say(ran.stderr)
    expect("the end without a host", (ran.returncode, f"part 2 on {down} gave no result" in ran.stderr), (1, True))
    expect("whether the other part has created a topic", topic_records() > before, True)
    wait_for_cleanup(cluster)
    return f"{total['ack']['count']} records of two parts, {result['verdict']}"


def have_events_ended(cluster: Cluster, maintained: int) -> bool:
    """Whether the cluster shows the move, the election, and a maintenance that is over."""
    now = cluster.partitions()
    return (
        all(len(set(now["moved", at].replica_nodes) ^ set(old)) == 2 for at, old in enumerate(PAIRS))
        and all(now["elected", at].replica_nodes != old for at, old in enumerate(admin.SPREAD))
        and now["bystander", maintained - 1].leader_epoch > 0
        and not any(it["maintenance"] for it in json.loads(cluster.run("cluster", "status", "--json"))["nodes"])
        and admin.has_preferred_leaders(cluster)
    )


@case("chaos")
def qualification(cluster: Cluster) -> str:
    """A scenario moves partitions, elects leaders, maintains a node and kills one. Its counts are exact."""
    cluster.found(PATIENT)
    admin.create(cluster, "moved", PAIRS, {"min.insync.replicas": 1})
    for topic in ("elected", "bystander"):
        admin.create(cluster, topic)
    maintained, victim = cluster.others(cluster.controller())
    scenario, gate = cluster.folder / "eventful.yaml", cluster.folder / "gate"
    nodes = {"maintained": maintained.id, "victim": victim.id, "pid": victim.process.pid}
    scenario.write_text(EVENTFUL.format(seconds=EVENTFUL_SECONDS, gate=gate, **nodes))
    with ThreadPoolExecutor() as pool:
        running = pool.submit(benchmarks.result, "--scenario", scenario, "--allow-commands", "-b", cluster.bootstrap)
        cluster.wait("three events", lambda: running.done() or have_events_ended(cluster, maintained.id), pause=0.5)
        gate.touch()
        result = running.result()
    expect("the command's variables", gate.read_text().split(), [str(victim.id), victim.host])
    expect(f"the end of {victim}", victim.process.poll(), -9)
    victim.kill()

    (total,) = result["parts"]
    names = ["move", "election", f"maintenance on node {maintained.id}", f"kill on node {victim.id}"]
    expect("the events", {it["name"]: it["error"] for it in total["events"]}, dict.fromkeys(names))
    recoveries = {it["name"]: it["recovery_seconds"] for it in total["events"]}
    for name, seconds in recoveries.items():
        is_excused = f"event {name}: {benchmarks.NO_RECOVERY}" in result["unknown"]
        expect(f"whether the {name} lacks a time to recover", seconds is None, is_excused)
    loads = {it["name"]: it for it in total["loads"]}
    benchmarks.check_counts(loads["orders"], 40 * EVENTFUL_SECONDS, groups=2)
    for topic in ("moved", "elected"):
        benchmarks.check_counts(loads[topic], 20 * EVENTFUL_SECONDS)
        stored = sum(admin.offset(cluster, topic, index) for index in range(3))
        expect(f"the records in {topic}", stored, 20 * EVENTFUL_SECONDS)
    expect("whether the groups have committed", all(it["groups"]["commits"] for it in loads.values()), True)
    wait_for_cleanup(cluster)
    return f"{result['verdict']}, seconds to recover: {[it and round(it, 1) for it in recoveries.values()]}"


def built_in(name: str) -> str:
    """A built-in scenario whose limits of latency a busy machine can meet."""
    text = re.sub(r"\.p[\d.]+<\w+", ".max<100s", benchmarks.run("scenarios", name).stdout)
    return text.replace("rate: max", "rate: 100MB")


def check_sound(result: dict, events: list[str]) -> None:
    (total,) = result["parts"]
    expect("the events", {it["name"]: it["error"] for it in total.get("events", [])}, dict.fromkeys(events))
    for load in total["loads"]:
        counts = load["integrity"]
        expect(f"load {load['name']}", (counts["checked"] > 0, counts["lost"], counts["doubled"]), (True, 0, 0))


@case("long")
def built_in_scenarios(cluster: Cluster) -> str:
    """Each built-in scenario runs on three nodes. The rolling ones reach every node."""
    cluster.found(PATIENT)
    file, gate = cluster.folder / "scenario.yaml", cluster.folder / "restart-"
    restart = f"run: touch {gate}$BENCH_NODE; while test -e {gate}$BENCH_NODE; do sleep 0.1; done"
    runs = {"low-latency": (4, []), "throughput": (3, []), "catch-up": (7, [])}
    runs |= {"fan-out": (12, ["rebalance of events"])}
    runs |= {f"rolling-{it}": (45, [f"{it} on node {n}" for n in (1, 2, 3)]) for it in ("maintenance", "restart")}
    for name, (seconds, events) in runs.items():
        file.write_text(re.sub("run: ssh.*", restart, built_in(name)))
        options = ("--scenario", file, "--allow-commands", "--scale", 0.05, "-d", seconds, "-b", cluster.bootstrap)
        with ThreadPoolExecutor() as pool:
            running = pool.submit(benchmarks.result, *options)
            while not running.done():
                for request in cluster.folder.glob("restart-*"):
                    (node := cluster[int(request.name[-1])]).stop()
                    node.start()
                    request.unlink()
                time.sleep(0.1)
        check_sound(running.result(), events)
    wait_for_cleanup(cluster)
    return f"{len(runs)} scenarios"


@case("long")
def events_on_kafka(cluster: Cluster) -> str:
    """A scenario moves partitions, elects leaders and rebalances a group on Apache Kafka."""
    cluster.settings |= PATIENT | {"offsets.topic.replication.factor": 1, "min.insync.replicas": 1}
    first = cluster.add(1, controllers=[1], kind=KafkaNode)
    second = cluster.add(2, "broker", controllers=[1], kind=KafkaNode)
    first.format("--standalone")
    second.format("--no-initial-controllers")
    cluster.start(first, second)
    admin.create(cluster, "moved", [[1]], {"min.insync.replicas": 1})
    admin.create(cluster, "elected", [[1, 2]], {"min.insync.replicas": 1})
    loads = {it: {"topic": it, "rate": 50, "producers": 1, "consumers": 2} for it in ("moved", "elected")}
    kinds = {"move": "moved", "elect-leaders": "elected", "rebalance": "moved"}
    events = [{"at": f"{2 + 5 * at}s", "name": kind, kind: load} for at, (kind, load) in enumerate(kinds.items())]
    file = cluster.folder / "scenario.yaml"
    file.write_text(json.dumps({"duration": "25s", "loads": loads, "events": events}))
    check_sound(benchmarks.result("--scenario", file, "-b", cluster.bootstrap), list(kinds))
    expect("the leaders", [cluster.leader(it).id for it in loads], [2, 2])
    return f"{len(events)} events"
