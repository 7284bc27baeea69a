"""The disk's limit for writing each byte once: synced direct appends to many files."""

import mmap
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from machine import Machine, settle

SECONDS = 4
# Like a segment's, the space is allocated ahead of the writes.
PREALLOCATED_BYTES = 256 << 20


def append_until(deadline: float, path: str, write_bytes: int) -> int:
    """Returns the number of bytes written."""
    descriptor = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)
    with open(descriptor, "wb", buffering=0) as file, mmap.mmap(-1, write_bytes) as aligned:
        aligned.write(os.urandom(write_bytes))
        os.posix_fallocate(descriptor, 0, PREALLOCATED_BYTES)
        while time.monotonic() < deadline:
            file.write(aligned)
        return file.tell()


def synced_write_rate(machine: Machine, files: int, write_bytes: int) -> float:
    """Bytes per second, with one write in flight per file."""
    with tempfile.TemporaryDirectory(dir=machine.folder) as folder, ThreadPoolExecutor(files) as pool:
        began = time.monotonic()
        writers = [pool.submit(append_until, began + SECONDS, os.path.join(folder, str(index)), write_bytes) for index in range(files)]
        rate = sum(writer.result() for writer in writers) / (time.monotonic() - began)
    settle()
    return rate
