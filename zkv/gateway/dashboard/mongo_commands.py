"""Sends commands of the console through the MongoDB gateway, as a driver would."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final

import bson
from bson import Binary, Int64
from bson.raw_bson import RawBSONDocument

from zkv.documents.errors import Code
from zkv.documents.store.layout.bson_codec import encode
from zkv.errors import AccessDeniedError, InvalidRequest, OutOfDiskSpace, Timeout, Unavailable, ZkvError
from zkv.gateway.access.logins import Login
from zkv.gateway.dashboard.sources import changed
from zkv.gateway.mongo.call import Gateway, Peer
from zkv.gateway.mongo.dispatch import reply_to
from zkv.gateway.mongo.frames import OPTIONS, InvalidCommand, encode_reply
from zkv.gateway.mongo.large_commands import parse_any
from zkv.net import machine

RAW: Final = OPTIONS.with_options(document_class=RawBSONDocument)
_TEMPORARY: Final = (Code.HostUnreachable, Code.IngressRequestRateLimitExceeded, Code.InternalError)


class MongoCommands:
    """Runs MongoDB commands with the login of one user. Documents in replies are not decoded until they are used."""

    def __init__(self, gateway: Gateway, login: Login | None, host: str) -> None:
        self._gateway = gateway
        self._peer = Peer(0, "", f"{host}:0", "console", login)

    async def __call__(self, database: str, command: Mapping[str, Any]) -> Mapping[str, Any]:
        """Execute a command, and return its reply. Raises ZkvError, also for an entry of `writeErrors`."""
        try:
            frame = encode_reply({**command, "$db": database}, 0, reply_id=1)  # a request has the same form
            request = await parse_any(frame, self._gateway.parsing)
        except InvalidCommand as error:
            raise InvalidRequest(error.cause.what) from error
        reply: Mapping[str, Any] = bson.decode(encode(await reply_to(self._gateway, self._peer, request)), RAW)
        for failure in reply.get("writeErrors", () if reply["ok"] else (reply,)):
            raise _error(failure, is_commit=request.name == "commitTransaction")
        return reply

    async def first_batch(self, database: str, command: Mapping[str, Any]) -> tuple[list[bytes], bool]:
        """Run a command that opens a cursor, and close the cursor again.

        Returns the documents of the first batch as BSON, and whether the cursor had more.
        """
        cursor = (await self(database, command))["cursor"]
        self.close_cursor(cursor["id"])
        return [bytes(document.raw) for document in cursor["firstBatch"]], bool(cursor["id"])

    def close_cursor(self, cursor_id: int) -> None:
        """Close a cursor of these commands. That needs no right, so it also works after the login has ended."""
        self._gateway.cursors.delete(cursor_id)

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Mapping[str, Any]]:
        """Yield the fields that make commands part of one transaction. It commits unless the block raises."""
        session = machine.token_bytes(16)
        fields = {"lsid": {"id": Binary(session, 4)}, "txnNumber": Int64(1), "autocommit": False}
        try:
            yield fields
            await self("admin", {"commitTransaction": 1, **fields})
        finally:
            self._gateway.end_sessions(lambda _, other: other == session)


def _error(failure: Mapping[str, Any], *, is_commit: bool) -> ZkvError:
    code, what = failure["code"], failure["errmsg"]
    if code == Code.Unauthorized:
        return AccessDeniedError(what.partition(";")[0])
    if code == Code.WriteConflict:
        return changed()
    if code == Code.MaxTimeMSExpired:
        return Timeout("the search takes too long", advice="use a narrower filter")
    if code == Code.OutOfDiskSpace and what.startswith("disk full"):
        return OutOfDiskSpace(what.partition(";")[0])
    if code in _TEMPORARY:
        return Unavailable(what, effect="unknown" if is_commit else "none")
    return InvalidRequest(what, advice="correct the text")
