"""What `.ci/run` keeps between runs, with a real repository and cargo."""

import os
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
MANIFEST = '[package]\nname = "toy"\nversion = "0.0.0"\nedition = "2021"\n'


class KeptClone(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.source, self.clone = Path(folder.name, "source"), Path(folder.name, "clone")
        (self.source / "src").mkdir(parents=True)
        (self.source / "Cargo.toml").write_text(MANIFEST)
        (self.source / "rust-toolchain.toml").write_text((HERE.parents[1] / "rust-toolchain.toml").read_text())
        self.git("init")
        self.commit("one")
        self.assertEqual(self.renew_and_run(), ("one", True))

    def git(self, *words):
        author = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *author, *words], cwd=self.source, check=True, capture_output=True)

    def commit(self, word):
        (self.source / "src/main.rs").write_text(f'fn main() {{ print!("{word}") }}')
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message", word)

    def renew(self):
        subprocess.run([HERE / "kept-clone", self.source, self.clone], check=True, stdout=subprocess.DEVNULL)

    def renew_and_run(self):
        """The program's output, and whether it was compiled."""
        self.renew()
        command = ["cargo", "run", "--offline", "--target-dir", "target"]
        run = subprocess.run(command, cwd=self.clone, check=True, capture_output=True, text=True)
        return run.stdout, "Compiling" in run.stderr

    def test_only_a_changed_file_is_compiled_again(self):
        self.commit("one")
        self.assertEqual(self.renew_and_run(), ("one", False))
        self.commit("two")
        self.assertEqual(self.renew_and_run(), ("two", True))
        self.git("checkout", "HEAD~")
        self.assertEqual(self.renew_and_run(), ("one", True))

    def test_a_product_from_the_future_hides_no_change(self):
        tomorrow = time.time() + 86400
        for path in (self.clone / "target").rglob("*"):
            os.utime(path, (tomorrow, tomorrow))
        self.commit("two")
        self.assertEqual(self.renew_and_run(), ("two", True))

    def test_only_what_is_committed_is_there(self):
        main = self.clone / "src/main.rs"
        before = main.stat()
        main.write_text(main.read_text().replace("one", "two"))
        os.utime(main, ns=(before.st_atime_ns, before.st_mtime_ns))
        (self.source / "src/main.rs").write_text("not committed")
        (self.clone / "build.rs").write_text("left behind")
        (self.clone / ".cache").mkdir()
        (self.clone / ".cache/download").touch()
        self.assertEqual(self.renew_and_run()[0], "one")
        self.assertIn("one", main.read_text())
        self.assertTrue((self.clone / ".cache/download").exists())

    def test_a_program_does_not_outlast_its_source(self):
        self.assertTrue((self.clone / "target/debug/toy").exists())
        self.renew()
        self.assertFalse((self.clone / "target/debug/toy").exists())
