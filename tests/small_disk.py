"""A small file system that a test can fill."""

import errno
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest


class SmallDisk:
    """A tmpfs mounted at `path`. Skips the test if that is impossible."""

    def __init__(self, path: Path, *, mebibytes: int) -> None:
        if os.geteuid() != 0 or sys.platform != "linux":
            pytest.skip("only root on Linux can mount a small disk")
        self.path = path
        path.mkdir()
        command = ["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "zkv-test", str(path)]
        mounted = subprocess.run(command, check=False, capture_output=True, text=True)
        if mounted.returncode:
            pytest.skip(f"no small disk can be mounted here: {mounted.stderr.strip()}")
        self._filler = path / "filler"

    def fill(self, *, left: int) -> None:
        """Allocate space until only `left` bytes are free."""
        with self._filler.open("ab") as file:
            while (size := shutil.disk_usage(self.path).free - left) > 0:
                try:
                    os.posix_fallocate(file.fileno(), self._filler.stat().st_size, size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:  # a node has used some of the space meanwhile
                        raise
                else:
                    return

    def make_room(self) -> None:
        """Free the space that `fill` has allocated."""
        self._filler.unlink()

    def unmount(self) -> None:
        """Unmount it. Processes with open files there keep them."""
        subprocess.run(["umount", "-l", str(self.path)], check=True)
