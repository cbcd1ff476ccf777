"""The stages of tests/run. docs/testing.md describes them, and has their budgets."""

import os
import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import machine
from lanes import Lane, Run, Stage, Timing, against, say
from rust_tests import TARGET

MANUAL = Path(__file__).resolve().parents[2] / "docs" / "testing.md"
# The manual's rows for whole runs.
GATE_ROW, ALL_ROW = "gate", "all"

MKFS = ("mkfs.ext4", "mkfs.xfs", "mkfs.btrfs")
RUST_TESTS = "python3 -B tests/runner/rust_tests.py"
CLIPPY = "cargo clippy --workspace --locked --all-features"
# The modules of tests/library that ask the classes of Kafka and Avro.
ORACLES = (
    "protocol::definitions::", "protocol::hostile::", "protocol::judged::", "protocol::second_opinion::",
    "record::kafka::", "schemas::avro::",
)
FOREGROUND, BACKGROUND = Lane.FOREGROUND, Lane.BACKGROUND
INSTALLED, BUILT, RUST = ("release", "install", "install_more"), ("build",), ("unit", "process")
# The stages that compile or install in the foreground.
PREPARED = (*INSTALLED, *BUILT)
NAMESPACES = "create network namespaces"

# The real clients and clusters of the gate touch each feature once. The consumers of `matrix` and `kill` are chosen in
# turn, and must be among those of `tests/clients/install --gate`.
GATE_CLIENTS = """
    matrix.java matrix.confluent kill.franz_go groups.confluent-classic groups.confluent-consumer groups.share
    pipelines.streams transactions.java exactly_once.connect security
"""
GATE_CLUSTERS = """
    kills partitions power_cuts founding full_disk failed_directory reassignment rolling_restart tiered_storage
    serializers mirror_manual kafka_broker all_transactions any_disk_may_stall majority_keeps_commits
"""
# The gate runs each Rust test, but the random and exhaustive ones on fewer cases.
GATE_SIZES = {
    "PROPTEST_CASES": "64", "PROCESS_KILLS": "15", "QUORUM_SEEDS": "0..50", "GROUPS_SEEDS": "10",
    "ELECTION_EPOCHS": "1",
}

