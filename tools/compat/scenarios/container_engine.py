"""podman, its API socket and Docker Compose, for container.py."""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from patience import wait_until

IMAGE = "localhost/broker"
TIMEOUT_SECONDS = 120


class Failed(Exception):
    """A command has exited with an error. The message is its output."""


def run(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != 0:
        raise Failed(f"{command[0]} exited with {done.returncode}: {done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout.strip()


def succeeds(*command: str | Path) -> bool:
    try:
        run(*command)
    except Failed:
        return False
    return True


class Container:
    def __init__(self, name: str) -> None:
        self.name = name

    def inspect(self, field: str) -> str:
        return run("podman", "inspect", f"--format={{{{{field}}}}}", self.name)

    def logs(self) -> str:
        return subprocess.check_output(["podman", "logs", self.name], stderr=subprocess.STDOUT, text=True)

    def shell(self, script: str) -> str:
        return run("podman", "exec", self.name, "sh", "-ec", script)

    def is_healthy(self) -> bool:
        if succeeds("podman", "healthcheck", "run", self.name):
            return True
        assert self.inspect(".State.Running") == "true", f"{self.name} has exited"
        return False

    def wait_until_healthy(self) -> None:
        wait_until(f"{self.name} is healthy", self.is_healthy, TIMEOUT_SECONDS)

    def stop(self) -> None:
        run("podman", "stop", "--time=60", self.name)
        assert self.inspect(".State.ExitCode") == "0", f"{self.name} did not stop cleanly"


def create(*options: str, command: Sequence[str] = ()) -> Container:
    return Container(run("podman", "create", "--pull=never", *options, IMAGE, *command))


def start(*options: str, command: Sequence[str] = ()) -> Container:
    """A healthy container, with small journals."""
    container = create("--env=BROKER_JOURNAL_FILE_BYTES=4M", *options, command=command)
    run("podman", "start", container.name)
    container.wait_until_healthy()
    return container


def containers() -> list[Container]:
    return [Container(name) for name in run("podman", "ps", "--all", "--sort=names", "--format={{.Names}}").split()]


@contextmanager
def api_socket() -> Iterator[None]:
    """Serves Docker's API at DOCKER_HOST."""
    url = os.environ["DOCKER_HOST"] = "unix:///run/podman.sock"
    with subprocess.Popen(["podman", "--log-level=fatal", "system", "service", "--time=0", url]) as service:
        try:
            wait_until("podman's API responds", lambda: succeeds("podman", f"--url={url}", "version"), TIMEOUT_SECONDS)
            yield
        finally:
            # On SIGTERM, it would wait for the log streams of removed containers.
            service.kill()


def compose_up(*files: Path) -> None:
    run("docker-compose", "--project-name=test", *(f"--file={file}" for file in files), "up", "--detach", "--pull=never")
