"""Tests of the runner, with stages that only pretend. They meet through files, so that no test depends on speed."""

import contextlib
import io
import os
import signal
import tempfile
import unittest
from pathlib import Path

import processes
import stages
from lanes import Lane, Run, Stage, Timing

FOREGROUND, BACKGROUND = Lane.FOREGROUND, Lane.BACKGROUND
# One child ignores SIGINT, one is frozen, and one has left the process group. Each writes its pid.
STUBBORN = """
    (trap '' INT; exec sleep 600) & echo $! >> pids
    sleep 601 & echo $! >> pids; kill -STOP $!
    setsid sleep 602 & echo $! >> pids
    echo stubborn words; touch ready; wait
"""


def after(file: str) -> str:
    return f"until [ -e {file} ]; do sleep 0.01; done"


class Lanes(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(folder.name)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            self.addCleanup(signal.signal, number, signal.getsignal(number))

    def output_of(self, *fakes: Stage, passes: bool, budget_seconds: int = 60, limit_seconds: int = 60) -> str:
        timings = {stage.name: Timing(budget_seconds, limit_seconds) for stage in fakes}
        printed = io.BytesIO()
        with io.TextIOWrapper(printed) as text, contextlib.redirect_stdout(text):
            has_passed = Run(fakes, timings, Path("logs"), grace_seconds=0.2).passes()
            output = printed.getvalue().decode()
        self.assertEqual(has_passed, passes, output)
        return output

    def assert_ended(self, count: int) -> None:
        self.assertEqual([processes.read(int(pid)) for pid in Path("pids").read_text().split()], [None] * count)

    def test_lanes_overlap_and_their_lines_do_not_mix(self) -> None:
        output = self.output_of(
            Stage("a", FOREGROUND, f"echo a1; touch a; {after('b')}; printf a2"),
            Stage("b", BACKGROUND, f"{after('a')}; echo b1 >&2; touch b; sleep 0.3; echo b2"),
            passes=True,
        )
        self.assertIn("== output of a\na1\na2\n== a passed", output)
        self.assertIn("== output of b\nb1\nb2\n== b passed", output)

    def test_a_lane_takes_one_ready_stage_at_a_time(self) -> None:
        self.output_of(
            Stage("late", FOREGROUND, "echo late >> order", ("build",)),
            Stage("first", FOREGROUND, "sleep 0.2; echo first >> order"),
            Stage("second", FOREGROUND, "echo second >> order; touch second"),
            Stage("build", BACKGROUND, f"{after('second')}; sleep 0.2; echo build >> order"),
            passes=True,
        )
        self.assertEqual(Path("order").read_text().split(), ["first", "second", "build", "late"])

    def test_the_background_is_idle_in_the_same_session(self) -> None:
        # Fields of /proc/PID/stat: the session and the scheduling policy.
        output = self.output_of(Stage("a", BACKGROUND, "cut -d ' ' -f 6,41 /proc/self/stat"), passes=True)
        self.assertIn(f"\n{os.getsid(0)} {os.SCHED_IDLE}\n", output)

    def test_a_failure_ends_the_other_lane(self) -> None:
        output = self.output_of(
            Stage("other", BACKGROUND, STUBBORN),
            Stage("bad", FOREGROUND, f"{after('ready')}; echo reason\n(exit 3) | cat\ntouch went-on"),
            Stage("next", FOREGROUND, "touch went-on"),
            passes=False,
        )
        self.assertIn("== output of bad\nreason\n== stopping other", output)
        self.assertIn("== bad failed with code 3", output.splitlines()[-1])
        self.assertFalse(Path("went-on").exists())
        self.assert_ended(3)

    def test_a_hang_is_named(self) -> None:
        output = self.output_of(Stage("stuck", FOREGROUND, STUBBORN), passes=False, limit_seconds=3)
        self.assertRegex(output, r"(?s)== stuck hangs.*\nstubborn words\n== its processes.*sleep 602\n")
        self.assert_ended(3)

    def test_a_signal_ends_the_stages(self) -> None:
        output = self.output_of(
            Stage("other", BACKGROUND, STUBBORN),
            Stage("sender", FOREGROUND, f"{after('ready')}; kill -TERM $PPID; sleep 600"),
            passes=False,
        )
        self.assertIn("== interrupted by SIGTERM", output)
        self.assert_ended(3)

    def test_a_stage_that_passes_leaves_no_process(self) -> None:
        self.output_of(Stage("a", FOREGROUND, "sleep 600 & echo $! > pids"), passes=True)
        self.assert_ended(1)

    def test_an_exceeded_budget_is_only_printed(self) -> None:
        output = self.output_of(Stage("slow", FOREGROUND, "true"), passes=True, budget_seconds=0)
        self.assertIn("OVER its budget of 0 s", output)

    def test_a_need_that_is_never_met_fails(self) -> None:
        self.output_of(Stage("a", FOREGROUND, "true", ("absent",)), passes=False)


class Stages(unittest.TestCase):
    def test_a_stage_brings_its_needs_and_builds_only_its_target(self) -> None:
        release, build, install, chaos = stages.selection(["chaos"])
        self.assertEqual([release.name, install.name, chaos.name], ["release", "install", "chaos"])
        self.assertEqual(build.script.splitlines()[1:], [f"{stages.TEST} --no-run --test process"])

    def test_each_user_of_the_build_has_a_target(self) -> None:
        users = {name for name, stage in stages.STAGES.items() if "build" in stage.needs}
        self.assertEqual(users, {"unit", *stages.TEST_TARGETS})

    def test_the_manual_has_a_budget_for_each_stage_and_no_other(self) -> None:
        manual = stages.MANUAL.read_text()
        stages.timings(manual)
        with self.assertRaisesRegex(SystemExit, "differ in: peer, pier"):
            stages.timings(manual.replace("| `peer` |", "| `pier` |"))
