"""The tests of clients in Go, compiled by ../install."""

import re
import subprocess

from clients import CACHE, ENVIRONMENT

OUTCOME = re.compile(r"^ *--- (PASS|FAIL): (\S+) \(", re.M)


def pattern(names):
    """What matches these tests only: Go looks at each level of a name by itself."""
    return "|".join("/".join(f"^{re.escape(level)}$" for level in name.split("/")) for name in names)


class GoTests:
    """The compiled tests, and a link to their source, are in the cache under this name."""

    def __init__(self, name, tests=None, settings=tuple, prepare=lambda bootstrap: {}, **environment):
        self.name, self.tests, self.environment = name, tests, environment
        self.settings, self.preparation = settings, prepare

    def prepare(self, bootstrap):
        self.environment.update(self.preparation(bootstrap))

    def run(self, _bootstrap, scratch, left_out, only):
        output = scratch / "output"
        command = [CACHE / f"{self.name}.test", "-test.v", "-test.timeout=8m"]
        if left_out:
            command.append(f"-test.skip={pattern(left_out)}")
        if only := only or self.tests:
            command.append(f"-test.run={only}")
        with open(output, "w", encoding="utf-8") as out:
            subprocess.run(
                command, stdout=out, stderr=out, cwd=CACHE / f"{self.name}.source", check=False,
                env={**ENVIRONMENT, **self.environment},
            )
        return outcomes(output)


def messages(text, name):
    """The last lines that one test has logged. Go heads each piece of parallel tests' output with the name."""
    pieces = re.findall(rf"^=== \w+ +{re.escape(name)}\n(.*?)(?=^=== |\Z)", text, re.M | re.S)
    return "".join(f"\n{line[:500]}" for line in re.findall(r"^    .*", "".join(pieces), re.M)[-10:])


def outcomes(output):
    text = output.read_text(errors="replace")
    said = dict(reversed(outcome) for outcome in OUTCOME.findall(text))
    # A test whose parts are told of fails with them.
    told = {
        name: None if verdict == "PASS" else f"see {output}{messages(text, name)}"
        for name, verdict in said.items()
        if not any(other.startswith(f"{name}/") and said[other] == verdict for other in said)
    }
    if ended := re.search(r"^panic: .*", text, re.M):
        told["the end"] = f"{ended.group()}, see {output}"
    return told
