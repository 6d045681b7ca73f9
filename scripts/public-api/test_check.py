#!/usr/bin/env python3
"""Runs the check on a workspace of two small crates, of which one re-exports the other."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

import check
from rustdoc_api import Api, Workspace

LOWER = """
pub struct Options { pub limit: u32 }
#[derive(Clone)]
pub struct Store(());
impl Store {
    pub fn open(_: Options) -> Store { Store(()) }
}
pub fn version() -> u32 { 1 }
"""
RENAMED = """
pub mod config { pub struct StoreConfig { pub limit: u32 } }
#[derive(Clone)]
pub struct Store(());
mod deprecated {
    #[deprecated] #[doc(hidden)]
    pub type Options = crate::config::StoreConfig;
    #[deprecated] #[doc(hidden)]
    pub fn version() -> u32 { 1 }
    impl crate::Store {
        #[deprecated] #[doc(hidden)]
        pub fn open(_config: crate::config::StoreConfig) -> Self { Self(()) }
    }
}
#[allow(deprecated)]
pub use deprecated::*;
"""
PACKAGE = '[package]\nname = "{}"\nedition = "2024"\n[lib]\npath = "lib.rs"\n'


def document(lower: str) -> Workspace:
    files = {
        "Cargo.toml": PACKAGE.format("upper") + '[workspace]\n[dependencies]\nlower.path = "lower"',
        "lib.rs": "pub mod store { pub use lower::*; }",
        "lower/Cargo.toml": PACKAGE.format("lower"),
        "lower/lib.rs": lower,
    }
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        (directory / "lower").mkdir()
        for file, text in files.items():
            (directory / file).write_text(text)
        os.environ["CARGO_TARGET_DIR"] = str(directory / "target")
        subprocess.run(["cargo", "generate-lockfile", "--quiet"], cwd=directory, check=True)
        return check.document(directory, "upper")


class CheckTest(unittest.TestCase):
    baseline: Api

    @classmethod
    def setUpClass(cls) -> None:
        lines = (check.format_line(*entry) for entry in document(LOWER).api().items())
        cls.baseline = check.parse("\n".join(lines))

    def problems(self, lower: str, accepted: str = "") -> list[str]:
        current = document(lower).api(self.baseline)
        return check.problems(self.baseline, check.parse(accepted), current)

    def test_removed_item_fails(self) -> None:
        found = self.problems(LOWER.replace("pub fn version", "fn _version"))
        self.assertEqual(found, ["store::version fn() -> u32\n#   now: removed"])

    def test_changed_signature_fails(self) -> None:
        found = self.problems(LOWER.replace("_: Options", "_: &Options"))
        before = "store::Store::open fn(store::Options) -> store::Store"
        self.assertEqual(found, [f"{before}\n#   now: fn(&store::Options) -> store::Store"])

    def test_new_field_and_lost_trait_fail(self) -> None:
        lower = LOWER.replace("u32 }", "u32, pub more: u32 }").replace("#[derive(Clone)]", "")
        found = [problem.splitlines()[0] for problem in self.problems(lower)]
        self.assertEqual(found, ["store::Options exactly {limit}", "store::Store impl Clone"])

    def test_hidden_deprecated_wrappers_pass(self) -> None:
        self.assertEqual(self.problems(RENAMED), [])

    def test_accepted_break_passes_only_while_it_exists(self) -> None:
        accepted = "store::version fn() -> u32"
        self.assertEqual(self.problems(LOWER.replace("-> u32", "-> u64"), accepted), [])
        self.assertEqual(len(self.problems(LOWER, accepted)), 1)


if __name__ == "__main__":
    unittest.main()
