"""Writes a document or a session's row above ROW_BYTES as a large value of zkv.

The pieces are uploaded just before the commit, which then has only the header. The shard refuses a header without all
of its pieces, and deletes the pieces that no row names (rule 56).
"""

from collections.abc import Sequence
from typing import Final, TypeGuard

from zkv.core.client.large_values.uploads import Upload, put_operation
from zkv.core.client.steps import Steps
from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import PutIf
from zkv.core.shard.large_values.messages import LargeValue
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import DOCUMENT, SESSION, TABLE, kind_of
from zkv.errors import Conflict, OutOfDiskSpace, QuotaExceeded, TooLarge

_WITH_VALUE: Final = (PutIf, PutWithTtl)


def is_large(operation: AtomicOperation) -> TypeGuard[PutIf | PutWithTtl]:
    """Whether the operation stores a document or a session's row that needs an upload."""
    if not isinstance(operation, _WITH_VALUE) or len(operation.value) <= limits.ROW_BYTES:
        return False
    return kind_of(operation.key) in (DOCUMENT, SESSION)


class Uploads:
    """The large values of one commit, by key and content."""

    def __init__(self) -> None:
        self._begun: list[Upload] = []
        self._headers: dict[tuple[bytes, bytes], LargeValue] = {}

    def add(self, key: bytes, content: bytes) -> Steps[LargeValue]:
        """Upload a value above ROW_BYTES once, and return its header. An error has the effect "none"."""
        if (key, content) not in self._headers:
            upload = Upload(key, table=TABLE, piece_bytes=limits.ROW_BYTES)
            self._begun.append(upload)
            yield from upload.write(content)
            header = yield from upload.finish()
            assert isinstance(header, LargeValue)
            self._headers[key, content] = header
        return self._headers[key, content]

    def with_headers(self, operations: Sequence[AtomicOperation]) -> list[AtomicOperation]:
        """Return the operations with a header in place of each large value. All of these must have been added."""
        return [self._with_header(one) if is_large(one) else one for one in operations]

    def ending_if_refused[T](self, steps: Steps[T]) -> Steps[T]:
        """Run the uploads and their commit, and call `end` if they raise a refusal.

        After other errors, the shard may be unreachable. It then ends the uploads itself, after UPLOAD_IDLE_MS.
        """
        try:
            return (yield from steps)
        except Conflict, OutOfDiskSpace, QuotaExceeded, TooLarge:
            yield from self.end()
            raise

    def end(self) -> Steps[None]:
        """Let the shards delete those of the uploads that no row names. Errors are ignored."""
        while self._begun:
            yield from self._begun.pop().discard()

    def _with_header(self, put: PutIf | PutWithTtl) -> AtomicOperation:
        ttl_ms = put.ttl_ms if isinstance(put, PutWithTtl) else 0
        return put_operation(put.key, self._headers[put.key, put.value], version=put.version, ttl_ms=ttl_ms)
