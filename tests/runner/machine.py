"""Decides which stages this user can run on this machine."""

import os
import re
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from lanes import Stage

HERE = Path(__file__).resolve().parent


@dataclass(frozen=True)
class Machine:
    is_root: bool
    has_program: Callable[[str], bool]
    # The reason why instructions cannot be compared with the kept counts, if there is one.
    counting_obstacle: str = ""

    def obstacle(self, stage: Stage) -> str:
        if stage.root_for and not self.is_root:
            return f"only root can {stage.root_for}"
        if not self.is_root and (missing := [it for it in stage.programs if not self.has_program(it)]):
            return f"only root can install {', '.join(missing)}"
        return self.counting_obstacle if stage.counts_instructions else ""

    def left_out(self, stages: Sequence[Stage]) -> dict[str, str]:
        """The reason for each stage that cannot run. A stage stands after its needs."""
        reasons: dict[str, str] = {}
        for stage in stages:
            if reason := self.obstacle(stage) or next((reasons[it] for it in stage.needs if it in reasons), ""):
                reasons[stage.name] = reason
        return reasons


def describe(reasons: dict[str, str]) -> str:
    return "; ".join(
        f"{', '.join(name for name in reasons if reasons[name] == reason)} ({reason})"
        for reason in dict.fromkeys(reasons.values())
    )


def counting_obstacle() -> str:
    pinned = re.findall(r'channel = "(.*)"', (HERE.parents[1] / "rust-toolchain.toml").read_text())[0]
    if pinned not in subprocess.getoutput("rustc --version").split():
        return f"the kept counts are those of Rust {pinned}"
    return "" if "avx2" in Path("/proc/cpuinfo").read_text().split() else "the kept counts need x86-64 with AVX2"


def this() -> Machine:
    return Machine(
        os.geteuid() == 0, lambda name: subprocess.call([HERE / "provide", "--has", name]) == 0, counting_obstacle()
    )