# A stage stands after those that it waits for.
USUAL = [
    # It runs alone, because its tests have stages at idle priority.
    Stage("runner", FOREGROUND, "python3 -B -m unittest discover --start-directory tests/runner", programs=("git",)),
    Stage("format", FOREGROUND, "cargo fmt --all --check", after=("runner",)),
    Stage("tidy", FOREGROUND, f"{RUST_TESTS} build tidy; {RUST_TESTS} run tidy", after=("runner",)),
    Stage("release", FOREGROUND, 'cargo install --locked --path . --root "$TARGET/install"', after=("tidy",)),
    Stage("lints", FOREGROUND, "tests/lint/run; tests/lint/rejects", after=("tidy",),
          programs=("python3", "shellcheck", "node", "npm", "git")),
    Stage("install", FOREGROUND, "tests/chaos/install --gate", after=("tidy",),
          root_for="install the clients' packages"),
    Stage("install_more", FOREGROUND, "tests/chaos/install; tests/packaging/install", ("install",)),
    Stage("build", FOREGROUND, f"{RUST_TESTS} build", after=("tidy",)),

    # They begin after the foreground's builds, which would wait for the locks of an idle cargo.
    Stage("clippy", BACKGROUND, f"""
        {CLIPPY} --all-targets -- -D warnings
        # The pattern adds the targets that have `test = false`.
        {CLIPPY} --test '*' -- -D warnings
    """, after=PREPARED),
    Stage("some_seeds", BACKGROUND, """
        "$TARGET/optimized/simulation" --gate
        "$TARGET/optimized/simulation" --planted tenth
    """, BUILT, PREPARED),
    Stage("simulation", BACKGROUND, "tests/simulate --all", after=PREPARED),
    Stage("instructions", BACKGROUND, "tests/instructions/run", after=(*PREPARED, "clippy"), programs=("valgrind",),
          counts_instructions=True),
    Stage("some_planted", BACKGROUND, '"$TARGET/optimized/simulation" --planted tenth', BUILT, ("clippy",)),
    Stage("fuzz", BACKGROUND, f"FUZZ_ROUNDS=50000 {RUST_TESTS} run fuzz", ("build",), ("clippy",)),
    Stage("oracles", BACKGROUND, f"{RUST_TESTS} run library {' '.join(ORACLES)}", ("build",), ("clippy", "install"),
          programs=("javac", "mvn")),

    # The threads are limited, because the brokers of an ordinary user share one limit of locked memory.
    Stage("unit", FOREGROUND, f"""
        export FUZZ_ROUNDS=2000
        {RUST_TESTS} run $UNPRIVILEGED --except tidy,executable,process,mounts --skip {' --skip '.join(ORACLES)}
        {RUST_TESTS} run $UNPRIVILEGED executable --test-threads 4
    """, BUILT, PREPARED),
    Stage("process", FOREGROUND, f"{RUST_TESTS} run process,mounts", BUILT, ("unit",), programs=MKFS,
          root_for="mount file systems"),
    # The cases of these stages share one pool, which fills the cores. The gate's few begin beside `process`, which
    # uses little more than one core.
    Stage("some_clients", FOREGROUND, f"tests/clients/run {' '.join(GATE_CLIENTS.split())}",
          (*BUILT, "install"), ("unit",)),
    Stage("some_clusters", FOREGROUND, f"tests/chaos/run {' '.join(GATE_CLUSTERS.split())}", (*BUILT, "install"),
          ("unit",), root_for=NAMESPACES),
    Stage("clients", FOREGROUND, "tests/clients/run", INSTALLED, RUST),
    Stage("suites", FOREGROUND, "tests/clients/suites/run", INSTALLED, RUST),
    Stage("packaging", FOREGROUND, "tests/packaging/run", INSTALLED, RUST, root_for=NAMESPACES),
    Stage("peer", FOREGROUND, "tests/chaos/run peer", INSTALLED, RUST, root_for=NAMESPACES),
    Stage("failover", FOREGROUND, "tests/chaos/run failover", INSTALLED, RUST, root_for=NAMESPACES),
    # Some cases use the FUSE disk of tests/process.
    Stage("chaos", FOREGROUND, "tests/chaos/run chaos", (*INSTALLED, "build"), RUST, root_for=NAMESPACES),
]
# These stages of the gate stand for others, which `--all` runs in their place.
SAMPLES = ("some_seeds", "some_clients", "some_clusters")
GATE = [stage for stage in USUAL if stage.name in (
    "runner", "format", "tidy", "lints", "install", "build", "oracles", "unit", "process", *SAMPLES
)]
ALL = [stage for stage in USUAL if stage.name not in SAMPLES]
LONG = [
    Stage("planted", BACKGROUND, "tests/simulate --planted all", after=PREPARED),
    Stage("long_simulation", BACKGROUND, f"""
        GROUPS_SEEDS=200 {RUST_TESTS} run library groups::random_
        # Clusters come first, because their seeds fail most often.
        tests/simulate --from 2000001 --seeds 3000
        tests/simulate --from 2000000001 --seeds 300
        tests/simulate --from 1000001 --seeds 10000
    """, ("build",), ("planted",)),
    Stage("election", BACKGROUND, f"ELECTION_EPOCHS=3 {RUST_TESTS} run election --nocapture no_order", ("build",),
          ("long_simulation",)),
    Stage("replay", FOREGROUND, """
        tests/guest/replay "$MILLSTREAM"
        tests/guest/server "$MILLSTREAM"
    """, ("release",), PREPARED,
          programs=("qemu-system-x86_64", "busybox", "cc", "cpio", "depmod", "dmsetup", "package-index", *MKFS),
          root_for="mount file systems"),
    Stage("production", FOREGROUND, """
        tests/released/build 64d6b5e
        tests/packaging/layer production openssh-server prometheus
        tests/packaging/run released production
    """, INSTALLED, ("build", "replay"), root_for=NAMESPACES),
    Stage("long_chaos", FOREGROUND, """
        # The last release without clusters, and the first one with them.
        MILLSTREAM_RELEASED=$(tests/released/build 9e93ce5)
        MILLSTREAM_PREVIOUS=$(tests/released/build 074560c)
        MILLSTREAM_FORMAT_10=$(tests/released/build 64d6b5e)
        MILLSTREAM_FORMAT_15=$(tests/released/build 5a31662)
        export MILLSTREAM_RELEASED MILLSTREAM_PREVIOUS MILLSTREAM_FORMAT_10 MILLSTREAM_FORMAT_15
        for release in 2.8.2 3.7.2 3.8.1 3.9.1 4.0.1 4.1.1; do tests/chaos/earlier-kafka $release; done
        tests/chaos/mirror-maker
        tests/chaos/object-stores seaweedfs kafka
        tests/chaos/run long --jobs 2
        tests/chaos/run kills partitions reassignment --jobs 1 --data "${TMPDIR:-/tmp}"
    """, (*INSTALLED, "build"), ("planted", "replay", "production"), root_for=NAMESPACES),
    # It runs alone, because it is a measurement.
    Stage("long_kills", FOREGROUND, 'tests/chaos/figures "$MILLSTREAM" kill --rounds 200', INSTALLED,
          ("build", "planted", "long_simulation", "election", "replay", "production", "long_chaos"),
          root_for=NAMESPACES),
]
# Not part of any other run, where a rare old fault would refuse an unrelated change.
FRESH = Stage("fresh", BACKGROUND, "tests/simulate --fresh --seconds 600")
STAGES = {stage.name: stage for stage in [*USUAL, *LONG, FRESH]}
GROUPS: dict[tuple[str, ...], list[Stage]] = {(): GATE, ("--strict",): GATE, ("--all",): ALL, ("--long",): LONG}


