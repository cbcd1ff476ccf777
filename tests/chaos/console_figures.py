"""Measures what viewers of the console cost the node that serves them."""

import concurrent.futures
import json
import time
import urllib.request

import admin
from clients import Failed
from measurements import found

POLL_SECONDS, TURN_SECONDS = 3, 30
VIEWS = (
    "overview", "overview?minutes=10", "nodes", "node?name=1", "topics", "topic?name=wide-0", "groups",
    "group?name=readers", "latency", "transactions",
)


def load(node, view):
    """Returns the seconds that the page took."""
    request = urllib.request.Request(f"http://{node.host}:9644/api/{view}", headers={"x-millstream-session": ""})
    start = time.monotonic()
    with urllib.request.urlopen(request, timeout=60) as response:
        if errors := [part["error"] for part in json.load(response).values() if "error" in part]:
            raise Failed(f"{view}: {errors}")
    return time.monotonic() - start


def watch(node, view, end):
    while time.monotonic() < end:
        load(node, view)
        time.sleep(POLL_SECONDS)


def share_of_core(node, views):
    start, before = time.monotonic(), node.cpu_seconds()
    with concurrent.futures.ThreadPoolExecutor(len(VIEWS)) as pool:
        list(pool.map(lambda view: watch(node, view, start + TURN_SECONDS), views))
    time.sleep(max(0, start + TURN_SECONDS - time.monotonic()))
    return (node.cpu_seconds() - before) / (time.monotonic() - start)


def console(cluster, rounds=1):
    """Ten viewers of ten pages at one node, in turns with none. Each round adds a topic of 1,000 partitions."""
    node = found(cluster, {"admin.listen": "0.0.0.0:9644", "broker.session.timeout.ms": 60_000})[0]
    for number in range(rounds):
        cluster.run("topics", "create", f"wide-{number}", "--partitions", 1000, "--replication-factor", 1)
    admin.write(cluster, f"wide-{rounds - 1}", "one", "two")
    admin.read(cluster, f"wide-{rounds - 1}", "--group", "readers", "--from", "beginning", "--max", 1)
    time.sleep(rounds / 4)
    start = node.cpu_seconds()
    first = {view: load(node, view) for view in VIEWS}
    slowest, once = max(first, key=first.get), node.cpu_seconds() - start
    watched, idle = (share_of_core(node, views) for views in (VIEWS, ()))
    return (
        f"{rounds * 1000} partitions: {watched:.2%} of a core with ten viewers, {idle:.2%} without; the first load of "
        f"all pages takes {once:.2f} s of CPU, and the slowest, {slowest}, {first[slowest]:.2f} s"
    )


PARTS = {"console": console}
