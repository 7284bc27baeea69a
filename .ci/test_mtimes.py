"""Builds a small crate in several clones that share one cache."""

import contextlib
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from mtimes import matching_cache

PRINTS = 'fn main() {{ print!("{{}}", {}); }}'


class SharedCache(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()

    def clone(self, name: str, expression: str) -> None:
        shutil.rmtree(self.root / name, ignore_errors=True)
        (self.root / name / "src").mkdir(parents=True)
        (self.root / name / "Cargo.toml").write_text('[package]\nname = "probe"\nedition = "2024"\n')
        (self.root / name / "src/main.rs").write_text(PRINTS.format(expression))
        subprocess.run(["git", "init", "--quiet", self.root / name], check=True)

    def build(self, name: str, edit: str = "") -> tuple[str, bool]:
        """The program's output, and whether it was compiled."""
        environment = os.environ | {"CARGO_BUILD_BUILD_DIR": str(self.root / "cache"), "CARGO_TERM_COLOR": "never"}
        with contextlib.chdir(self.root / name), matching_cache(self.root / "record"):
            if edit:
                Path("src/main.rs").write_text(PRINTS.format(edit))
            done = subprocess.run(["cargo", "run", "--offline"], env=environment, capture_output=True, text=True, check=True)
        return done.stdout, "Compiling" in done.stderr

    def test_only_a_changed_source_is_compiled_again(self) -> None:
        self.clone("older", "2")
        self.clone("a", "1")
        self.assertEqual(self.build("a"), ("1", True))
        for name in ("b", "b"):
            self.clone(name, "1")
            self.assertEqual(self.build(name), ("1", False))
        self.assertEqual(self.build("older"), ("2", True))
        self.assertEqual(self.build("a"), ("1", True))

    def test_an_edit_during_a_run_does_not_reach_the_next_clone(self) -> None:
        self.clone("a", "1")
        self.clone("b", "1")
        self.assertEqual(self.build("a", edit="2"), ("2", True))
        self.assertEqual(self.build("b"), ("1", True))

    def test_a_program_that_names_its_checkout_is_compiled_again(self) -> None:
        for name in "ab":
            self.clone(name, 'env!("CARGO_MANIFEST_DIR")')
            self.assertEqual(self.build(name), (str(self.root / name), True))


if __name__ == "__main__":
    unittest.main()
