"""A client that keeps asking a gateway process while a test misuses it, and what the process costs meanwhile."""

import mmap
import resource
import select
import socket
import statistics
import threading
import time
from pathlib import Path
from typing import Self

MEMORY_CAP_BYTES = 2**30
_PAUSE_S = 0.005
_REPLY_S = 60.0
_LOOK_MS = 5  # between two readings of the loop's CPU time while a reply is missing
_REFERENCE_S = 0.003  # the CPU time of `_reference_work` on a usual, idle machine
_SCALED_FROM_S = 0.05  # a shorter stall is not worth the reference work


def cap_memory(pid: int) -> None:
    """Let allocations of the process fail above MEMORY_CAP_BYTES."""
    resource.prlimit(pid, resource.RLIMIT_DATA, (MEMORY_CAP_BYTES, MEMORY_CAP_BYTES))


def peak_bytes(pid: int) -> int:
    """The most memory that the process has had."""
    return 1024 * int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0])


def loop_cpu_s(pid: int) -> float:
    """The CPU time of the thread with the event loop."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


def slowdown() -> float:
    """How many times more CPU time work takes now than on a usual, idle machine; at least 1."""
    return max(statistics.median(_reference_work() for _ in range(5)) / _REFERENCE_S, 1.0)


def _reference_work() -> float:
    """Interpret code and fill fresh memory, as a gateway does. Returns the CPU time."""
    began_s = time.thread_time()
    sorted({str(number): number for number in range(10_000)})
    with mmap.mmap(-1, 2**20, flags=mmap.MAP_PRIVATE) as memory:
        memory.write(bytes(len(memory)))
    return time.thread_time() - began_s


class SecondClient(threading.Thread):
    """Sends `request` again and again, and expects a reply that ends with `reply`. `waits_s`: the time until each.

    `stall_s`: the most CPU time that the event loop has used while one reply was missing, divided by the `slowdown` at
    that time. It shows how long the loop was held only if the request needs no node.
    """

    def __init__(self, pid: int, port: int, request: bytes, reply: bytes) -> None:
        super().__init__(daemon=True)
        self.waits_s: list[float] = []
        self.stall_s = 0.0
        self.error: OSError | None = None
        self._pid, self._request, self._reply = pid, request, reply
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=_REPLY_S)
        self._input = select.poll()
        self._input.register(self._socket, select.POLLIN)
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
        began_s, received, stall_s = time.monotonic(), b"", 0.0
        self._socket.sendall(self._request)
        while not received.endswith(self._reply):
            stall_s += self._wait_for_input(began_s + _REPLY_S)
            received += (part := self._socket.recv(4_096))
            if not part:
                raise ConnectionError(f"closed after {received[:200]!r}")
        self.waits_s.append(time.monotonic() - began_s)
        if stall_s > self.stall_s:
            self.stall_s = max(self.stall_s, stall_s / slowdown() if stall_s > _SCALED_FROM_S else stall_s)

    def _wait_for_input(self, end_s: float) -> float:
        """Returns the CPU time that the loop has used before the input.

        A reading counts only if there is still no input after it: on a busy machine, this thread can run much later.
        """
        if self._input.poll(1):
            return 0.0
        first_s = last_s = reading_s = loop_cpu_s(self._pid)
        while not self._input.poll(_LOOK_MS):
            if time.monotonic() > end_s:
                raise TimeoutError(f"no reply to {self._request!r} within {_REPLY_S:g} s")
            last_s, reading_s = reading_s, loop_cpu_s(self._pid)
        return last_s - first_s
