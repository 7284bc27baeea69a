"""Builds what the README's two commands build, and reports the cost. Fails if they compile a library twice."""

import json
import resource
import subprocess
import sys
import tomllib
from collections import Counter
from pathlib import Path


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def build(*arguments: str) -> dict[str, str]:
    """Runs cargo. Returns the package of each library that it needs, by file name."""
    before = cpu_seconds()
    command = ["cargo", *arguments, "--locked", "--quiet", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines())
    artifacts = [message for message in messages if message["reason"] == "compiler-artifact"]
    compiled = sum(not artifact["fresh"] for artifact in artifacts)
    print(f"cargo {' '.join(arguments)}: {cpu_seconds() - before:.0f} s CPU; compiled {compiled} of {len(artifacts)} units")
    # Only this file of a library has the hash of its features and profile in its name.
    return {name: artifact["package_id"] for artifact in artifacts for name in artifact["filenames"] if name.endswith(".rmeta")}


def main() -> int:
    print(f"Cargo.lock: {len(tomllib.loads(Path('Cargo.lock').read_text())['package'])} packages")
    broker, tests = build("build", "--bin", "broker"), build("test", "--no-run")
    rebuilt = sorted(package for name, package in broker.items() if name not in tests)
    if rebuilt:
        print("a dev-dependency changes the features of these, or of what they depend on; enable them for the broker too:", *rebuilt, sep="\n")
    repeated = sorted(package for package, count in Counter(broker.values()).items() if count > 1)
    if repeated:
        print("these have other features or another profile in build scripts and macros than in the broker:", *repeated, sep="\n")
    return bool(rebuilt or repeated) or not broker


if __name__ == "__main__":
    sys.exit(main())
