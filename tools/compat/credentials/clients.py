"""The clients, and the common parts of their configurations."""

import functools
import subprocess
from pathlib import Path

from checks import BROKER, JAVA, Outcome, Settings, accepted, properties, rejected, run

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
JAAS_FILE = Path("probe.jaas")


@functools.cache
def jvm() -> subprocess.Popen[str]:
    """It exits when its standard input is closed."""
    JAAS_FILE.touch()
    with open("probe.log", "w") as log:
        command = [*JAVA, f"-Djava.security.auth.login.config={JAAS_FILE}", "Probe"]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)


def probe(*words: object) -> Outcome:
    process = jvm()
    assert process.stdin and process.stdout
    print(*words, sep="\t", file=process.stdin, flush=True)
    status, _, text = process.stdout.readline().strip().partition(" ")
    return Outcome(status == "ok", text)


def java(settings: Settings) -> Outcome:
    return probe("topics", properties(settings))


def brokerctl(settings: Settings, command: str = "topic list", stdin: str = "", **variables: str) -> Outcome:
    return run(f"{BROKER.with_name('brokerctl')} --command-config {properties(settings)} {command}", stdin, **variables)


def bench(settings: Settings, **variables: str) -> Outcome:
    load = "--rate 20 --duration 1s --warmup 0s --partitions 2 --connections 2 --quiet"
    return run(f"{BROKER.with_name('bench')} produce --command-config {properties(settings)} {load}", "", **variables)


def both_accepted(what: str, settings: Settings, text: str = "") -> None:
    for client in (java, brokerctl):
        accepted(f"{what} ({client.__name__})", client(settings), text)


def both_rejected(what: str, settings: Settings, *reasons: str) -> None:
    for client in (java, brokerctl):
        rejected(f"{what} ({client.__name__})", client(settings), *reasons)


def login(user: str, password: str, mechanism: str = "PLAIN") -> dict[str, object]:
    module = PLAIN if mechanism == "PLAIN" else SCRAM
    return {"sasl.mechanism": mechanism, "sasl.jaas.config": f'{module} username="{user}" password="{password}";'}
