"""Free ports below the ephemeral range. usage: ports.py

A client that keeps connecting to a closed port of the ephemeral range eventually connects to itself, and then a restarted broker
cannot listen. A port also looks free until its server has started, so all processes of a user take turns on one counter.
"""

import fcntl
import os
import socket
import tempfile

PORTS = range(15_000, 32_000)
# Coprime with the number of ports. It leaves room for servers that also use the ports after their own.
STRIDE = 97


def next_port() -> int:
    """Each port is returned once before any is repeated."""
    path = os.path.join(tempfile.gettempdir(), f"broker-test-ports-{os.getuid()}")
    with open(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600), "r+b") as counter:
        fcntl.flock(counter, fcntl.LOCK_EX)
        index = int.from_bytes(counter.read(4), "big") % len(PORTS)
        counter.seek(0)
        counter.write((index + STRIDE).to_bytes(4, "big"))
    return PORTS[index]


def free() -> int:
    for _ in PORTS:
        port = next_port()
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise OSError(f"no free port from {PORTS.start} to {PORTS[-1]}")


if __name__ == "__main__":
    print(free())
