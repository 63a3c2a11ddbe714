"""Runs each command at the worker that has its state, because drivers use any connection of their pool.

A cursor stays at the worker that has opened it, and its id names that worker. A transaction runs at the worker that a
hash of its session names. Snapshots are kept by the first worker. Commands that end or count the work of others run at
all workers. Any other command runs where it arrives.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final
from zlib import crc32

import bson

from zkv.budget import Charge
from zkv.documents.errors import Code
from zkv.documents.store.layout.bson_codec import encode
from zkv.errors import Unavailable
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Gateway, Peer, Reply
from zkv.gateway.mongo.commands.current_op_and_profile import KILLING
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.dispatch import CloseConnection, repetition_of, reply_to
from zkv.gateway.mongo.error_replies import error_reply
from zkv.gateway.mongo.frames import OPTIONS, Request
from zkv.gateway.mongo.large_commands import parse_any
from zkv.gateway.mongo.passed_commands import peer_of, sender_of
from zkv.gateway.mongo.raw_replies import RawDocument
from zkv.gateway.workers.links import Workers
from zkv.net import machine

_POLL_S: Final = 0.02
_START_S: Final = 15.0  # a command waits this long for a worker that is starting


def worker_for(request: Request, workers: Workers) -> int:
    """Return the worker that has the state of a command, or 0 if it needs none. Its fields are not checked yet."""
    body = request.body
    if request.name == "getMore":
        return workers.worker_of(body["getMore"]) if isinstance(body["getMore"], int) else 0
    if "autocommit" in body:
        session = body["lsid"].get("id") if isinstance(body.get("lsid"), Mapping) else None
        return workers.worker_of(crc32(session)) if isinstance(session, bytes) else 0
    concern = body.get("readConcern")
    return 1 if concern and isinstance(concern, Mapping) and concern.get("level") == "snapshot" else 0


class _Encoded(dict[str, Any]):
    """The reply of another worker. Only `ok` is decoded, so the client gets exactly the bytes in `raw`."""

    raw: bytes


class WorkerConnection(Connection):
    """A connection to a gateway with several workers."""

    _frame = b""  # of the command that is about to run
    _asked = 0  # the other worker that runs its command now

    def _take_frame(self) -> bytes:
        self._frame = super()._take_frame()
        return self._frame

    def _input_ended(self) -> None:
        super()._input_ended()
        if self._asked:
            self._gateway.access.workers.tell(self._asked, "mongo closed", self._peer.id)

    def _send(self, request: Request, reply: Mapping[str, Any], *, flags: int = 0) -> None:
        self._frame = b""
        super()._send(request, RawDocument(reply.raw) if type(reply) is _Encoded else reply, flags=flags)

    def _begin(self) -> None:
        super()._begin()
        self._run_command = self._route

    def _end(self) -> None:
        super()._end()
        self._run_command = reply_to  # without the cycle, the connection is freed at once

    async def _route(self, gateway: Gateway, peer: Peer, request: Request) -> Reply:
        workers = gateway.access.workers
        worker = worker_for(request, workers)
        is_everywhere = request.name in _MERGES or request.body.get("drop") == "system.profile"
        if is_everywhere and "autocommit" not in request.body and self.is_admitted:
            return await self._run_everywhere(request)
        if worker in (0, workers.number) or gateway.is_stopping or not self.is_admitted:
            return await reply_to(gateway, peer, request)
        if "txnNumber" in request.body and peer.stalls != gateway.stalls.count:
            raise CloseConnection
        reply, self._asked = _Encoded(), worker
        try:
            answer = await workers.ask(worker, "mongo command", *self._passed(), start_s=_START_S)
        except Unavailable as error:
            return error_reply(error, repetition_of(request))
        finally:
            self._asked = 0
        if answer is None:
            raise CloseConnection
        reply["ok"], reply.raw, peer.awaits_data = answer
        return reply

    def _passed(self) -> tuple[object, ...]:
        return sender_of(self._gateway, self._peer), self._frame, machine.monotonic_s(), self._peer.closed_s

    async def _run_everywhere(self, request: Request) -> Reply:
        reply = await reply_to(self._gateway, self._peer, request)
        # Without an operation of its user at this worker, `killOp` is refused here.
        if not reply["ok"] and (request.name, reply["code"]) != ("killOp", Code.Unauthorized):
            return reply
        answers = await self._gateway.access.workers.ask_others("mongo command", *self._passed())
        for other in [bson.decode(raw, OPTIONS) for is_ok, raw, _ in answers if is_ok]:
            reply = _MERGES.get(request.name, _first)(reply, other)
        return reply


class PassedCommands:
    """Runs the commands that other workers pass to this one."""

    def __init__(self, gateway: Gateway) -> None:
        self.running: dict[int, Peer] = {}  # by the id of the connection
        self._gateway = gateway
        gateway.access.workers.handlers |= {
            "mongo command": self._run,
            "mongo closed": self._note_closed,
            "mongo index uses": self._index_uses,
        }

    async def finish(self, timeout_s: float) -> None:
        """Wait until no command runs that writes, but at most for `timeout_s`."""
        end_s = machine.monotonic_s() + timeout_s
        while (
            self.running and any(not call.is_read for call in self._gateway.running) and machine.monotonic_s() < end_s
        ):
            await asyncio.sleep(_POLL_S)

    async def _run(self, sender: Sequence[Any], frame: bytes, sent_s: float, closed_s: float | None) -> object:
        """Return `ok`, the reply, and whether the command has waited for data. None: close the connection."""
        gateway, charge = self._gateway, Charge()
        charge.set(2 * len(frame))
        peer = await peer_of(gateway, sender)
        peer.closed_s = closed_s
        if machine.monotonic_s() >= sent_s + limits.STALL_S:  # see `suspended_process`
            return None
        self.running[peer.id] = peer
        try:
            reply = await reply_to(gateway, peer, await parse_any(frame, gateway.parsing))
        except CloseConnection:
            return None
        finally:
            self.running.pop(peer.id, None)
        return reply["ok"], encode(reply), peer.awaits_data

    async def _index_uses(self) -> object:
        return self._gateway.activity.index_uses.counts

    async def _note_closed(self, number: int) -> None:
        if number in self.running:
            self.running[number].closed_s = machine.monotonic_s()


def _first(reply: Reply, other: Reply) -> Reply:
    return reply


def _killed_cursors(reply: Reply, other: Reply) -> Reply:
    killed = set(other["cursorsKilled"])
    missing = [cursor for cursor in reply["cursorsNotFound"] if cursor not in killed]
    return reply | {"cursorsKilled": reply["cursorsKilled"] + other["cursorsKilled"], "cursorsNotFound": missing}


def _sum(own: Any, other: Any) -> Any:
    """Add the integers and join the arrays of two values with the same structure."""
    if isinstance(own, dict):
        return other | {name: _sum(value, other[name]) if name in other else value for name, value in own.items()}
    return type(own)(own + other) if isinstance(own, int | list) else own


def _adding(*names: str) -> Callable[[Reply, Reply], Reply]:
    return lambda reply, other: reply | {name: _sum(reply[name], other[name]) for name in names if name in reply}


# The commands that run at all workers, each with the function that joins two of their replies.
_MERGES: Final[dict[str, Callable[[Reply, Reply], Reply]]] = {
    **dict.fromkeys(("endSessions", "killSessions", "killAllSessions", "killAllSessionsByPattern", "profile"), _first),
    "killCursors": _killed_cursors,
    "killOp": lambda reply, other: other if other["info"] == KILLING else reply,
    "currentOp": _adding("inprog"),
    "serverStatus": _adding("connections", "opcounters", "network", "metrics"),
    "top": _adding("totals"),
    "getLog": _adding("totalLinesWritten", "log"),
}
