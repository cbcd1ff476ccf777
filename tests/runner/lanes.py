"""Runs stages in two lanes, and prints their output without mixing it."""

import enum
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import processes

# Lines of output that the description of a hang repeats.
LAST_LINES = 20


class Lane(enum.Enum):
    """The priority of a stage. The value is the prefix of its commands."""

    # Stages that wait much or have time limits of their own, and the stages that they wait for.
    FOREGROUND = ()
    # Stages that only compute. They get the CPU time that the foreground leaves. Their I/O does not have the idle
    # class, in which it could hold up the file system's journal, and so a broker's sync.
    BACKGROUND = ("chrt", "--idle", "0", "ionice", "--class", "best-effort", "--classdata", "7")


@dataclass(frozen=True)
class Stage:
    name: str
    lane: Lane
    # Lines for bash, which stops at the first that fails.
    script: str
    # Stages that must pass first, and are selected with this one.
    needs: tuple[str, ...] = ()
    # Stages that must end first if they are selected.
    after: tuple[str, ...] = ()
    # Root installs the missing ones. For other users the stage is left out.
    programs: tuple[str, ...] = ()
    # Completes "only root can".
    root_for: str = ""
    counts_instructions: bool = False


@dataclass(frozen=True)
class Timing:
    # Exceeding it is printed, and is not a failure.
    budget_seconds: float
    limit_seconds: float


def say(*lines: object) -> None:
    print(*lines, sep="\n", flush=True)


def against(seconds: float, budget_seconds: float) -> str:
    return f"{seconds:.0f} s, {'OVER its budget of' if seconds > budget_seconds else 'budget'} {budget_seconds:.0f} s"


class Job:
    """A stage that has started. Its output goes to a file."""

    def __init__(self, stage: Stage, timing: Timing, logs: Path) -> None:
        self.stage, self.timing, self.log = stage, timing, logs / f"{stage.name}.log"
        self.start = time.monotonic()
        # Known at the end. A process counts only if its parent has waited for it.
        self.cpu_seconds = 0.0
        # None until the heading of the output is printed.
        self.printed_bytes: int | None = None
        with open(self.log, "wb") as log:
            # A process group, not a session: Linux shares the CPU equally between sessions, at any priority.
            self.process = subprocess.Popen(
                [*stage.lane.value, "bash", "-euo", "pipefail", "-c", stage.script],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=os.setpgrp,
            )

    def seconds(self) -> float:
        return time.monotonic() - self.start

    def poll(self) -> "int | None":
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid:
            self.process.returncode = os.waitstatus_to_exitcode(status)
            self.cpu_seconds = usage.ru_utime + usage.ru_stime
        return self.process.returncode

    def print_new_output(self) -> None:
        if self.printed_bytes is None:
            say(f"== output of {self.stage.name}")
            self.printed_bytes = 0
        with open(self.log, "rb") as log:
            log.seek(self.printed_bytes)
            self.printed_bytes += sys.stdout.buffer.write(log.read())
        sys.stdout.buffer.flush()

    def print_remaining_output(self) -> None:
        self.print_new_output()
        if self.log.read_bytes()[-1:] not in (b"", b"\n"):
            say("")

    def describe_hang(self) -> list[str]:
        silent_seconds = time.time() - self.log.stat().st_mtime
        return [
            f"== {self.stage.name} hangs: it has reached its limit of {self.timing.limit_seconds:.0f} s",
            f"== its last output, {silent_seconds:.0f} s ago:",
            *self.log.read_text(errors="replace").splitlines()[-LAST_LINES:],
            "== its processes (pid, state, command):",
            *map(str, processes.of_groups([self.process.pid])),
        ]


class Run:
    """Starts each stage as soon as the stages before it have ended.

    The first failure stops the run. With `keeps_going`, a failure only cancels the stages that need the failed one.
    """

    def __init__(
        self, stages: Sequence[Stage], timings: Mapping[str, Timing], logs: Path, grace_seconds: float = 10,
        keeps_going: bool = False,
    ) -> None:
        self.waiting, self.timings, self.logs, self.grace_seconds = list(stages), timings, logs, grace_seconds
        self.running: list[Job] = []
        self.names = {stage.name for stage in stages}
        # The times of each stage that has passed, as text.
        self.passed: dict[str, str] = {}
        # The description of each stage that has failed or was cancelled, while the run went on.
        self.failed: dict[str, list[str]] = {}
        self.keeps_going = keeps_going
        self.start = time.monotonic()
        self.received: signal.Signals | None = None

    def seconds(self) -> float:
        return time.monotonic() - self.start

    def passes(self) -> bool:
        self.logs.mkdir(parents=True, exist_ok=True)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, self.receive)
        try:
            stop = self.run_stages()
            if stop:
                for job in self.running:
                    say(f"== stopping {job.stage.name} after {job.seconds():.0f} s; its output is in {job.log}")
        finally:
            self.end(self.running)
        failures = [line for lines in [*self.failed.values(), stop] for line in lines]
        say("== times", *(f"{name:16} {times}" for name, times in self.passed.items()), *failures)
        return not failures

    def receive(self, number: int, _frame: object) -> None:
        self.received = signal.Signals(number)

    def run_stages(self) -> list[str]:
        """Returns the reason if the run stops early."""
        while self.waiting or self.running:
            self.start_ready_stages()
            if not self.running:
                return [f"== the needs of {', '.join(it.name for it in self.waiting)} are never met"]
            # No other stage can start before this one ends, so its output can be shown as it comes.
            if len(self.running) == 1:
                self.running[0].print_new_output()
            time.sleep(0.1)
            if self.received:
                return [f"== interrupted by {self.received.name}"]
            for job in list(self.running):
                if failure := self.check(job):
                    if not self.keeps_going:
                        return failure
                    self.give_up(job, failure)
        return []

    def give_up(self, job: Job, failure: list[str]) -> None:
        say(*failure)
        self.failed[job.stage.name] = failure
        if job in self.running:
            self.end([job])
            self.running.remove(job)
        # A stage stands after its needs, so one pass finds the indirect ones too.
        for stage in list(self.waiting):
            if missing := [need for need in stage.needs if need in self.failed]:
                self.waiting.remove(stage)
                self.failed[stage.name] = [f"== {stage.name} has not run: it needs {missing[0]}"]

    def start_ready_stages(self) -> None:
        for stage in list(self.waiting):
            if {*self.passed, *self.failed} >= {*stage.needs, *self.names.intersection(stage.after)}:
                say(f"== {stage.name} starts at {self.seconds():.0f} s")
                self.waiting.remove(stage)
                self.running.append(Job(stage, self.timings[stage.name], self.logs))

    def check(self, job: Job) -> list[str]:
        name, seconds, code = job.stage.name, job.seconds(), job.poll()
        if code is None and seconds < job.timing.limit_seconds:
            return []
        job.print_remaining_output()
        if code is None:
            return job.describe_hang()
        self.end([job])
        self.running.remove(job)
        if code:
            return [f"== {name} failed with code {code} after {seconds:.0f} s; its output is above, and in {job.log}"]
        times = f"{against(seconds, job.timing.budget_seconds)}; CPU {job.cpu_seconds:.0f} s"
        say(f"== {name} passed in {times}")
        self.passed[name] = f"{times}; from {job.start - self.start:.0f} s"
        return []

    def end(self, jobs: Sequence[Job]) -> None:
        if left := processes.end([job.process.pid for job in jobs], self.grace_seconds):
            say("== these processes do not end:", *left)
        for job in jobs:
            job.process.poll()
