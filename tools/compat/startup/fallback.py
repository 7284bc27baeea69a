"""Systems that deny io_uring, limit locked memory or lack direct I/O."""

import errno
import json
import sys
from pathlib import Path
from urllib.request import urlopen

from nodes import SMALL_JOURNAL, Node, contains, equal, fails, read_back, round_trip, sh

BROKER = f"broker --data-dir data/node --set shards=3 {SMALL_JOURNAL}"
BENCH = "bench produce --topic load --rate 1000 --consumers 1 --warmup 0s --duration 1s --quiet"


def denying(call: str, error: int) -> str:
    """A command prefix under which the system call fails."""
    rule = {"names": [call], "action": "SCMP_ACT_ERRNO", "errnoRet": error}
    Path("seccomp.json").write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}))
    return f"{sys.executable} -m confine seccomp.json"


def with_memlock(kib: int) -> str:
    """A command prefix that also drops the capabilities to exceed or raise the limit."""
    return f"prlimit --memlock={kib << 10} setpriv --bounding-set=-ipc_lock,-sys_resource"


def serve_and_recover(prefix: str) -> Node:
    node = Node("node", f"{prefix} {BROKER}").ready()
    round_trip("idle")
    sh(f"{prefix} {BENCH}")
    node.kill().start().ready()
    read_back("idle")
    return node


def reports(node: Node, label: str, remedy: str) -> None:
    samples = [line for line in urlopen("http://127.0.0.1:9644/metrics").read().decode().splitlines() if line.startswith("broker_io_backend_info")]
    equal([label in sample for sample in samples], [True] * 3)
    (warning,) = [line for line in node.log.read_text().splitlines() if "fallback" in line]
    contains(warning, label, remedy)


def uses_epoll(prefix: str, remedy: str) -> None:
    contains(sh(f"{prefix} {BROKER} --check"), "epoll", remedy)
    fails(f"{prefix} {BROKER} --set io_backend=io_uring", remedy)
    node = serve_and_recover(prefix)
    reports(node, 'event_loop="epoll"', remedy)
    node.stop()
    Node("unrestricted", BROKER).ready()
    read_back("idle")


def test_setup_fails_with_eperm() -> None:
    uses_epoll(denying("io_uring_setup", errno.EPERM), "seccomp")


def test_setup_fails_with_enosys() -> None:
    uses_epoll(denying("io_uring_setup", errno.ENOSYS), "seccomp")


def test_only_enter_is_denied() -> None:
    uses_epoll(denying("io_uring_enter", errno.EPERM), "seccomp")


def test_low_memlock() -> None:
    uses_epoll(with_memlock(64), "ulimit -l")


def test_memlock_at_the_documented_minimum() -> None:
    """The limit may suffice for only some of the shards."""
    serve_and_recover(with_memlock(512)).stop()


def test_no_direct_io() -> None:
    sh("mkdir data; mount -t ramfs ramfs data")
    fails(f"{BROKER} --set file_io=direct", "direct I/O")
    reports(serve_and_recover(""), 'file_io="buffered"', "ext4 or XFS")
