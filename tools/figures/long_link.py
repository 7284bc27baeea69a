"""Two network namespaces with a delay between them. Needs root, `ip`, and slow-cable from tools/faults, because not every kernel has netem."""

import contextlib
import ctypes
import os
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from machine import Machine

CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)
CURRENT = "/proc/thread-self/ns/net"


def checked(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), f"cannot change the network namespace: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def returning() -> Iterator[None]:
    """Returns to the current namespace at the end."""
    with open(CURRENT) as previous:
        try:
            yield
        finally:
            checked(LIBC.setns(previous.fileno(), CLONE_NEWNET))


@dataclass
class Host:
    """An address, and the descriptor of its namespace. The default is this machine's loopback."""

    address: str = "127.0.0.1"
    namespace: int | None = None

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets and processes that are created meanwhile belong to this host."""
        if self.namespace is None:
            yield
            return
        with returning():
            checked(LIBC.setns(self.namespace, CLONE_NEWNET))
            yield

    def run(self, line: str) -> None:
        with self.entered():
            subprocess.run(line.split(), check=True)


def new_host(stack: contextlib.ExitStack, address: str) -> Host:
    with returning():
        checked(LIBC.unshare(CLONE_NEWNET))
        namespace = os.open(CURRENT, os.O_RDONLY)
    stack.callback(os.close, namespace)
    host = Host(address, namespace)
    host.run("ip link set lo up")
    return host


def connect_ms(client: Host, server: Host) -> float:
    with server.entered(), socket.create_server((server.address, 0)) as listener, client.entered():
        began = time.monotonic()
        socket.create_connection(listener.getsockname(), timeout=10).close()
        return 1000 * (time.monotonic() - began)


def tcp_bytes_per_second(sender: Host, receiver: Host) -> float:
    """The limit of one connection, once its window has grown."""
    buffer = bytearray(1 << 20)

    def send() -> None:
        with contextlib.suppress(ConnectionError), listener.accept()[0] as connection:
            while True:
                connection.sendall(buffer)

    def receive(seconds: int) -> float:
        began, received = time.monotonic(), 0
        while time.monotonic() < began + seconds:
            received += connection.recv_into(buffer)
        return received / (time.monotonic() - began)

    with sender.entered(), socket.create_server((sender.address, 0)) as listener:
        thread = threading.Thread(target=send, daemon=True)
        thread.start()
        with receiver.entered(), socket.create_connection(listener.getsockname(), timeout=10) as connection:
            receive(2)
            rate = receive(2)
        thread.join()
    return rate


@contextlib.contextmanager
def long_link(machine: Machine, round_trip_ms: int, send_buffer_bytes_max: int | None = None) -> Iterator[tuple[Host, Host]]:
    """The hosts at both ends. `send_buffer_bytes_max` replaces the kernel's limit for their TCP sockets."""
    with contextlib.ExitStack() as stack:
        ends = new_host(stack, "10.77.0.1"), new_host(stack, "10.77.0.2")
        # In the namespace of either end, the kernel would accept frames before they are delayed.
        middle = new_host(stack, "")
        for index, end in enumerate(ends):
            middle.run(f"ip link add port{index} up type veth peer name eth0 netns /proc/{os.getpid()}/fd/{end.namespace}")
            end.run(f"ip addr add {end.address}/24 dev eth0")
            end.run("ip link set eth0 up")
            if send_buffer_bytes_max:
                with end.entered(), open("/proc/sys/net/ipv4/tcp_wmem", "w") as limits:
                    limits.write(f"4096 16384 {send_buffer_bytes_max}")
        cable = ["taskset", "-c", machine.client_cores, os.path.join(machine.bin_dir, "slow-cable"), "port0", "port1", "--ms", str(round_trip_ms // 2)]
        with middle.entered():
            # It exits when its input is closed.
            stack.enter_context(subprocess.Popen(cable, stdin=subprocess.PIPE))
        # The first connection also waits for the cable and for ARP.
        if (measured_ms := min(connect_ms(*ends) for _ in range(2))) < round_trip_ms:
            raise RuntimeError(f"the link has a round trip of {measured_ms:.1f} ms instead of {round_trip_ms} ms")
        yield ends
