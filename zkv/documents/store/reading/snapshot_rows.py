"""Answers the reads and scans of the store from a snapshot, by direct reads of its pinned shards."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, cast

from zkv.core.client.request import PIECE, READ, SCAN, KeyRequest, ReplyInfo, Request
from zkv.core.client.scan import ScanWindow, bounds, page_of
from zkv.core.client.steps import result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, DirectRequest, PinnedWindow
from zkv.core.shard.commands import Page
from zkv.core.shard.key_layout import Row
from zkv.core.shard.read_views.messages import PINNED_KEYS_MAX, PinnedPage
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.parallel import together
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.errors import SnapshotGone, ValueReplaced, ZkvError


def is_read(request: Request[Any]) -> bool:
    """Whether a snapshot can answer the request."""
    return isinstance(request, KeyRequest) and request.kind in (READ, SCAN, PIECE)


class SnapshotRows:
    """The rows of the table `documents` that begin with `prefix`, in a snapshot that has their shards.

    Calls must not overlap, but the object stays usable after an error.
    """

    def __init__(self, snapshot: OpenSnapshot, prefix: bytes = b"") -> None:
        self._snapshot = snapshot  # the client renews it while it is referred to
        self._prefix = prefix
        self._pins = snapshot.tables[TABLE][1]
        self._starts = [pin.info.start for pin in self._pins]

    def answer(self, batch: Sequence[Request[Any]]) -> Steps[list[Any]]:
        """Return the answers that the live table would have given. Several requests are sent `Together`."""
        assert all(map(is_read, batch))
        reads = cast(Sequence[KeyRequest[Any]], batch)
        return together([self._answer_one(request) for request in reads])

    def close(self) -> Steps[None]:
        """Release the snapshot on the nodes."""
        with suppress(ZkvError):  # the client also closes a snapshot that nothing refers to
            yield CloseRequest(self._snapshot.number)

    def _answer_one(self, request: KeyRequest[Any]) -> Steps[Any]:
        if request.kind == READ:
            return self._read(cast(Sequence[bytes], request.items))
        return self._scan(request) if request.kind == SCAN else _kept_piece(request)

    def _read(self, keys: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
        found: dict[bytes, Row | None] = dict.fromkeys(keys)
        left = sorted(found)
        assert all(key.startswith(self._prefix) for key in left[:1] + left[-1:])
        while left:
            pin = self._pins[bisect_right(self._starts, left[0]) - 1]
            count = min(bisect_left(left, pin.info.end) if pin.info.end else len(left), PINNED_KEYS_MAX)
            page: PinnedPage = yield DirectRequest(self._snapshot.number, pin, left[:count])
            found |= {key: Row(version, as_bytes(value)) for key, version, value in page.rows}
            del left[: bisect_left(left, page.resume) if page.resume else count]
        return found

    def _scan(self, request: KeyRequest[Any]) -> Steps[Any]:
        window = cast(ScanWindow, request.items[0])
        assert window.start.startswith(self._prefix)
        low, high = bounds(window, Partitioner.RANGE)
        pin = self._pins[(bisect_left(self._starts, high) if window.reverse else bisect_right(self._starts, low)) - 1]
        wanted = PinnedWindow(low, high, window.limit, window.reverse, window.passed_max)
        found: PinnedPage = yield DirectRequest(self._snapshot.number, pin, wanted)
        while found.resume and not found.rows:  # the node has passed many deleted rows
            wanted = wanted._replace(end=found.resume) if window.reverse else wanted._replace(start=found.resume)
            found = yield DirectRequest(self._snapshot.number, pin, wanted)
        page = page_of(window, Page(0, found.rows, bool(found.resume), found.resume), pin.info, Partitioner.RANGE)
        return request.convert(page, ReplyInfo(pin.info.shard, pin.node))


def _kept_piece(request: Request[Any]) -> Steps[Any]:
    """Read a piece of a large value from the live table. Nodes keep such pieces while a snapshot is open."""
    try:
        return (yield from result_of(request))
    except ValueReplaced as error:
        raise SnapshotGone("another leader has deleted a large document of this snapshot") from error
