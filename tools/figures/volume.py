"""A file system with the baseline limits of a common cloud volume. It requires root."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

BYTES_PER_SECOND = 125 << 20
IOPS = 3000
SIZE_BYTES = 12 << 30
CGROUP_V1 = Path("/sys/fs/cgroup/blkio")
CGROUP_V2 = Path("/sys/fs/cgroup")
SECTOR_BYTES = 512


@dataclass
class Volume:
    directory: str
    device: str

    def written_bytes(self) -> int:
        """What the device has written so far, including the file system's metadata."""
        return int(Path("/sys/block", self.device, "stat").read_text().split()[6]) * SECTOR_BYTES


def run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def set_limits(device: str, is_limited: bool) -> None:
    """Limits only this device. In cgroup v1, the root group includes the kernel's writeback; v2 has no limits there."""
    number = Path("/sys/block", device, "dev").read_text().strip()
    limits = {"bps": BYTES_PER_SECOND, "iops": IOPS}
    if CGROUP_V1.is_dir():
        for direction in ("read", "write"):
            for unit, limit in limits.items():
                (CGROUP_V1 / f"blkio.throttle.{direction}_{unit}_device").write_text(f"{number} {limit if is_limited else 0}")
        return
    own = Path("/proc/self/cgroup").read_text().strip().removeprefix("0::/")
    values = [f"{direction}{unit}={limit if is_limited else 'max'}" for direction in "rw" for unit, limit in limits.items()]
    (CGROUP_V2 / own / "io.max").write_text(" ".join([number, *values]))


@contextlib.contextmanager
def throttled_volume(folder: str) -> Iterator[Volume]:
    """An empty ext4 on a loop device, whose image is in `folder`."""
    image, directory = Path(folder, "volume.img"), Path(folder, "volume")
    with contextlib.ExitStack() as stack:
        with image.open("wb") as file:
            stack.callback(image.unlink)
            os.posix_fallocate(file.fileno(), 0, SIZE_BYTES)
        device = run("losetup", "--find", "--show", "--direct-io=on", str(image))
        stack.callback(run, "losetup", "--detach", device)
        run("mkfs.ext4", "-q", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", device)
        directory.mkdir()
        stack.callback(directory.rmdir)
        run("mount", device, str(directory))
        stack.callback(run, "umount", str(directory))
        volume = Volume(str(directory), Path(device).name)
        stack.callback(set_limits, volume.device, False)
        set_limits(volume.device, True)
        yield volume
