"""Writes large documents and session rows in the form of release 0.4.0, while a node may still run that release.

The pieces are ordinary rows. They are written with a TTL, so that those of an interrupted write expire. The pieces of a
document lose their TTL before the commit, once a mark in the catalogue names them. The commit deletes the mark, on
condition of its version. If a mark stays too long, housekeeping turns its pieces into garbage, and a late commit fails.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

from msgspec.structs import replace

from zkv.core.shard.atomic_batch import AtomicOperation, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.garbage import delete_some
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.keys import CATALOGUE_GARBAGE, CATALOGUE_PIECES
from zkv.documents.store.layout.large_values import OF_SESSION, is_of_session, piece_keys
from zkv.documents.store.layout.piece_headers import NAME_BYTES, header_of
from zkv.documents.store.layout.requests import Outcome, Steps
from zkv.documents.store.layout.retention_times import SESSION_TTL_MS
from zkv.documents.store.layout.uploads import is_large
from zkv.errors import ZkvError

_WRITE_MS: Final = 600_000  # a write that takes longer begins again


def send_in_older_form(
    state: StoreState,
    batch: Sequence[AtomicOperation],
    send: Callable[[Sequence[AtomicOperation]], Steps[Outcome | None]],
) -> Steps[Outcome | None]:
    """Write the pieces, and send the batch with their headers. Returns None if the write must begin again."""
    changed = list(batch)
    kept: list[list[bytes]] = []
    for place, operation in enumerate(batch):
        if not is_large(operation):
            continue
        header = yield from _write_pieces(operation.key, operation.value, state.environment().random)
        if header is None:
            return None
        changed[place] = replace(operation, value=header)
        if not is_of_session(operation.key):
            kept.append(piece_keys(operation.key, header))
    marks = (yield from _keep_pieces(state, kept)) if kept else []
    if marks is None:
        return None
    outcome = yield from send([*changed, *marks])
    if outcome is not None and outcome.failed is None:
        return outcome
    yield from _discard_pieces(state, marks)
    return None if outcome is None or outcome.failed in range(len(batch), len(batch) + len(marks)) else outcome


def _write_pieces(key: bytes, content: bytes, random: Callable[[], float]) -> Steps[bytes | None]:
    """Write `content` as pieces with a TTL. Returns the header for the row `key`, or None if a piece was refused."""
    first, ttl_ms = (OF_SESSION, SESSION_TTL_MS) if is_of_session(key) else (b"\0", _WRITE_MS)
    header = header_of(first + bytes(int(random() * 256) for _ in range(NAME_BYTES - len(first))), len(content))
    operations = [
        PutWithTtl(piece, content[place * limits.ROW_BYTES : (place + 1) * limits.ROW_BYTES], ttl_ms)
        for place, piece in enumerate(piece_keys(key, header))
    ]
    for start in range(0, len(operations), limits.PIECES_AT_ONCE):
        if (yield from requests.written(operations[start : start + limits.PIECES_AT_ONCE])).failed is not None:
            return None
    return header


def _keep_pieces(state: StoreState, values: Sequence[Sequence[bytes]]) -> Steps[list[Delete] | None]:
    """Mark the pieces of each value in the catalogue, and remove their TTLs.

    Returns the deletions of the marks, which the commit must include, or None if the write must begin again.
    """
    now = b"%d" % state.environment().now_ms
    puts = [Put(CATALOGUE_PIECES + keys[0][:-1], now) for keys in values]
    outcome = yield requests.write(puts)
    if outcome.failed is not None:
        return None
    marks = [Delete(put.key, version) for put, version in zip(puts, outcome.results, strict=True)]
    for key in chain.from_iterable(values):  # each can be in another shard
        if (yield requests.write([ExtendTtl(key, 0)])).failed is not None:
            yield from _discard_pieces(state, marks)
            return None
    return marks


def _discard_pieces(state: StoreState, marks: Sequence[Delete]) -> Steps[None]:
    """Delete the pieces of a commit that has failed. After an error, housekeeping does it."""
    with suppress(ZkvError):
        for mark in marks:
            yield requests.write(_to_garbage(mark))
    yield from delete_some(state, [mark.key.removeprefix(CATALOGUE_PIECES) for mark in marks])


def discard_abandoned_pieces(state: StoreState) -> Steps[None]:
    """Hand the pieces that have waited too long for their commit to garbage collection."""
    for key, version, since_ms in (yield from rows_with_prefix(CATALOGUE_PIECES, limits.GARBAGE_PAGE_ROWS)):
        if abs(state.environment().now_ms - int(since_ms)) >= limits.LEASE_MS:
            yield requests.write(_to_garbage(Delete(key, version)))


def _to_garbage(mark: Delete) -> list[AtomicOperation]:
    return [mark, Put(CATALOGUE_GARBAGE + mark.key.removeprefix(CATALOGUE_PIECES), b"")]
