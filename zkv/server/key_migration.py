"""Moves a running process to keys, step by step, as `zkv keys enforce` requests. Its service continues all the while.

The step is in the file `key_step` of the data directory. After a restart, the process continues with it, also if it
still has the option `--accept-plain`. The file has a copy, because its loss would admit connections without keys again.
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
from zkv.storage.whole_files import whole_file
from zkv.wire import codec

_FILES: Final = ("key_step", "key_step_copy")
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
        self._files = [data / name for name in _FILES]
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

        Otherwise restore a lost file. Call this once the data directory belongs to this process.
        """
        if sockets.keys_of(self._context) is None:
            for file in self._files:
                with suppress(OSError):
                    file.unlink(missing_ok=True)
        elif (stored := self._stored()) is not KeyStep.PLAIN:
            self._store(stored)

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
        for file in self._files:
            with suppress(OSError, ValueError):
                return KeyStep(int(file.read_text()))
        return KeyStep.PLAIN

    def _store(self, step: KeyStep) -> bool:
        for path in reversed(self._files):  # the step is taken when the first file has it
            try:
                with whole_file(str(path)) as file:
                    file.write(b"%d\n" % step)
            except OSError as error:
                log.error("cannot write %s: %s", path, error.strerror)
                return False
        return True
