"""Runs the command of this process several times, for `zkv node --nodes` and `zkv gateway --workers`.

Each child gets the same command line, and its `Place` in a variable. The parent passes SIGHUP on, and SIGTERM and
SIGINT as SIGTERM. It restarts a child after a crash, with the pauses of `restarter`. The standard input of a child is a
pipe from the parent, so the child notices the parent's end, even by SIGKILL.
"""

import json
import logging
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from threading import Thread
from typing import Final, NamedTuple

from zkv.exit_codes import Exit, may_restart
from zkv.server.restarter import STABLE_S, next_pause_s, outcome_of

PROCESSES_MAX: Final = 64
NOT_NEEDED: Final = 3  # the status of a child that has ended as planned; after 0, the parent starts it again
_VARIABLE: Final = "_ZKV_PLACE"

log = logging.getLogger("zkv")


class Place(NamedTuple):
    """The number of a process among `total`, from 1. `directory` is a temporary one that they share, or ""."""

    number: int = 1
    total: int = 1
    directory: str = ""


ALONE: Final = Place()


def join_parent() -> Place:
    """Return the place of this process, or ALONE if it is no child. From now on, a child ends with its parent."""
    if _VARIABLE not in os.environ:
        return ALONE
    place = Place(*json.loads(os.environ[_VARIABLE]))
    Thread(target=_end_with_parent, args=(place,), name="parent", daemon=True).start()
    return place


def _end_with_parent(place: Place) -> None:
    os.read(0, 1)
    if place.directory:
        shutil.rmtree(place.directory, ignore_errors=True)
    os._exit(Exit.FAILED)


class _Child:
    """One place of the group. It has a running `process`, or else waits until `start_s`."""

    def __init__(self, name: str, place: Place) -> None:
        self.name = name
        self.process: subprocess.Popen[bytes] | None = None
        self.start_s = 0.0
        self.is_restarted = False
        self._environment = {**os.environ, _VARIABLE: json.dumps(place)}
        self._pause_s = 0.0

    def start(self, pipe: int) -> None:
        self.start_s = time.monotonic()
        command = [sys.executable, *sys.orig_argv[1:]]
        try:  # in a process group of its own, so that Ctrl-C reaches it only once
            self.process = subprocess.Popen(command, stdin=pipe, env=self._environment, process_group=0)
        except OSError as error:
            self.start_later(f"cannot be started: {error.strerror}")

    def start_later(self, outcome: str) -> None:
        self._pause_s = next_pause_s(self._pause_s, time.monotonic() - self.start_s)
        self.process, self.start_s = None, time.monotonic() + self._pause_s
        self.is_restarted = True
        log.warning("%s: %s; restarting in %.1f s", self.name, outcome, self._pause_s)


class ProcessGroup:
    """The parent of one child for each name.

    A child whose exit status asks for an operator is not restarted. Wrong settings within STABLE_S of the start stop
    all children. An unusable data directory never does, since the others have their own.

    With `is_one_server`, an error in a child's first run stops all. A failed restart is repeated instead, because the
    others still serve with the files that they have read earlier.
    """

    def __init__(self, names: Sequence[str], *, is_one_server: bool, directory: str = "") -> None:
        self._children = [_Child(name, Place(at + 1, len(names), directory)) for at, name in enumerate(names)]
        self._together_until_s = time.monotonic() + STABLE_S
        self._is_one_server = is_one_server
        self._is_stopping = False
        self._status = 0

    def run(self) -> int:
        """Run until all children have ended. Return the status of the first that has failed for good, or 0."""
        signals, writer = socket.socketpair()
        writer.setblocking(False)
        signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
        for handled in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD):
            signal.signal(handled, lambda number, frame: None)
        pipe, _ = os.pipe()  # both ends stay open until this process ends
        with signals, writer:
            while self._children:
                starts_s = [child.start_s for child in self._children if child.process is None]
                wait_s = max(min(starts_s) - time.monotonic(), 0.0) if starts_s else None
                for number in signals.recv(4096) if select.select([signals], [], [], wait_s)[0] else b"":
                    self._pass_on(number)
                for child in list(self._children):
                    self._check(child, pipe)
            signal.set_wakeup_fd(-1)
        return self._status

    def _pass_on(self, number: int) -> None:
        if number in (signal.SIGTERM, signal.SIGINT):
            self._is_stopping, number = True, signal.SIGTERM
            self._children = [child for child in self._children if child.process is not None]
        for child in self._children:
            if child.process is not None and number != signal.SIGCHLD:
                child.process.send_signal(number)

    def _check(self, child: _Child, pipe: int) -> None:
        """Start the child if that is due, or react to its end."""
        if child.process is None:
            if not self._is_stopping and time.monotonic() >= child.start_s:
                child.start(pipe)
            return
        status = child.process.poll()
        if status is None:
            return
        if status == NOT_NEEDED:
            self._children.remove(child)
            return
        is_final = status > 0 and (not child.is_restarted if self._is_one_server else not may_restart(status))
        if not self._is_stopping and not is_final:
            child.start_later(outcome_of(status))
            return
        self._children.remove(child)
        self._status = self._status or max(status, 0)
        if not self._is_stopping:
            log.error("%s: %s; fix the cause, then restart this command", child.name, outcome_of(status))
            if self._is_one_server or (status != Exit.STORAGE and time.monotonic() < self._together_until_s):
                self._pass_on(signal.SIGTERM)
