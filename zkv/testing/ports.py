"""Free ports, each reserved by a file lock, so that clusters that run side by side never use the same one.

They are below the range for outgoing connections (32,768 and up on Linux). Otherwise an outgoing connection could take
the port of a node that is being restarted.
"""

import fcntl
import os
import random
import tempfile
from io import FileIO
from pathlib import Path
from types import TracebackType
from typing import Self

from zkv.errors import StartError
from zkv.local.ports import is_free
from zkv.net.own_descriptors import kept_from_forks

_FIRST, _LAST = 20_000, 32_000


class ClaimedPorts:
    """Ports of 127.0.0.1 that no other process reserves until `release`.

    `beside`: distances from each of the `count` ports at which a further port is reserved.
    """

    def __init__(self, count: int, *, beside: tuple[int, ...] = ()) -> None:
        self.ports: list[int] = []
        self._locks: list[FileIO] = []
        self._lock_dir = Path(tempfile.gettempdir()) / f"zkv-ports-{os.getuid()}"
        self._lock_dir.mkdir(exist_ok=True)
        candidates = random.sample(range(_FIRST, _LAST), k=_LAST - _FIRST)
        for port in candidates:
            if len(self.ports) == count:
                break
            locks = self._lock([port, *(port + distance for distance in beside)])
            if locks:
                self._locks += locks
                self.ports.append(port)
        if len(self.ports) < count:
            self.release()
            raise StartError(f"there are no {count} free ports from {_FIRST} to {_LAST}")

    def release(self) -> None:
        """Release the ports. The lock files stay: if one were deleted, two processes could lock the same port."""
        while self._locks:
            _unlock(self._locks.pop())

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release()

    def _lock(self, ports: list[int]) -> list[FileIO]:
        """Lock the files of all these ports, and return them; [] if one port is locked or in use."""
        locks: list[FileIO] = []
        for port in ports:
            descriptor = os.open(self._lock_dir / str(port), os.O_CREAT | os.O_RDWR | os.O_CLOEXEC, 0o600)
            lock = FileIO(descriptor, closefd=False)  # the port stays reserved if this object is collected
            locks.append(kept_from_forks(lock))
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                break
            if not is_free(port):
                break
        else:
            return locks
        for lock in locks:
            _unlock(lock)
        return []


def _unlock(lock: FileIO) -> None:
    descriptor = lock.fileno()
    lock.close()
    os.close(descriptor)
