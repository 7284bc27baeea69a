"""Runs the `test_` functions of the given modules. usage: runner.py PART[.CASE]...

Each case has its own working directory and its own network, mount and process namespaces, so it can use default ports and leaves nothing running.
"""

import importlib
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

CONCURRENT_CASES = 3
CASE_SECONDS = 300
PROGRAMS = {"broker": "BROKER_BIN", "brokerctl": "BROKERCTL_BIN", "bench": "BENCH_BIN"}
UNSHARE = ["unshare", "--net", "--uts", "--mount-proc", "--pid", "--kill-child"]


def cases_of(part: str) -> list[str]:
    if "." in part:
        return [part]
    return [f"{part}.{name.removeprefix('test_')}" for name in vars(importlib.import_module(part)) if name.startswith("test_")]


def environment_in(folder: Path) -> dict[str, str]:
    """Puts the programs on the path, and omits the variables that would configure a broker."""
    (folder / "bin").mkdir()
    for name, variable in PROGRAMS.items():
        (folder / "bin" / name).symlink_to(Path(os.environ[variable]).resolve())
    if "RELEASED_BIN" in os.environ:
        (folder / "bin/released-broker").symlink_to(os.environ["RELEASED_BIN"])
    if "KAFKA_LIBS" in os.environ:
        (folder / "kafka-libs").symlink_to(os.environ["KAFKA_LIBS"])
    return {
        "PATH": f"{folder}/bin:{os.environ['PATH']}",
        "HOME": str(folder),
        "TMPDIR": str(folder),
        "PYTHONPATH": f"{Path(__file__).resolve().parent}:{os.environ['PYTHONPATH']}",
        "PYTHONDONTWRITEBYTECODE": "1",
    }


def run_case(case: str) -> bool:
    part, name = case.split(".")
    script = f"import nodes, {part}; nodes.set_up_network(); {part}.test_{name}()"
    command = ["timeout", "--foreground", "--signal=KILL", str(CASE_SECONDS), *UNSHARE, sys.executable, "-c", script]
    started = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="startup.", dir=os.environ["BROKER_TMP"]) as folder:
        done = subprocess.run(command, cwd=folder, env=environment_in(Path(folder)), input="", capture_output=True, text=True, check=False)
        lines = [f"{'FAILED' if done.returncode else 'ok'} {case} ({time.monotonic() - started:.1f} s)"]
        if done.returncode:
            lines.append(done.stderr or f"exit status {done.returncode}")
            lines += [f"  {log.name}: {line}" for log in sorted(Path(folder).glob("*.log")) for line in log.read_text().splitlines()[-10:]]
    print("\n".join(lines), flush=True)
    return done.returncode == 0


if __name__ == "__main__":
    with ThreadPoolExecutor(CONCURRENT_CASES) as pool:
        outcomes = list(pool.map(run_case, [case for part in sys.argv[1:] for case in cases_of(part)]))
    print(f"{outcomes.count(True)} passed, {outcomes.count(False)} failed")
    sys.exit(0 if all(outcomes) else 1)
