"""Runs the cases of tests/packaging/run at the same time, each in namespaces of its own."""

import os
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import chart
import clusters
import packages
import pool
import production
import queries
import sandbox
from kubernetes import MILLSTREAM

CASES = {
    "plain": clusters.plain,
    "secured": clusters.secured,
    "single": clusters.single,
    "chart": chart.check_chart,
    "alerts": queries.check_alerts,
    "queries": queries.check_queries,
    "debian": packages.debian,
    "rpm": packages.rpm,
    "released": packages.released,
    "production": production.production,
}
# `tests/run production` prepares and runs these cases.
LONG = {"released", "production"}
# These cases leave the /metrics pages for `queries`.
SCRAPED = ["secured", "single"]
CASE_SECONDS_MAX = 300


def passes(name, folder):
    folder.mkdir()
    script = [sys.executable, "-B", __file__, "--inside", name, folder]
    seconds = CASE_SECONDS_MAX * (3 if name in LONG else 1)
    try:
        sandbox.shell("setpriv", "--pdeathsig=KILL", *sandbox.UNSHARE, *script, seconds=seconds)
    except (sandbox.Failed, subprocess.TimeoutExpired) as error:
        logs = [f"-- {log.parent.name}\n{log.read_text()[-2000:]}" for log in sorted(folder.glob("*/log"))]
        print("\n".join([*logs, f"FAILED {name}: {error}"]), flush=True)
        return False
    print(f"ok {name}", flush=True)
    return True


def main():
    names = set(sys.argv[1:] or CASES.keys() - LONG)
    if unknown := names - CASES.keys():
        raise SystemExit(f"no such case: {' '.join(unknown)}\ncases: {' '.join(CASES)}")
    if not MILLSTREAM.exists() or not sandbox.PYTHON.exists():
        raise SystemExit("the broker or the clients are missing: run `tests/run release install_more`")
    sandbox.require_namespaces()
    names.update(SCRAPED if "queries" in names else [])
    # Commands must not use the developer's address or login.
    for variable in [name for name in os.environ if name.startswith("MILLSTREAM_")]:
        del os.environ[variable]
    with tempfile.TemporaryDirectory(prefix="packaging-", dir="/var/tmp") as root:
        cases = {name: partial(passes, name, Path(root, name)) for name in names}
        failed = pool.run("packaging", {name: cases[name] for name in names - {"queries"}})
        if "queries" in names:
            if set(SCRAPED).intersection(failed):
                print("NOT RUN queries: a cluster has failed")
                return 1
            failed += pool.run("packaging", {"queries": cases["queries"]})
        return pool.conclude(cases, failed)


def inside(name, folder):
    # The containers' user has to read the files that this process creates.
    os.umask(0o022)
    CASES[name](Path(folder))


sandbox.dispatch(main, inside)
