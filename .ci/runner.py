"""Runs the jobs of jobs.toml in parallel, and reports the wall and CPU time of each."""

import os
import re
import signal
import subprocess
import sys
import time
import tomllib
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from mtimes import matching_cache

LOGS = Path("target/ci")
# How many jobs of each kind run at once. Suites mostly wait; one build keeps all cores busy.
SLOTS = {"suite": 3, "build": 1}
# The tiers of jobs that each word on the command line selects. `default` also takes one rotating job.
TIERS = {"quick": ["quick"], "default": ["quick", "default"], "all": ["quick", "default", "rotating", "long"]}
POLL_SECONDS = 0.2
CLEANUP_SECONDS = 30
SKIPPED = re.compile(r"^skipped:|^\d+ passed, \d+ failed, [1-9]\d* skipped", re.MULTILINE)


@dataclass
class Job:
    """One entry of jobs.toml, which documents the fields."""

    name: str
    kind: str
    run: str
    needs: list[str] = field(default_factory=list)
    tier: str = "default"
    slots: int = 1
    timeout: int = 900


@dataclass
class Result:
    status: str
    wall_seconds: float = 0
    cpu_seconds: float = 0


class Running:
    """A job's processes: a session of their own, with output to a log file."""

    def __init__(self, job: Job, isolate: bool) -> None:
        self.job, self.log, self.started, self.timed_out = job, LOGS / f"{job.name}.log", time.monotonic(), False
        command, environment = ["bash", "-euo", "pipefail", "-c", job.run], dict(os.environ)
        if job.kind == "build":
            # With autogroup scheduling, `nice` alone has no effect between sessions.
            command = ["sh", "-c", '{ echo 15 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 15 "$@"', "-", *command]
        elif isolate:
            command = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-", *command]
            environment["COMPAT_DOWNLOAD_NETNS"] = f"/proc/{os.getpid()}/ns/net"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def signal_session(self, number: int) -> None:
        for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
            with suppress(ProcessLookupError):
                if os.getsid(pid) == self.process.pid:
                    os.kill(pid, number)

    def poll(self) -> Result | None:
        """The result once the job has ended; enforces its timeout."""
        elapsed = time.monotonic() - self.started
        pid, wait_status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if not pid:
            if elapsed > self.job.timeout + self.timed_out * CLEANUP_SECONDS:
                self.signal_session(signal.SIGKILL if self.timed_out else signal.SIGTERM)
                self.timed_out = True
            return None
        self.process.returncode = os.waitstatus_to_exitcode(wait_status)
        self.signal_session(signal.SIGKILL)
        if self.timed_out:
            status = "TIMEOUT"
        elif self.process.returncode:
            status = "FAILED"
        else:
            status = "SKIPPED" if SKIPPED.search(self.output()) else "ok"
        return Result(status, elapsed, usage.ru_utime + usage.ru_stime)

    def output(self) -> str:
        return self.log.read_text(errors="replace")


def commit_seed() -> int:
    """A positive number that differs between commits, so that a run can be repeated."""
    commit = subprocess.run(["git", "rev-parse", "HEAD"], stdout=subprocess.PIPE, text=True, check=True).stdout
    return int(commit[:7], 16) + 1


def select(words: list[str], seed: int) -> list[Job]:
    """The jobs and tiers that `words` name, with the jobs they need, in the order of the file."""
    tables = tomllib.loads(Path(__file__).with_name("jobs.toml").read_text())
    defaults = {"build": {"timeout": 3600}, "suite": {"needs": ["release"]}}
    jobs = {name: Job(name, kind, **(defaults[kind] | fields)) for kind, table in tables.items() for name, fields in table.items()}
    wanted: set[str] = set()
    while words:
        word = words.pop()
        if word in TIERS:
            words += [job.name for job in jobs.values() if job.tier in TIERS[word]]
            if word == "default":
                rotating = [job.name for job in jobs.values() if job.tier == "rotating"]
                words.append(rotating[seed % len(rotating)])
                print(f"rotating job of this commit: {words[-1]}")
        elif word not in jobs:
            sys.exit(f"unknown job {word!r}; expected one of: {', '.join([*TIERS, *jobs])}")
        elif word not in wanted:
            wanted.add(word)
            words += jobs[word].needs
    return [job for job in jobs.values() if job.name in wanted]


def startable(waiting: list[Job], running: list[Running], results: dict[str, Result]) -> Job | None:
    """The first ready job of a kind, if there is room for it. Later jobs do not overtake it, so it cannot starve."""
    for kind, slots in SLOTS.items():
        job = next((job for job in waiting if job.kind == kind and all(need in results for need in job.needs)), None)
        if job and job.slots + sum(other.job.slots for other in running if other.job.kind == kind) <= slots:
            return job
    return None


def run(waiting: list[Job], isolate: bool) -> dict[str, Result]:
    running: list[Running] = []
    results: dict[str, Result] = {}
    try:
        while waiting:
            while job := startable(waiting, running, results):
                waiting.remove(job)
                if all(results[need].status == "ok" for need in job.needs):
                    running.append(Running(job, isolate))
                else:
                    results[job.name] = Result("NOT RUN")
            if waiting and not running:
                sys.exit(f"these jobs can never start: {', '.join(job.name for job in waiting)}")
            collect(running, results)
        while running:
            collect(running, results)
    finally:
        for one in running:
            one.signal_session(signal.SIGTERM)
    return results


def collect(running: list[Running], results: dict[str, Result]) -> None:
    time.sleep(POLL_SECONDS)
    for one in list(running):
        if result := one.poll():
            running.remove(one)
            results[one.job.name] = result
            print(f"==== {row(one.job.name, result)}\n{one.output()}", end="", flush=True)


def row(name: str, result: Result) -> str:
    return f"{name:<22} {result.status:<8} {result.wall_seconds:5.0f} s wall {result.cpu_seconds:5.0f} s CPU"


def main() -> int:
    # A handler also undoes an inherited "ignore", which would reach the programs under test.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    seed = int(os.environ.get("CI_SEED") or commit_seed())
    os.environ["CI_SEED"] = str(seed)
    print(f"CI_SEED={seed}")
    started, jobs = time.monotonic(), select(sys.argv[1:] or ["default"], seed)
    isolate = subprocess.run(["unshare", "--net", "true"], stderr=subprocess.DEVNULL, check=False).returncode == 0
    if not isolate:
        print("cannot create network namespaces: suites run one at a time")
        for job in jobs:
            job.slots = SLOTS[job.kind]
    with matching_cache(Path(os.environ["CI_CACHE"], "sources.json")):
        LOGS.mkdir(parents=True, exist_ok=True)
        results = run(jobs, isolate)
    failed = [name for name, result in results.items() if result.status != "ok"]
    total = Result("FAILED" if failed else "ok", time.monotonic() - started, sum(result.cpu_seconds for result in results.values()))
    print("==== summary", *(row(name, result) for name, result in results.items()), row("total", total), sep="\n")
    # Last, because CI services truncate long logs.
    for name in failed:
        if results[name].status != "NOT RUN":
            lines = (LOGS / f"{name}.log").read_text(errors="replace").splitlines()
            failed_checks = [line for line in lines[:-40] if line.startswith("FAILED")][:10]
            print(f"==== end of {name}", *lines[-40:], *failed_checks, sep="\n")
    print(f"jobs: {len(results) - len(failed)} passed, {len(failed)} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
