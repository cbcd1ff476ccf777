"""The integration tests of kafka-python, from its source package."""

import re
import subprocess

from clients import CACHE, ENVIRONMENT, HERE, PYTHON
from suites import security

SOURCE = CACHE / "kafka_python.source"
OUTCOME = re.compile(r"^(PASSED|FAILED|ERROR) test/integration/(\S+?)\.py::(\S+)", re.M)


def settings():
    # As in the broker that the suite starts by itself.
    return [*security.OPEN, "node.id=0", "group.min.session.timeout.ms=1000", "offsets.topic.num.partitions=2"]


def run(bootstrap, scratch, left_out, only):
    output = scratch / "output"
    command = [
        PYTHON, "-m", "pytest", "-q", "-rpfE", "--tb=short", "--show-capture=no", "--timeout=60",
        "--timeout-method=signal", "-p", "no:cacheprovider", "-p", "suites.tls_fixture", "-p", "suites.metadata_fixture",
    ]
    command += ["test/integration", *(["-k", only] if only else [])]
    command += [f"--deselect=test/integration/{check.replace('::', '.py::', 1)}" for check in left_out]
    environment = {"KAFKA_URI": f"kafka://{bootstrap}", "KAFKA_ROOT": str(SOURCE), "KAFKA_VERSION": "4.3.0"}
    environment |= {"PYTHONPATH": str(HERE), "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
    with open(output, "w", encoding="utf-8") as out:
        subprocess.run(
            command, stdout=out, stderr=out, cwd=SOURCE, env={**ENVIRONMENT, **environment}, check=False
        )
    return {
        f"{file}::{test}": None if verdict == "PASSED" else f"see {output}"
        for verdict, file, test in OUTCOME.findall(output.read_text(errors="replace"))
    }
