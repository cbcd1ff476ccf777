"""Builds and lints the Rust tests and programs once, and runs the tests without cargo.

`cargo test` would wait for the lock that clippy holds, and an ordinary user cannot run root's cargo.

    rust_tests.py build [TARGET...]
    rust_tests.py run [--unprivileged] [--except] TARGET,... [ARGUMENT...]
"""

import argparse
import hashlib
import json
import os
import pwd
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
MESSAGES = TARGET / "stages" / "build.json"
HERE = Path(__file__).resolve().parent
CARGO_BUILD = [
    "cargo", "build", "--config", str(HERE / "optimized.toml"), "--workspace", "--locked", "--all-features",
    "--message-format=json-render-diagnostics",
]


def compiler() -> Path:
    """A copy of the script that is named by its content. Cargo notices another name, but not a changed script."""
    script = HERE / "compiler"
    copy = TARGET / f"compiler-{hashlib.sha256(script.read_bytes()).hexdigest()[:16]}"
    return copy if copy.exists() else Path(shutil.copy(script, copy))


def build(*selections: Sequence[str]) -> int:
    MESSAGES.parent.mkdir(parents=True, exist_ok=True)
    environment = os.environ | {
        "RUSTC_WORKSPACE_WRAPPER": str(compiler()), "CARGO_BUILD_WARNINGS": "deny",
        # With huge pages, rustc has a fifth of its page faults.
        "MALLOC_CONF": "thp:always,metadata_thp:always",
    }
    with open(MESSAGES, "wb") as messages:
        return any(subprocess.call([*CARGO_BUILD, *it], stdout=messages, env=environment) for it in selections)


def build_all() -> int:
    programs = TARGET / "optimized"
    shutil.rmtree(programs, ignore_errors=True)
    # The pattern adds the targets that have `test = false`.
    if build(["--all-targets"], ["--test", "*"]):
        return 1
    # A plain `cargo build` puts its own programs in these places.
    programs.mkdir()
    for name in ("millstream", "examples/simulation"):
        shutil.copy(TARGET / "debug" / name, programs)
    return 0


def executables() -> dict[str, tuple[str, Path]]:
    """The target's name and the package's folder, by the path of each test executable."""
    return {
        it["executable"]: (it["target"]["name"], Path(it["manifest_path"]).parent)
        for it in map(json.loads, MESSAGES.read_text().splitlines())
        if it.get("executable") and it["profile"]["test"] and it["target"]["kind"] != ["bench"]
    }


def give_up_root() -> None:
    user = pwd.getpwnam("nobody")
    home = TARGET / "tmp"
    home.mkdir(exist_ok=True)
    # Another stage may remove a file meanwhile, so the check below decides.
    subprocess.run(["chown", "--recursive", "--quiet", user.pw_name, home], check=False)
    os.environ["HOME"] = str(home)
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    if not os.access(home, os.W_OK):
        raise SystemExit(f"the user {user.pw_name} cannot reach {home}: put the repository elsewhere")


def run(names: set[str], is_inverted: bool, arguments: Sequence[str]) -> int:
    built = executables()
    if unknown := names - {name for name, _ in built.values()}:
        raise SystemExit(f"no such test target: {', '.join(unknown)}")
    for path, (name, folder) in built.items():
        if (name in names) == is_inverted:
            continue
        start, cpu_before = time.monotonic(), sum(os.times()[2:4])
        has_no_tests = False
        with subprocess.Popen([path, *arguments], cwd=folder, stdout=subprocess.PIPE) as test:
            for line in test.stdout or ():
                has_no_tests |= bool(re.match(rb"test result: ok\. 0 passed.* [1-9]\d* filtered out", line))
                os.write(sys.stdout.fileno(), line)
        print(f"{name}: {time.monotonic() - start:.0f} s, CPU {sum(os.times()[2:4]) - cpu_before:.0f} s", flush=True)
        if test.returncode or has_no_tests:
            print(f"{name} ended with {test.returncode}" if test.returncode else f"no test of {name} was selected")
            return 1
    return 0


def main() -> int:
    if sys.argv[1:2] == ["build"]:
        return build(*(["--test", name] for name in sys.argv[2:])) if sys.argv[2:] else build_all()
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("command", choices=["run"])
    parser.add_argument("--unprivileged", action="store_true", help="root runs the tests as the user nobody")
    parser.add_argument("--except", action="store_true", dest="is_inverted", help="all other targets")
    parser.add_argument("targets")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.unprivileged and os.geteuid() == 0:
        give_up_root()
    return run(set(options.targets.split(",")), options.is_inverted, options.arguments)


if __name__ == "__main__":
    sys.exit(main())
