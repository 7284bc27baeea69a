"""Commands, their outcomes, and the report."""

import itertools
import os
import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from broker import Report, environment

Settings = Mapping[str, object]

IS_REFERENCE = bool(os.environ.get("REFERENCE"))
DEADLINE_SECONDS = 60
BROKER = Path(os.environ["BROKER_BIN"])
JAVA = ["java", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Djava.security.krb5.conf=krb5.conf"]

report = Report("credentials")
serials = itertools.count(1)


@dataclass
class Outcome:
    is_ok: bool
    text: str

    def required(self) -> str:
        """The output of a step that later checks depend on."""
        if not self.is_ok:
            raise RuntimeError(self.text)
        return self.text


def run(command: str, stdin: str = "", **variables: str) -> Outcome:
    try:
        done = subprocess.run(shlex.split(command), check=False, input=stdin, text=True, errors="replace", capture_output=True,
                              env=environment() | variables, timeout=DEADLINE_SECONDS)
    except subprocess.TimeoutExpired as error:
        raise RuntimeError(f"{command} did not exit; its output: {error.stdout!r} {error.stderr!r}") from None
    return Outcome(done.returncode == 0, done.stdout + done.stderr)


def accepted(what: str, outcome: Outcome, text: str = "") -> bool:
    holds = outcome.is_ok and text in outcome.text
    return report.check(holds, what if holds else f"{what}: expected success with {text!r}, got {outcome}")


def rejected(what: str, outcome: Outcome, *reasons: str) -> None:
    """The failure must give one of the reasons, so that a broken setup cannot pass."""
    holds = not outcome.is_ok and any(reason.lower() in outcome.text.lower() for reason in reasons)
    report.check(holds, f"rejects {what}" if holds else f"rejects {what}: expected one of {reasons}, got {outcome}")


def properties(settings: Settings) -> str:
    """Writes a new properties file, and returns its path."""
    path = Path(f"{next(serials)}.properties").absolute()
    lines = (f"{name}={value}".replace("\\", "\\\\").replace("\n", " \\\n  ") for name, value in settings.items())
    path.write_text("".join(one if one.isascii() else f"\\u{ord(one):04x}" for one in "\n".join(lines)) + "\n")
    return str(path)