def with_needs(names: Sequence[str], known: dict[str, Stage]) -> set[str]:
    return {*names, *(need for name in names for need in known[name].needs)}


def with_release(stage: Stage) -> Stage:
    """The stage in a run that has the release binary, which then serves as the broker of all tests."""
    runs_brokers = stage.name in (*RUST, "some_clients", "some_clusters")
    return replace(stage, needs=(*stage.needs, "release")) if runs_brokers else stage


def selection(arguments: Sequence[str], this: machine.Machine) -> tuple[list[Stage], dict[str, str]]:
    """The stages to run, and the reason for each that is left out. Only a run without arguments leaves any out."""
    names = [stage.name for stage in GROUPS.get(tuple(arguments), [])] or arguments
    if unknown := [name for name in names if name not in STAGES]:
        usage = "usage: tests/run [--strict | --all | --long | STAGE...]"
        raise SystemExit(f"no such stage: {' '.join(unknown)}\n{usage}\nstages: {' '.join(STAGES)}")
    known = STAGES
    if "release" in with_needs(names, known):
        known = {name: with_release(stage) for name, stage in known.items()}
    stages = [stage for name, stage in known.items() if name in with_needs(names, known)]
    left_out = this.left_out(stages)
    if left_out and arguments:
        raise SystemExit(f"these stages cannot run: {machine.describe(left_out)}")
    return [
        replace(stage, script=f"tests/runner/provide {' '.join(stage.programs)}\n{stage.script}")
        for stage in stages if stage.name not in left_out
    ], left_out


def timings(manual: str) -> dict[str, Timing]:
    """Reads the budgets. A limit allows for a machine of half the speed."""
    budgets = {name: int(seconds) for name, seconds in re.findall(r"^\| `(\w+)` \| (\d+) s \|", manual, re.M)}
    if odd := budgets.keys() ^ {*STAGES, GATE_ROW, ALL_ROW}:
        raise SystemExit(f"the budgets in {MANUAL} and the stages differ in: {', '.join(sorted(odd))}")
    # The foreground may leave the background no CPU time until it ends, and the stages of the pool end together.
    longest = budgets | {it.name: budgets[ALL_ROW] for it in USUAL if it.lane is BACKGROUND or "unit" in it.after}
    # So may `replay` and `production`, beside which `planted` builds its own simulator.
    longest["planted"] += budgets["replay"] + budgets["production"]
    return {name: Timing(seconds, 2 * longest[name] + 600) for name, seconds in budgets.items()}


def main(arguments: Sequence[str]) -> int:
    stages, left_out = selection(arguments, machine.this())
    has_release = any(stage.name == "release" for stage in stages)
    binary = str(TARGET / ("install/bin" if has_release else "optimized") / "millstream")
    os.environ.update(
        TARGET=str(TARGET), MILLSTREAM=binary, MILLSTREAM_BINARY=binary,
        UNPRIVILEGED="--unprivileged" if {"--strict", "--all"} & {*arguments} else "",
        # The seed is fixed, so that only the change decides the outcome. PROPTEST_CASES tries more values by hand.
        PROPTEST_RNG_SEED="1",
    )
    group = GROUPS.get(tuple(arguments))
    if group is GATE:
        os.environ.update(GATE_SIZES | os.environ)
    # The long run takes hours, so it should show all of its failures.
    run = Run(stages, timings(MANUAL.read_text()), TARGET / "stages", keeps_going=group is LONG)
    if not run.passes():
        return 1
    if group in (GATE, ALL):
        times = against(run.seconds(), run.timings[GATE_ROW if group is GATE else ALL_ROW].budget_seconds)
        say(f"== the whole run took {times}; CPU {sum(os.times()[:4]):.0f} s")
    say(f"== passed; left out: {machine.describe(left_out)}" if left_out else "== all stages passed")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
