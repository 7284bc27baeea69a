"""Runs the binaries that the manual describes, in the environment that `run` sets up."""

import argparse
import os
import subprocess
from pathlib import Path

from broker import environment

REPO = Path(__file__).resolve().parents[2]
PROGRAMS = ("broker", "brokerctl", "bench")
TIMEOUT_SECONDS = 60
SMALL_BROKER = ("--memory", "256M", "--set", "shards=1", "--set", "journal_file_bytes=4M", "--set", "offsets_topic_num_partitions=1",
                "--set", "group_initial_rebalance_delay_ms=0")


def set_up(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Parses the command line, puts the binaries on the path, and enters the scratch directory."""
    if "RELEASE_DIR" not in os.environ:
        parser.error("start this program with tools/docs/run")
    parser.add_argument("binaries", nargs="?", type=Path, default=os.environ["RELEASE_DIR"], help="default: target/release")
    arguments = parser.parse_args()
    directory = arguments.binaries.resolve()
    if missing := [name for name in PROGRAMS if not (directory / name).is_file()]:
        parser.error(f"{directory} lacks {', '.join(missing)}; run cargo build --release")
    os.environ.update(PATH=f"{directory}:{os.environ['PATH']}", BROKER_BIN=str(directory / "broker"))
    os.chdir(os.environ["BROKER_TMP"])
    return arguments


def run(*command: str, stdin: str = "", cwd: str = ".") -> subprocess.CompletedProcess[str]:
    # Unlike subprocess, timeout(1) also ends the children of a shell.
    limited = ["timeout", "--verbose", "--kill-after=5", str(TIMEOUT_SECONDS), *command]
    return subprocess.run(limited, input=stdin, cwd=cwd, env=environment(), capture_output=True, text=True, errors="replace", check=False)


def output(*command: str, stdin: str = "") -> str:
    """The output of a command that must succeed."""
    result = run(*command, stdin=stdin)
    if result.returncode:
        raise RuntimeError(f"{' '.join(command)}: {result.stderr}")
    return result.stdout
