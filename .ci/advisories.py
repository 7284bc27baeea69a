"""Fails if a RustSec advisory affects a package in Cargo.lock. usage: advisories.py [--update [DATABASE]]

Without arguments it checks against advisories.toml, needs no network, and fails for a package that the file does not cover.
`--update` first rewrites that file from the current database: a git URL, or the directory of a clone.
"""

import json
import operator
import re
import subprocess
import sys
import tempfile
import textwrap
import tomllib
from pathlib import Path

DATABASE = "https://github.com/rustsec/advisory-db"
KNOWN = Path(__file__).with_name("advisories.toml")
UNUSED_BY_GLOMMIO = "glommio declares the crate, but does not use it"
EXCEPTIONS = {
    "RUSTSEC-2024-0384": "instant is unmaintained; only glommio's dependencies for WebAssembly use it",
    "RUSTSEC-2024-0437": "protobuf overflows its stack on nested input; raft parses only local proposals, and our codec reads what peers send",
    "RUSTSEC-2025-0057": "fxhash is unmaintained; raft hashes node ids with it",
    "RUSTSEC-2025-0167": f"bitmaps is unsound; {UNUSED_BY_GLOMMIO}",
    "RUSTSEC-2026-0247": f"bitmaps is unmaintained; {UNUSED_BY_GLOMMIO}",
    "RUSTSEC-2026-0284": f"lockfree is unsound; {UNUSED_BY_GLOMMIO}",
    "RUSTSEC-2026-0291": "owned-alloc is unsound; only lockfree uses it",
    "RUSTSEC-2026-0299": "owned-alloc is unmaintained; only lockfree uses it",
    "RUSTSEC-2026-0398": "zstd-safe's feature `seekable` is off",
    "RUSTSEC-2026-0399": "zstd-safe's feature `experimental` is off",
    "RUSTSEC-2026-0403": "zstd-safe's feature `legacy` is off",
    "RUSTSEC-2026-0543": "chrono is unmaintained; object_store formats dates with it",
}
COMPARISONS = {">=": operator.ge, "<=": operator.le, ">": operator.gt, "<": operator.lt, "=": operator.eq}


def precedence(version: str) -> tuple[list[int], bool, list[str]]:
    """A key that orders versions as SemVer does. Missing numbers are 0."""
    numbers, _, prerelease = version.split("+")[0].partition("-")
    return [*map(int, numbers.split(".")), 0, 0][:3], not prerelease, [part.zfill(20) if part.isdigit() else part for part in prerelease.split(".")]


def satisfies(version: str, comparison: str) -> bool:
    """Evaluates one part of a Cargo version requirement."""
    bound = comparison.lstrip("<>=^~ ").strip()
    sign = comparison.strip().removesuffix(bound).strip()
    if sign in COMPARISONS:
        return bool(COMPARISONS[sign](precedence(version), precedence(bound)))
    given = precedence(bound)[0][: bound.split("-")[0].count(".") + 1]
    fixed = given[:2] if sign == "~" else given[: next((at + 1 for at, number in enumerate(given) if number), 3)]
    return precedence(version) >= precedence(bound) and precedence(version)[0][: len(fixed)] == fixed


def update(database: Path, names: set[str]) -> None:
    lines = []
    for file in (file for name in names for file in database.glob(f"crates/{name}/RUSTSEC-*.md")):
        header = tomllib.loads(re.split(r"^```(?:toml)?\s*$", file.read_text(), flags=re.MULTILINE)[1])
        if "withdrawn" not in header["advisory"]:
            safe = header["versions"]["patched"] + header["versions"].get("unaffected", [])
            lines.append(f"{file.stem} = {{ package = {json.dumps(file.parent.name)}, safe = {json.dumps(safe)} }}\n")
    if not lines:
        sys.exit(f"{database} has no advisories for our packages; is it the RustSec database?")
    covered = f'covered = """\n{textwrap.fill(" ".join(sorted(names)), 140, break_on_hyphens=False)}\n"""\n'
    KNOWN.write_text("".join([KNOWN.read_text().splitlines(keepends=True)[0], covered, *sorted(lines)]))


def main() -> int:
    packages = [package for package in tomllib.loads(Path("Cargo.lock").read_text())["package"] if "source" in package]
    if sys.argv[1:2] == ["--update"]:
        source = (sys.argv[2:] or [DATABASE])[0]
        with tempfile.TemporaryDirectory() as clone:
            if not Path(source).is_dir():
                subprocess.run(["git", "clone", "--quiet", "--depth=1", source, clone], check=True)
            update(Path(source if Path(source).is_dir() else clone), {package["name"] for package in packages})
    known = tomllib.loads(KNOWN.read_text())
    uncovered = sorted({package["name"] for package in packages} - set(known.pop("covered").split()))
    print(f"the newest known advisory is {max(known)}; --update fetches the current list")
    affecting = {
        name: f"{package['name']} {package['version']}"
        for name, advisory in known.items()
        for package in packages
        if package["name"] == advisory["package"]
        and not any(all(satisfies(package["version"], part) for part in safe.split(",")) for safe in advisory["safe"])
    }
    problems = [f"{package}: see https://rustsec.org/advisories/{name}" for name, package in affecting.items() if name not in EXCEPTIONS]
    problems += [f"{name} no longer applies; remove its exception" for name in EXCEPTIONS if name not in affecting]
    problems += [f"{name} is not covered by {KNOWN.name}; run python3 .ci/advisories.py --update" for name in uncovered]
    print(*problems, f"{len(known) - len(problems)} passed, {len(problems)} failed", sep="\n")
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
