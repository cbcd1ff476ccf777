"""The gate's build, on a workspace of one small crate."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
# The package has a name of optimized.toml.
MANIFEST = """
[package]
name = "millstream-base"
edition = "2024"
[lints.clippy]
unwrap_used = "warn"
missing_errors_doc = "warn"
"""
FILES = {
    "Cargo.toml": MANIFEST,
    "src/lib.rs": "pub fn is_optimized() -> bool { !cfg!(debug_assertions) }\n"
                  "#[test] fn is_not() { assert!(!is_optimized()); }\n",
    "src/bin/millstream.rs": "fn main() { assert!(millstream_base::is_optimized()); }\n",
    "examples/simulation.rs": "fn main() {}\n",
    "tests/any.rs": "",
}


class Build(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in FILES.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
        shutil.copy(HERE.parents[1] / "rust-toolchain.toml", self.root)
        subprocess.run(["cargo", "generate-lockfile", "--quiet"], cwd=self.root, check=True)

    def rust_tests(self, *arguments: str) -> tuple[int, str]:
        ended = subprocess.run(
            [sys.executable, "-B", HERE / "rust_tests.py", *arguments], cwd=self.root, check=False, text=True,
            env=os.environ | {"CARGO_TARGET_DIR": "target"}, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )
        return ended.returncode, ended.stdout

    def test_programs_link_the_optimized_library_and_its_own_tests_do_not(self) -> None:
        for arguments in (["build"], ["run", "millstream_base"]):
            status, output = self.rust_tests(*arguments)
            self.assertEqual(status, 0, output)
        self.assertIn("1 passed", output)
        subprocess.run([self.root / "target/optimized/millstream"], check=True)

    def test_a_lint_in_a_library_fails_each_build(self) -> None:
        (self.root / "src/lib.rs").write_text(
            FILES["src/lib.rs"] + "pub fn first(text: &str) -> std::io::Result<u8> { Ok(text.parse().unwrap()) }\n"
        )
        for _ in range(2):
            status, output = self.rust_tests("build")
            self.assertNotEqual(status, 0, output)
            self.assertIn("unwrap_used", output)
            self.assertIn("missing_errors_doc", output)
