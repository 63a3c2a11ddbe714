"""Moves a running process to keys, step by step, as `zkv keys enforce` requests. Its service continues all the while.

The step is in the file `key_step` of the data directory. After a restart, the process continues with it, also if it
still has the option `--accept-plain`.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import zmq

from zkv.core.protocol.key_migration import KeyStep, KeyStepAnswer
from zkv.errors import BadFrame
from zkv.net import sockets
from zkv.storage.flushing import flush_fully
from zkv.wire import codec

_FILE: Final = "key_step"
_PLAIN: Final = "accepts connections without keys, until `zkv keys enforce` ends them"
_ENFORCED: Final = (
    "accepts only connections with keys: `zkv keys enforce` has ended --accept-plain, which can be removed"
)

Socket = zmq.Socket[bytes]

log = logging.getLogger("zkv")


class KeyMigration:
    """Keeps the step of one process in its move to keys. Create it before the sockets of `context`.

    The owner passes four functions. `listening` returns the sockets that listen, with their addresses. `reconnect`
    replaces the connections to other processes. `unconnected` returns the addresses without a connection, and
    `plain_hosts` the hosts that are connected without keys.
    """

    def __init__(
        self,
        context: zmq.Context[Socket],
        data: Path,
        *,
        accept_plain: bool,
        listening: Callable[[], Mapping[Socket, str]],
        reconnect: Callable[[], None],
        unconnected: Callable[[], list[str]],
        plain_hosts: Callable[[], list[str]],
    ) -> None:
        self._context = context
        self._file = data / _FILE
        self._listening = listening
        self._reconnect = reconnect
        self._unconnected = unconnected
        self._plain_hosts = plain_hosts
        if accept_plain and sockets.keys_of(context) is not None:
            sockets.set_key_step(context, self._stored())
            log.warning("%s", _ENFORCED if self.step is KeyStep.ENFORCED else _PLAIN)

    @property
    def step(self) -> KeyStep:
        """The present step. It is ENFORCED for each process without `--accept-plain`, even one without keys."""
        return sockets.key_step(self._context)

    def serving(self) -> None:
        """Delete the stored step if the process runs without keys, so that a later move to keys begins anew.

        Call this once the data directory belongs to this process.
        """
        if sockets.keys_of(self._context) is None:
            with suppress(OSError):
                self._file.unlink(missing_ok=True)

    def answer(self, frame: bytes) -> KeyStepAnswer | None:
        """Handle a frame that may be a SetKeyStep: take its step if that is allowed, and return the present state.

        None: the frame is no such request. Raises StartError; the process must then start again.
        """
        try:
            request = codec.decode_to_process(frame)
        except BadFrame:
            return None
        if request.step is not None and self.step.may_become(request.step):
            self._take(request.step)
        return KeyStepAnswer(request.id, self.step, tuple(sorted({*self._unconnected()})), tuple(self._plain_hosts()))

    def _take(self, step: KeyStep) -> None:
        before = self.step
        if not self._store(step):
            return
        sockets.set_key_step(self._context, step)
        if before.accepts_plain and not step.accepts_plain:
            for socket, address in self._listening().items():
                sockets.close_plain_port(socket, address)
        self._reconnect()
        log.info("step %d of the move to keys: %s", step, step.name.lower())

    def _stored(self) -> KeyStep:
        try:
            return KeyStep(int(self._file.read_text()))
        except (OSError, ValueError):
            return KeyStep.PLAIN

    def _store(self, step: KeyStep) -> bool:
        temporary = self._file.with_suffix(".new")
        try:
            with temporary.open("w") as file:
                file.write(f"{step:d}\n")
                file.flush()
                flush_fully(file.fileno())
            temporary.replace(self._file)
        except OSError as error:
            log.error("cannot write %s: %s", self._file, error.strerror)
            return False
        return True
