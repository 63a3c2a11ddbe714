"""Collects the next batch of a source, and keeps it until the receiver has confirmed it."""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.documents.store.following.batches import Batch, Moment, Part, Rows
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.piece_headers import has_header, is_header


class _Pending(NamedTuple):
    part: Part
    removed: dict[bytes, None]
    documents: dict[bytes, bytes]


class Outbox:
    """What the receiver gets next. A later change of a document replaces an earlier one.

    `large` has the headers of the documents whose pieces must still be read, by the number of the part and the key.
    `batch` is the one that was handed out and is not confirmed. Nothing is added while there is one.
    """

    def __init__(self) -> None:
        self.batch: Batch | None = None
        self.large: dict[tuple[int, bytes], tuple[Part, bytes]] = {}
        self.tenants: dict[str, bool | None] = {}
        self._forgotten: list[Part] = []
        self._pending: dict[int, _Pending] = {}
        self._count = self._bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the next batch is large enough."""
        count = self._count + len(self.tenants) + len(self._forgotten)
        return count >= limits.COPY_BATCH_ROWS or self._bytes >= limits.COPY_BATCH_BYTES

    def add(self, part: Part, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        """Add the values of documents that the receiver does not have."""
        documents = self._of(part).documents
        documents.update(zip(keys, values, strict=True))
        self._count += len(keys)
        self._bytes += sum(map(len, values))
        if has_header(values):
            self.large |= {(part.number, key): (part, documents.pop(key)) for key in keys if is_header(documents[key])}

    def change(self, part: Part, key: bytes, value: bytes | None) -> None:
        """Replace a document that the receiver may have, or delete it."""
        pending = self._of(part)
        pending.removed[key] = None
        pending.documents.pop(key, None)
        self.large.pop((part.number, key), None)
        if value is None:
            self._count += 1
        else:
            self.add(part, [key], [value])

    def forget(self, part: Part) -> None:
        """Let the receiver delete all documents of a part."""
        self._pending.pop(part.number, None)
        self._forgotten.append(part)
        if self.large:
            self.large = {key: one for key, one in self.large.items() if key[0] != part.number}

    def release(self, name: str) -> None:
        """Leave out all that concerns a collection whose rows the receiver deletes itself."""
        self._pending = {number: one for number, one in self._pending.items() if one.part.name != name}
        self._forgotten = [part for part in self._forgotten if part.name != name]
        self.large = {key: one for key, one in self.large.items() if one[0].name != name}
        if self.batch is not None:
            self.batch = self.batch._replace(
                forgotten=[part for part in self.batch.forgotten if part.name != name],
                rows=[rows for rows in self.batch.rows if rows.part.name != name],
            )

    def withdraw_moment(self) -> None:
        """Take the moment out of an unconfirmed batch, because the receiver needs a later one."""
        if self.batch is not None:
            self.batch = self.batch._replace(moment=None)

    def close(self, moment: Moment | None = None) -> None:
        """Turn all that was added into `batch`."""
        rows = [Rows(part, [*removed], [*new], [*new.values()]) for part, removed, new in self._pending.values()]
        self.batch = Batch(self._forgotten, self.tenants, rows, moment)
        self._forgotten, self.tenants, self._pending, self._count, self._bytes = [], {}, {}, 0, 0

    def _of(self, part: Part) -> _Pending:
        if part.number not in self._pending:
            self._pending[part.number] = _Pending(part, {}, {})
        return self._pending[part.number]
