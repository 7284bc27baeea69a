"""Executes the `sh` blocks of a page in one shell, as walk.toml describes."""

import os
import re
import signal
import subprocess
import tempfile
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from pages import Outcome, Page
from programs import REPO

from broker import environment

HERE = Path(__file__).parent
PLANS = tomllib.loads((HERE / "walk.toml").read_text())
PAGE_SECONDS = 300


@dataclass
class Plan:
    """A page's table in walk.toml."""

    setup: str | None = None
    files: dict[str, str] = field(default_factory=dict)
    before: dict[str, str] = field(default_factory=dict)
    expect: dict[str, str] = field(default_factory=dict)
    replace: dict[str, str] = field(default_factory=dict)
    elsewhere: dict[str, str] = field(default_factory=dict)

    def adapt(self, text: str) -> str:
        for old, new in {**self.replace, **PLANS["all"]["replace"]}.items():
            text = text.replace(old, new)
        return text

    def runs_here(self, statement: str) -> bool:
        return not any(re.search(pattern, statement) for pattern in [*self.elsewhere, *PLANS["all"]["elsewhere"]])

    def error(self, step: str, status: str, output: str) -> str:
        if status != "0":
            return f"exit code {status}: {output.strip()[-2000:]}"
        missing = [wanted for pattern, wanted in self.expect.items() if re.search(pattern, step) and not re.search(wanted, output, re.MULTILINE)]
        return f"the output lacks {missing}: {output.strip()[-2000:]}" if missing else ""

    def stale_entries(self, statements: list[str]) -> list[str]:
        patterns = [*self.before, *self.expect, *self.elsewhere, *map(re.escape, self.replace)]
        return [pattern for pattern in patterns if not any(re.search(pattern, statement) for statement in statements)]


def default_setup(page: Page) -> str:
    creates_orders = re.search(r'topic create orders|"name": "orders"', "".join(page.blocks("sh")))
    return "single_node" if creates_orders else "single_node && brokerctl topic create orders"


def steps_of(page: Page, plan: Plan) -> list[str]:
    """The page's statements with their preparations."""
    steps, pending = [], dict(plan.before)
    for statement in filter(plan.runs_here, page.statements()):
        steps += [pending.pop(pattern) for pattern in list(pending) if re.search(pattern, statement)]
        steps.append(plan.adapt(statement))
    return [default_setup(page) if plan.setup is None else plan.setup or "true", *steps] if steps else []


def run_shell(steps: list[str], directory: Path) -> str:
    """Returns the shell's output, in which each step ends with its exit status. Kills whatever it leaves running."""
    script = "".join(f"{step}\nend_step $?\n" for step in steps)
    (directory / "walk.sh").write_text(f". {HERE}/prelude.sh\n" + script.replace("{directory}", str(directory)))
    with (directory / "walk.out").open("w+", errors="replace") as output:
        shell = subprocess.Popen(["timeout", "--signal=KILL", str(PAGE_SECONDS), "unshare", "--net", "bash", "walk.sh"], cwd=directory, env={**environment(), "HOME": str(directory)},
                                 stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
        try:
            os.waitid(os.P_PID, shell.pid, os.WEXITED | os.WNOWAIT)
        finally:
            # The shell is not reaped yet, so its process group's id cannot have been reused.
            os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()
        output.seek(0)
        return output.read()


def executed(page: Page) -> list[Outcome]:
    plan = Plan(**PLANS.get(str(page.path.relative_to(REPO)), {}))
    if stale := plan.stale_entries(page.statements()):
        return [Outcome(pattern, "no statement matches this entry of walk.toml") for pattern in stale]
    if not (steps := steps_of(page, plan)):
        return []
    with tempfile.TemporaryDirectory(dir=".", ignore_cleanup_errors=True) as name:
        directory = Path(name).resolve()
        for language, file in plan.files.items():
            (directory / file).write_text(plan.adapt(page.blocks(language)[0]).replace("{directory}", str(directory)))
        *ended, rest = re.split(r"\n@@walk (\d+)\n", run_shell(steps, directory))
    errors = [plan.error(*result) for result in zip(steps, ended[1::2], ended[::2], strict=False)]
    if len(errors) < len(steps):
        errors.append(f"did not end within the page's {PAGE_SECONDS} s: {rest.strip()[-2000:]}")
    return [Outcome(step, error) for step, error in zip(steps, errors, strict=False)]
