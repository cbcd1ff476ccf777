"""The stages of tests/run. docs/testing.md describes them, and has their budgets."""

import os
import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from lanes import Lane, Run, Stage, Timing, against, say

MANUAL = Path(__file__).resolve().parents[2] / "docs" / "testing.md"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
# The manual's row for a whole run.
WHOLE = "all"

PROVIDE = "tests/runner/provide"
MKFS = "mkfs.ext4 mkfs.xfs mkfs.btrfs"
# Every stage selects the same packages and features, so that all of them use one build.
SELECTED = "--workspace --all-features --locked"
TEST = f"cargo test {SELECTED}"
SIMULATE = f"{TEST} --test simulation --"
FOREGROUND, BACKGROUND = Lane.FOREGROUND, Lane.BACKGROUND

# Within a lane, earlier stages go first. Clippy comes before the build, because it holds cargo's lock, for which
# the foreground's `cargo test` would wait.
USUAL = [
    Stage("format", BACKGROUND, "cargo fmt --all --check"),
    Stage("lints", BACKGROUND, f"""
        tests/lint/run
        tests/lint/rejects
        {PROVIDE} cc
        cargo clippy {SELECTED} --all-targets -- -D warnings
    """),
    Stage("release", BACKGROUND, f"""
        {PROVIDE} cc
        cargo install --locked --path . --root "$INSTALL_ROOT"
    """),
    # `selection` adds the commands.
    Stage("build", BACKGROUND, f"{PROVIDE} cc"),
    # The unit stage runs the same test with fewer rounds.
    Stage("fuzz", BACKGROUND, f"FUZZ_ROUNDS=50000 {TEST} --test fuzz", ("build",)),
    Stage("instructions", BACKGROUND, f"{PROVIDE} valgrind; {TEST} --test instructions", ("build",)),
    Stage("simulation", BACKGROUND, f"{SIMULATE} --ci", ("build",)),

    Stage("runner", FOREGROUND, "python3 -B -m unittest discover --start-directory tests/runner"),
    Stage("install", FOREGROUND, "tests/chaos/install"),
    # The seed is fixed, so that only the change decides the outcome. PROPTEST_CASES tries more values by hand.
    Stage("unit", FOREGROUND, f"""
        {PROVIDE} javac mvn kill {MKFS}
        MILLSTREAM_BINARY=$MILLSTREAM PROPTEST_RNG_SEED=1 {TEST}
    """, ("release", "build")),
    Stage("process", FOREGROUND, f"""
        {PROVIDE} kill {MKFS}
        MILLSTREAM_BINARY=$MILLSTREAM {TEST} --test process
    """, ("release", "build")),
    Stage("clients", FOREGROUND, "tests/clients/run", ("release", "install")),
    Stage("suites", FOREGROUND, "tests/clients/suites/run", ("release", "install")),
    Stage("packaging", FOREGROUND, "tests/packaging/run", ("release", "install")),
    Stage("chaos", FOREGROUND, "tests/chaos/run chaos", ("release", "install", "build")),
    Stage("peer", FOREGROUND, "tests/chaos/run peer --jobs 2", ("release", "install")),
    Stage("failover", FOREGROUND, "tests/chaos/run failover --jobs 1", ("release", "install")),
]
# All have the same lane, because long_chaos ends with a measurement.
LONG = [
    Stage("planted", FOREGROUND, f"{SIMULATE} --planted all", ("build",)),
    Stage("long_simulation", FOREGROUND, f"""
        {SIMULATE} --from 1000001 --seeds 10000
        {SIMULATE} --from 2000001 --seeds 3000
    """, ("build",)),
    Stage("long_chaos", FOREGROUND, """
        # The last release without clusters, and the first one with them.
        MILLSTREAM_RELEASED=$(tests/released/build 9e93ce5)
        MILLSTREAM_PREVIOUS=$(tests/released/build 074560c)
        export MILLSTREAM_RELEASED MILLSTREAM_PREVIOUS
        for release in 3.7.2 3.8.1 3.9.1 4.0.1 4.1.1; do tests/chaos/earlier-kafka $release; done
        tests/chaos/object-stores seaweedfs kafka
        tests/chaos/run long --jobs 2
        tests/chaos/run kills partitions reassignment --jobs 1 --data "${TMPDIR:-/tmp}"
        tests/chaos/figures "$MILLSTREAM" kill --rounds 200
    """, ("release", "install", "build")),
]
STAGES = {stage.name: stage for stage in USUAL + LONG}
# The test target that each stage needs of `build`; the unit stage needs the default targets. The chaos cases use the
# FUSE disk of `process`.
TEST_TARGETS = {
    "fuzz": "fuzz", "instructions": "instructions", "simulation": "simulation", "planted": "simulation",
    "long_simulation": "simulation", "process": "process", "chaos": "process", "long_chaos": "process",
}


def selection(names: Sequence[str]) -> list[Stage]:
    """The named stages and their needs. `build` builds only their targets, unless it is named itself."""
    wanted = {*names, *(need for name in names for need in STAGES[name].needs)}
    users = STAGES.keys() if "build" in names else wanted
    build = [STAGES["build"].script]
    if "unit" in users:
        build.append(f"{TEST} --no-run")
    if targets := sorted({f"--test {TEST_TARGETS[name]}" for name in users if name in TEST_TARGETS}):
        build.append(f"{TEST} --no-run {' '.join(targets)}")
    stages = STAGES | {"build": replace(STAGES["build"], script="\n".join(build))}
    return [stage for name, stage in stages.items() if name in wanted]


def timings(manual: str) -> dict[str, Timing]:
    """Reads the budgets. A limit allows for a machine of half the speed, and for a busy foreground."""
    budgets = {name: int(seconds) for name, seconds in re.findall(r"^\| `(\w+)` \| (\d+) s \|", manual, re.M)}
    if odd := budgets.keys() ^ {*STAGES, WHOLE}:
        raise SystemExit(f"the budgets in {MANUAL} and the stages differ in: {', '.join(sorted(odd))}")
    return {name: Timing(seconds, 2 * seconds + 600) for name, seconds in budgets.items()}


def main(arguments: Sequence[str]) -> int:
    groups: dict[tuple[str, ...], list[Stage]] = {(): USUAL, ("--long",): LONG}
    names = [stage.name for stage in groups.get(tuple(arguments), [])] or arguments
    if unknown := [name for name in names if name not in STAGES]:
        raise SystemExit(
            f"no such stage: {' '.join(unknown)}\nusage: tests/run [--long | STAGE...]\nstages: {' '.join(STAGES)}"
        )
    root = TARGET / "install"
    os.environ.update(INSTALL_ROOT=str(root), MILLSTREAM=str(root / "bin" / "millstream"))
    run = Run(selection(names), timings(MANUAL.read_text()), TARGET / "stages")
    if not run.passes():
        return 1
    if not arguments:
        say(f"== the whole run took {against(run.seconds(), run.timings[WHOLE].budget_seconds)}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
