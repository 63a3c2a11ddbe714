"""The main module of a worker process. Its standard output is a socket to the gateway.

The kernel ends the process when a request has used its CPU time, and when the gateway has ended. So neither depends on
the code that runs.
"""

import fcntl
import os
import resource
import signal
import socket
import sys
from contextlib import suppress
from typing import Any, Final

import msgspec

from zkv.gateway.redis.commands.scripts import messages as m
from zkv.gateway.redis.commands.scripts.lua_states import Engine
from zkv.net import machine

_NICE: Final = 5  # the gateway comes first; with much more, scripts would hardly run on a busy machine
_EXTENSION_S: Final = 0.01  # of the timer, at least
_CONVERSION_S: Final = 0.000_05  # is spared for each question, whose words and reply pass between Lua and Python


class _Timer:
    """Limits the CPU time of a request. Time for questions does not count: it depends on the load of the machine."""

    def __init__(self, seconds: float) -> None:
        self._began_s = machine.thread_cpu_s()
        self._end_s = self._began_s + seconds
        self._spared_s = 0.0
        signal.setitimer(signal.ITIMER_PROF, seconds)

    def spare(self, since_s: float) -> None:
        """Extend the limit by the CPU time used since `since_s`. Small extensions wait until they add up to 10 ms."""
        now_s = machine.thread_cpu_s()
        self._spared_s += now_s - since_s + _CONVERSION_S
        if self._spared_s >= _EXTENSION_S:
            self._end_s, self._spared_s = self._end_s + self._spared_s, 0.0
            signal.setitimer(signal.ITIMER_PROF, max(self._end_s - now_s, 1e-6))

    def stop(self) -> float:
        """Cancel the limit, and return the CPU time that the request has used, including that for questions."""
        signal.setitimer(signal.ITIMER_PROF, 0)
        return machine.thread_cpu_s() - self._began_s


class _Gateway:
    """The socket to the gateway. The process exits when it is closed."""

    def __init__(self) -> None:
        self._socket = socket.socket(fileno=1)
        self._input = open(1, "rb", closefd=False)  # noqa: SIM115
        self._unsent = b""
        self.timer = _Timer(0)

    def receive(self) -> tuple[Any, float]:
        """Wait for the next message, and return it with the CPU seconds that it grants. Exits if the socket closes."""
        header = self._input.read(m.HEADER.size)
        if len(header) < m.HEADER.size:
            os._exit(0)
        size, seconds = m.HEADER.unpack(header)
        return m.decode_in_worker(self._input.read(size)), seconds

    def send(self, message: m.Question | m.Outcome, used_s: float) -> None:
        """Send a message, after the statements that are not sent yet."""
        self._add(message, used_s)
        self._socket.sendall(self._unsent)
        self._unsent = b""

    def _add(self, message: m.Question | m.Outcome, used_s: float) -> None:
        data = m.encode(message)
        self._unsent += m.HEADER.pack(len(data), used_s) + data

    def ask(self, question: m.Question) -> m.Answer:
        """Send a question and wait for its answer. A Statement is only buffered, until the next other message."""
        since_s, answer = machine.thread_cpu_s(), m.NO_ANSWER
        if type(question) is m.Statement:
            self._add(question, 0)
        else:
            self.send(question, 0)
            answer = self.receive()[0]
        self.timer.spare(since_s)
        return answer


def _confine(settings: m.Settings) -> None:
    signals = (signal.SIGPROF, signal.SIGIO, signal.SIGPIPE)
    for number in signals:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, signals)
    # The standard input is a pipe to which the gateway never writes. On Linux, its end sends SIGIO, which is fatal.
    with suppress(OSError):
        fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
        fcntl.fcntl(0, fcntl.F_SETFL, os.O_ASYNC)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError, OSError):  # the limit is already lower, or the system has none
        resource.setrlimit(resource.RLIMIT_AS, (settings.address_bytes, settings.address_bytes))


def main() -> None:
    """Run the gateway's requests and send their outcomes, until the gateway ends or a request exceeds a limit.

    The only argument of the process has the settings, as JSON. The limits that end it are CPU time and memory.
    """
    settings = msgspec.json.decode(sys.argv[1], type=m.Settings)
    _confine(settings)
    gateway = _Gateway()
    engine = Engine(settings, gateway.ask)
    os.nice(_NICE)
    try:
        while True:
            request, seconds = gateway.receive()
            gateway.timer = _Timer(seconds)
            outcome = engine.handle(request)
            gateway.send(outcome, gateway.timer.stop())
    except MemoryError:
        os._exit(m.OUT_OF_MEMORY_STATUS)


if __name__ == "__main__":
    main()
