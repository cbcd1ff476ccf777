"""Runs `millstream bench` on a machine that may be too busy for the load."""

import json
import subprocess

from broker import BINARY
from clients import Failed

TIMEOUT_SECONDS = 400
EXIT_CODES = {"passed": 0, "unknown": 1, "failed": 3}
NO_RECOVERY = "the run ended before the recovery"
# The only reasons against a run that a busy machine explains.
BUSY = ("the cluster fell behind", "the generator was the limit", NO_RECOVERY)


def run(*arguments: object, stdin: str = "") -> subprocess.CompletedProcess:
    command = [BINARY, "bench", *map(str, arguments)]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)


def result(*arguments: object, missed: str = "", stdin: str = "") -> dict:
    """The JSON of a sound run. `missed` is an objective that the run must not meet."""
    ran = run(*arguments, "--json", stdin=stdin)
    if not ran.stdout:
        raise Failed(f"bench ended with {ran.returncode} and no result: {ran.stderr[-3000:]}")
    found = json.loads(ran.stdout)
    reasons = found["failures"] + found["unknown"]
    others = [reason for reason in reasons if not any(it in reason for it in BUSY)]
    is_expected = others and all(missed in reason for reason in others) if missed else not others
    verdict = "failed" if found["failures"] else "unknown" if reasons else "passed"
    if not is_expected or (found["verdict"], ran.returncode) != (verdict, EXIT_CODES[verdict]):
        raise Failed(f"bench ended with {ran.returncode}, {found['verdict']}: {reasons}\n{ran.stderr[-3000:]}")
    return found


def check_counts(load: dict, records: int, groups: int = 1) -> None:
    """Each record of a load without a warm-up was stored once, and each group has received it."""
    found = {name: load[name]["count"] for name in ("ack", "end_to_end")} | load["integrity"]
    expected = {"ack": records, "end_to_end": groups * records, "checked": records}
    expected |= {"lost": 0, "doubled": 0, "unexplained": 0}
    if not expected.items() <= found.items():
        raise Failed(f"the counts of {load['name']} are {found}, and not {expected}")
