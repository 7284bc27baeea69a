"""The commands of docs/security.md, copied line by line into a shell, end with a secured broker. usage: security_walk.py REPOSITORY

Files that the page shows are written as they stand there. The programs are those in the folder of BROKER_BIN.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import readme_walk

SECTION = "Securing a new broker"
START = "broker --config broker.toml"
START_SECONDS = 60.0
STOP_SECONDS = 60.0

# What the output of a line shows.
EXPECTED = [
    (r"brokerctl topic create", r"orders: created"),
    (r"brokerctl user set alice", r"user 'alice': password set"),
    (r"brokerctl acl add User:bob", r"2 ACLs added"),
    (r"consume orders", r"^(\d+\n){10}$"),
]


def blocks(page: str) -> list[tuple[str, str]]:
    """Language and text of each block of the walk."""
    section = re.search(rf"^## {SECTION}\n(.*?)^## ", page, re.MULTILINE | re.DOTALL)
    if section is None:
        sys.exit(f"docs/security.md has no section '{SECTION}'")
    return re.findall(r"^```(\w+)\n(.*?)^```$", section.group(1), re.MULTILINE | re.DOTALL)


def start(folder: Path) -> subprocess.Popen[bytes]:
    command = ["bash", "-c", f"exec {START} --ready-file ready"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("BROKER_")}
    with open(folder / "log", "wb") as log:
        broker = subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    deadline = time.monotonic() + START_SECONDS
    while not (folder / "ready").exists():
        if broker.poll() is not None or time.monotonic() > deadline:
            broker.kill()
            sys.exit("the broker did not start:\n" + (folder / "log").read_text()[-3000:])
        time.sleep(0.05)
    return broker


def certificate_days(folder: Path) -> float:
    """How long the certificate is good for, as the broker's metrics say."""
    address = json.loads((folder / "ready").read_text())["admin"]
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=10) as answer:
        metrics = answer.read().decode()
    found = re.search(r"^broker_certificate_expiry_seconds\{.*\} (\S+)$", metrics, re.MULTILINE)
    return float(found.group(1)) / 86_400 if found else 0.0


def secrets_in(folder: Path) -> list[str]:
    """Passwords of the walk that the broker has written anywhere."""
    written = [folder / "log", *(path for path in (folder / "data").rglob("*") if path.is_file())]
    passwords = [b"admin-secret", b"alice-secret", b"bob-secret"]
    return [f"{path.relative_to(folder)} has the password {password.decode()}" for path in written for password in passwords if password in path.read_bytes()]


def main() -> None:
    repository = Path(sys.argv[1])
    page = blocks((repository / "docs/security.md").read_text())
    if not readme_walk.own_network():
        readme_walk.check_ports()
    os.environ["PATH"] = f"{Path(os.environ['BROKER_BIN']).parent}:{os.environ['PATH']}"
    failures: list[str] = []
    commands = 0
    with tempfile.TemporaryDirectory(prefix="security.", dir=os.environ.get("BROKER_TMP")) as name:
        folder = Path(name)
        broker = None
        wanted = list(EXPECTED)
        for language, text in page:
            if language == "toml":
                (folder / "broker.toml").write_text(text)
            elif language == "properties":
                (folder / "admin.properties").write_text(text)
            elif text.strip() == START:
                broker = start(folder)
            else:
                lines = [line for line in text.splitlines() if line.strip()]
                commands += len(lines)
                results = readme_walk.run(lines, str(folder))
                if len(results) != len(lines):
                    failures.append(f"the shell ended in line {len(results) + 1} of {len(lines)}")
                for line, (code, output) in zip(lines, results):
                    print(f"$ {line}\n{output.rstrip()}")
                    if code != 0:
                        failures.append(f"'{line}' ended with {code}")
                    for command, pattern in wanted:
                        if re.search(command, line):
                            wanted.remove((command, pattern))
                            if not re.search(pattern, output):
                                failures.append(f"'{line}' does not show {pattern}")
                            break
        if broker is None:
            sys.exit(f"docs/security.md does not say '{START}'")
        days = certificate_days(folder)
        if not 363 < days <= 365:
            failures.append(f"the certificate is good for {days} days")
        broker.send_signal(signal.SIGINT)
        if broker.wait(STOP_SECONDS) != 0:
            failures.append(f"the broker ended with {broker.returncode}")
        failures += secrets_in(folder)
    failures += [f"no line of docs/security.md fits {command}" for command, _ in wanted]
    for failure in failures:
        print(f"FAILED {failure}")
    print(f"{commands - len(failures)} of {commands} commands passed")
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
