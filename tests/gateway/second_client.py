"""A client that keeps asking a gateway process while a test misuses it, and what the process costs meanwhile."""

import resource
import socket
import threading
import time
from pathlib import Path
from typing import Self

MEMORY_CAP_BYTES = 2**30
_PAUSE_S = 0.005
_REPLY_S = 60.0


def cap_memory(pid: int) -> None:
    """Let allocations of the process fail above MEMORY_CAP_BYTES."""
    resource.prlimit(pid, resource.RLIMIT_DATA, (MEMORY_CAP_BYTES, MEMORY_CAP_BYTES))


def peak_bytes(pid: int) -> int:
    """The most memory that the process has had."""
    return 1024 * int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0])


def loop_cpu_s(pid: int) -> float:
    """The CPU time of the thread with the event loop. Other processes of a busy machine do not change it."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


class SecondClient(threading.Thread):
    """Sends `request` again and again, and expects a reply that ends with `reply`.

    `waits_s`: the time until each reply. `stall_s`: the most CPU time that the event loop has used during one of them.
    """

    def __init__(self, pid: int, port: int, request: bytes, reply: bytes) -> None:
        super().__init__(daemon=True)
        self.waits_s: list[float] = []
        self.stall_s = 0.0
        self.error: OSError | None = None
        self._pid, self._request, self._reply = pid, request, reply
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=_REPLY_S)
        self._is_ending = threading.Event()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_ending.set()
        self.join()
        self._socket.close()

    @property
    def p99_s(self) -> float:
        return sorted(self.waits_s)[len(self.waits_s) * 99 // 100]

    def run(self) -> None:
        try:
            self._ask()
            while not self._is_ending.wait(_PAUSE_S):
                self._ask()
        except OSError as error:
            self.error = error

    def _ask(self) -> None:
        began_s, received = time.monotonic(), b""
        self._socket.sendall(self._request)
        cpu_s = loop_cpu_s(self._pid)
        while not received.endswith(self._reply):
            received += (part := self._socket.recv(4_096))
            if not part:
                raise ConnectionError(f"closed after {received[:200]!r}")
        self.waits_s.append(time.monotonic() - began_s)
        self.stall_s = max(self.stall_s, loop_cpu_s(self._pid) - cpu_s)
