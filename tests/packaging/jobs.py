"""Runs the pods of the chart's benchmark Job, and merges their logs."""

import copy
import itertools
import json

import benchmarks
from chart import Release, require
from kubernetes import Cluster, Pod
from sandbox import Failed

# The pods of a busy machine may miss the start. The Job then gets a later one, as it would from an operator.
DELAYS_SECONDS = (3, 12, 60)
TOO_LATE = ("that time has passed", "choose a later time")
# Each pod needs an address of its own.
ORDINALS = itertools.count(60)
MISSED = "ack.p50<0.001ms"
SCENARIO = """# Helm and the shell must not expand {{ .Values }} or $(this).
name: "the shop's day"
warm-up: 0s
duration: 2s
loads:
  orders: {rate: 100, partitions: 2, producers: 2, consumers: 2}
"""


def run_pods(cluster: Cluster, release: Release) -> list[tuple[int, str]]:
    """Stands in for the Job controller. Returns each pod's exit code and log."""
    job, pods = release.one("Job"), []
    cluster.release = release
    for index in range(job["spec"]["completions"]):
        template, ordinal = copy.deepcopy(job["spec"]["template"]), next(ORDINALS)
        template["spec"]["containers"][0]["env"].append({"name": "JOB_COMPLETION_INDEX", "value": str(index)})
        pods.append(Pod(cluster, f"{job['metadata']['name']}-{index}-{ordinal}", ordinal))
        pods[-1].start(template)
    return [(pod.process.wait(benchmarks.TIMEOUT_SECONDS), (pod.folder / "log").read_text()) for pod in pods]


def merged(cluster: Cluster, values: str, bench: dict, missed: str = "") -> dict:
    for delay in DELAYS_SECONDS:
        own = json.dumps(bench | {"enabled": True, "startDelaySeconds": delay})
        codes, logs = zip(*run_pods(cluster, Release(values, "--set-json", f"bench={own}")), strict=True)
        if not any(reason in log for reason in TOO_LATE for log in logs):
            break
    else:
        raise Failed("the parts have missed each start")
    result = benchmarks.result("merge", "-", stdin="".join(reversed(logs)), missed=missed)
    require(not missed or set(codes) <= {1, 3}, f"parts that miss an objective exit with {codes}")
    listing = ("millstream", "topics", "list")
    cluster.wait("the deletion of the topics", lambda: "millstream-bench-" not in cluster.pods[0].execute(*listing))
    return result


def check_own_scenario(cluster: Cluster) -> None:
    """A user with the documented rights runs a scenario from the values, and misses an objective."""
    pod, prefix = cluster.pods[0], "millstream-bench-"
    cluster.secrets["load"] = {"password": "secret\n"}
    pod.execute("millstream", "users", "create", "load", "--new-password-stdin", stdin="secret")
    allow = ("millstream", "acls", "create", "--principal", "load", "--operation")
    pod.execute(*allow, "all", "--topic", prefix, "--group", prefix, "--prefix")
    pod.execute(*allow, "describe", "--cluster")
    bench = {"scenarioText": SCENARIO, "args": ["--slo", MISSED], "user": "load", "passwordSecretName": "load"}
    result = merged(cluster, "secured", bench, MISSED)
    require(result["scenario"] == SCENARIO, f"the parts ran {result['scenario']}")
    benchmarks.check_counts(result["parts"][0]["loads"][0], 200)


def check_plain_load(cluster: Cluster, values: str) -> None:
    """Three parts with the chart's own login."""
    args = ["--rate", 150, "--duration", 1, "--warm-up", 0, "--partitions", 3, "--producers", 3, "--consumers", 3]
    benchmarks.check_counts(merged(cluster, values, {"parts": 3, "scenario": "", "args": args})["parts"][0], 150)
