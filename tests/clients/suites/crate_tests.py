"""The tests of clients in Rust, as their crates bring them, compiled by ../install when it is asked to.
By hand: that takes minutes, for both need a librdkafka of their own."""

import re
import subprocess

from clients import CACHE, ENVIRONMENT

OUTCOME = re.compile(r"^test (\S+) \.\.\. (ok|FAILED)$", re.M)


class CrateTests:
    """The source is in the cache under this name."""

    def __init__(self, name, settings=(), **environment):
        self.name, self.settings, self.environment = name, lambda: settings, environment

    def run(self, _bootstrap, scratch, left_out, only):
        output = scratch / "output"
        names = [only] if only else []
        command = ["cargo", "test", "--offline", "--no-fail-fast", "--tests", "--", *names]
        command += [f"--skip={check}" for check in left_out]
        with open(output, "w", encoding="utf-8") as out:
            subprocess.run(
                command, stdout=out, stderr=out, cwd=CACHE / f"{self.name}.source", check=False,
                env={**ENVIRONMENT, **self.environment},
            )
        text = output.read_text(errors="replace")
        return {name: None if verdict == "ok" else f"see {output}" for name, verdict in OUTCOME.findall(text)}
