"""Writes whose values are too large for a row: uploads them, and then sends the write with their headers."""

from collections.abc import Sequence
from typing import Any, cast

from zkv import limits
from zkv.core.client.large_values.uploads import Upload, append_operation, put_operation
from zkv.core.client.operations import keys_of
from zkv.core.client.request import (
    WRITE,
    AtomicRequest,
    CommitRequest,
    KeyRequest,
    Request,
    SeparateBatches,
)
from zkv.core.client.retry_policy import batch_error
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import ANY_VERSION, WITH_VALUE, Append, AtomicOperation, PutWithTtl, pieces_bytes
from zkv.core.shard.commands import Put, PutIf
from zkv.core.shard.large_values.messages import LargeValue
from zkv.errors import ZkvError

Write = KeyRequest[object] | CommitRequest[object]


def needs_pieces(request: Write) -> bool:
    """Whether the request writes a value that is too large for a row."""
    items, most = cast(Sequence[tuple[str, Put]], _operations(request)), limits.VALUE_BYTES_MAX
    return any(pieces_bytes(one) for _, one in items if type(one) in WITH_VALUE and len(one.value) > most)


def write_in_pieces(request: Write, unfinished: list[Upload]) -> Steps[object]:
    """Upload the large values of a write, send it with their headers, and return its result.

    If an upload of a batch fails, the result is an error for all its keys; other errors are raised. After a failure,
    `unfinished` has the uploads that perhaps no row names. The caller discards them.
    """
    copies = request.level if isinstance(request, KeyRequest) else 0
    items: list[tuple[str, AtomicOperation]] = []
    try:
        for table, operation in _operations(request):
            if pieces_bytes(operation):
                write = cast(Put | PutIf | PutWithTtl | Append, operation)
                w = copies if copies > 0 else "majority"
                unfinished.append(Upload(write.key, table=table, w=w, piece_bytes=limits.PIECE_BYTES))
                items.append((table, (yield from _uploaded(write, unfinished[-1]))))
            else:
                items.append((table, operation))
    except ZkvError as error:
        if isinstance(request, KeyRequest) and _is_batch(request):
            return batch_error(dict.fromkeys(keys_of(WRITE, request.items), error))
        raise
    result = yield _with_items(request, items)
    unfinished.clear()
    return result


def _operations(request: Write) -> Sequence[tuple[str, AtomicOperation]]:
    if isinstance(request, CommitRequest):
        return request.items
    return [(request.table, cast(AtomicOperation, item)) for item in request.items] if request.kind == WRITE else []


def _uploaded(write: Put | PutIf | PutWithTtl | Append, upload: Upload) -> Steps[AtomicOperation]:
    yield from upload.write(write.value)
    value = yield from upload.finish()
    assert isinstance(value, LargeValue)
    if isinstance(write, Append):
        return append_operation(write.key, value)
    version = ANY_VERSION if isinstance(write, Put) else write.version
    return put_operation(write.key, value, version=version, ttl_ms=write.ttl_ms if isinstance(write, PutWithTtl) else 0)


def _with_items(request: Write, items: list[tuple[str, AtomicOperation]]) -> Request[Any]:
    size = sum([operation_bytes(operation) for _, operation in items])
    if isinstance(request, CommitRequest):
        commit = CommitRequest[object](tuple(items), request.convert, size)
        commit.extension_ms, commit.reservation = request.extension_ms, request.reservation
        return commit
    kind = SeparateBatches if _is_batch(request) else AtomicRequest
    operations = tuple([operation for _, operation in items])
    return kind(WRITE, request.table, request.level, operations, request.convert, size, single=request.single)


def _is_batch(request: KeyRequest[object]) -> bool:
    """Whether the request is a batch, such as `mput`, in which each item succeeds or fails on its own."""
    return not request.single and (request.is_separate or not request.is_atomic)
