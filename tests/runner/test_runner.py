"""Tests of the runner, with stages that only pretend. They meet through files, so that no test depends on speed."""

import contextlib
import io
import os
import signal
import tempfile
import unittest
from pathlib import Path

import machine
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

    def output_of(
        self, *fakes: Stage, passes: bool, budget_seconds: int = 60, limit_seconds: int = 60, keeps_going: bool = False
    ) -> str:
        timings = {stage.name: Timing(budget_seconds, limit_seconds) for stage in fakes}
        printed = io.BytesIO()
        with io.TextIOWrapper(printed) as text, contextlib.redirect_stdout(text):
            has_passed = Run(fakes, timings, Path("logs"), grace_seconds=0.2, keeps_going=keeps_going).passes()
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

    def test_stages_wait_only_for_their_needs_and_for_selected_predecessors(self) -> None:
        self.output_of(
            Stage("last", FOREGROUND, "echo last >> order", after=("late", "absent")),
            Stage("late", FOREGROUND, "sleep 0.2; echo late >> order", ("build",)),
            Stage("build", FOREGROUND, f"{after('order')}; sleep 0.2; echo build >> order"),
            Stage("first", FOREGROUND, "echo first >> first; mv first order"),
            passes=True,
        )
        self.assertEqual(Path("order").read_text().split(), ["first", "build", "late", "last"])

    def test_the_cpu_time_of_children_is_counted(self) -> None:
        spin = "python3 -c 'import time\nwhile time.process_time() < 0.6: pass'; true"
        output = self.output_of(Stage("busy", FOREGROUND, spin), Stage("idle", FOREGROUND, "sleep 1"), passes=True)
        self.assertRegex(output, r"busy passed .* CPU [1-9]")
        self.assertRegex(output, r"idle passed .* CPU 0 s")

    def test_the_background_is_idle_in_the_same_session(self) -> None:
        # Fields of /proc/PID/stat: the session and the scheduling policy.
        output = self.output_of(Stage("a", BACKGROUND, "cut -d ' ' -f 6,41 /proc/self/stat"), passes=True)
        self.assertIn(f"\n{os.getsid(0)} {os.SCHED_IDLE}\n", output)

    def test_a_failure_ends_the_other_lane(self) -> None:
        output = self.output_of(
            Stage("other", BACKGROUND, STUBBORN),
            Stage("bad", FOREGROUND, f"{after('ready')}; echo reason\n(exit 3) | cat\ntouch went-on"),
            Stage("next", FOREGROUND, "touch went-on", after=("bad",)),
            passes=False,
        )
        self.assertIn("== output of bad\nreason\n== stopping other", output)
        self.assertIn("== bad failed with code 3", output.splitlines()[-1])
        self.assertFalse(Path("went-on").exists())
        self.assert_ended(3)

    def test_a_run_that_keeps_going_cancels_only_the_stages_that_need_a_failed_one(self) -> None:
        output = self.output_of(
            Stage("other", BACKGROUND, after("later")),
            Stage("bad", FOREGROUND, "exit 3"),
            Stage("child", FOREGROUND, "touch went-on", ("bad",)),
            Stage("grandchild", FOREGROUND, "touch went-on", ("child",)),
            Stage("later", FOREGROUND, "touch later", after=("bad", "grandchild")),
            passes=False, keeps_going=True,
        )
        self.assertRegex(
            output.split("== times\n")[1],
            r"^(later .*\nother .*|other .*\nlater .*)\n== bad failed with code 3.*\n"
            r"== child has not run: it needs bad\n== grandchild has not run: it needs child\n$",
        )
        self.assertFalse(Path("went-on").exists())

    def test_a_run_that_keeps_going_ends_a_hung_stage_before_the_next(self) -> None:
        output = self.output_of(
            Stage("stuck", FOREGROUND, "echo $$ > pids; exec sleep 600"),
            Stage("next", FOREGROUND, '[ ! -e "/proc/$(cat pids)" ]', after=("stuck",)),
            passes=False, limit_seconds=3, keeps_going=True,
        )
        self.assertRegex(output, r"(?s)== next passed.*== times.*== stuck hangs")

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
    ROOT = machine.Machine(is_root=True, has_program=lambda _: False)
    NEWCOMER = machine.Machine(is_root=False, has_program=lambda name: name in ("javac", "git"))

    def test_a_stage_brings_its_needs(self) -> None:
        selected, _ = stages.selection(["chaos"], self.ROOT)
        self.assertEqual([it.name for it in selected], ["release", "install", "install_more", "build", "chaos"])

    def test_the_release_binary_replaces_the_optimized_one(self) -> None:
        for arguments, builds in ((["unit"], ["build"]), (["release", "unit"], ["release", "build"])):
            selected, _ = stages.selection(arguments, self.ROOT)
            self.assertEqual([it.name for it in selected], [*builds, "unit"])
            self.assertCountEqual(selected[-1].needs, builds)

    def test_each_stage_stands_after_those_that_it_waits_for(self) -> None:
        names = list(stages.STAGES)
        for index, stage in enumerate(stages.STAGES.values()):
            self.assertLessEqual({*stage.needs, *stage.after}, set(names[:index]), stage.name)

    def test_a_group_has_the_needs_of_its_stages(self) -> None:
        for arguments, group in stages.GROUPS.items():
            if group is not stages.LONG:
                selected, _ = stages.selection(arguments, self.ROOT)
                self.assertEqual([it.name for it in selected], [it.name for it in group])

    def test_root_leaves_nothing_out(self) -> None:
        selected, left_out = stages.selection([], self.ROOT)
        self.assertEqual((len(selected), left_out), (len(stages.GATE), {}))

    def test_a_newcomer_runs_the_rust_tests_and_is_told_of_each_other_stage(self) -> None:
        selected, left_out = stages.selection([], self.NEWCOMER)
        names = [it.name for it in selected]
        self.assertLessEqual({"tidy", "unit", "some_seeds"}, set(names))
        self.assertCountEqual([*names, *left_out], [it.name for it in stages.GATE])
        self.assertIn("; oracles (only root can install mvn);", machine.describe(left_out))
        self.assertIn("; install, some_clients (only root can install", machine.describe(left_out))

    def test_a_stage_that_was_asked_for_is_never_left_out(self) -> None:
        for arguments in (["--strict"], ["--all"], ["--long"], ["process"]):
            with self.assertRaisesRegex(SystemExit, "cannot run: .*only root can"):
                stages.selection(arguments, self.NEWCOMER)
        with self.assertRaisesRegex(SystemExit, r"cannot run: instructions \(no AVX2\)"):
            stages.selection(["--all"], machine.Machine(True, lambda _: True, "no AVX2"))

    def test_the_manual_has_a_budget_for_each_stage_and_no_other(self) -> None:
        manual = stages.MANUAL.read_text()
        stages.timings(manual)
        with self.assertRaisesRegex(SystemExit, "differ in: peer, pier"):
            stages.timings(manual.replace("| `peer` |", "| `pier` |"))
