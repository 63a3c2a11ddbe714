"""Reads what a copy lacks: tenants, names, index rows and documents.

Each call sends one round of requests for many tenants together, and records each answer before it raises an error. So a
load can stop at any request and go on later.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Any

from zkv.core.client.request import Request
from zkv.core.client.scan import ScanPage
from zkv.core.client.steps import Together
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.following.batches import Progress
from zkv.documents.store.following.contents import Contents, Named
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.keys import COUNT, DOCUMENT, INDEXES
from zkv.documents.store.layout.large_values import read_pieces
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

_Asked = tuple[Request[Any], Callable[[Any], None]]  # a request, and what takes its answer


class Loader:
    """Does the remaining work of `contents`.

    A drop or a write can remove rows before their change arrives. `without_indexes` has the collections whose index row
    was absent, and `without_pieces` the keys of `Outbox.large` whose pieces were.
    """

    def __init__(self, contents: Contents) -> None:
        self.without_indexes: list[Named] = []
        self.without_pieces: dict[tuple[int, bytes], bytes] = {}
        self._contents = contents
        self._documents = self._bytes = self._total = 0

    @property
    def progress(self) -> Progress:
        """The documents that were scanned, and those of all opened collections."""
        return Progress(self._documents, max(self._total, self._documents))

    def advance(self) -> Steps[None]:
        """Do one round of the first kind of work that remains."""
        contents = self._contents
        if contents.unlisted:
            yield from _ask([self._listing(prefix, position) for prefix, position in contents.unlisted.items()])
        elif contents.unread:
            rows = yield requests.read_rows(list(islice(contents.unread, limits.READ_ROWS)))
            for key, row in rows.items():
                contents.read_row(key, row)
                del contents.unread[key]
        elif contents.unopened:
            yield from self._open()
        else:
            yield from _ask(self._scans())

    def next_large(self) -> tuple[int, bytes] | None:
        """Return the key of a large document whose pieces can be read, if there is one."""
        large = self._contents.outbox.large
        return next((key for key, (_, header) in large.items() if self.without_pieces.get(key) != header), None)

    def read_large(self, key: tuple[int, bytes]) -> Steps[bool]:
        """Read a large document into the outbox. Return False if its pieces are gone."""
        outbox = self._contents.outbox
        part, header = outbox.large[key]
        content = yield from read_pieces(part.collection.id + key[1], header)
        if content is None:
            self.without_pieces[key] = header
            return False
        del outbox.large[key]
        outbox.add(part, [key[1]], [content])
        return True

    def take_incomplete(self) -> Collection | None:
        """Return a collection whose absent rows no change has explained. The next round reads them again."""
        contents = self._contents
        unopened = [named for named in self.without_indexes if named.part is None and contents.has(named)]
        contents.unopened |= dict.fromkeys(unopened)
        self.without_indexes, self.without_pieces = [], {}
        parts = [part for part, _ in contents.outbox.large.values()]
        return unopened[0].collection if unopened else parts[0].collection if parts else None

    def _listing(self, prefix: bytes, position: bytes | None) -> _Asked:
        def take(page: ScanPage) -> None:
            for key, version, value in page.rows:
                self._contents.read_row(key, Row(version, value))
            self._contents.unlisted[prefix] = page.position
            if page.position is None:
                del self._contents.unlisted[prefix]

        return requests.scan_page(prefix, after_prefix(prefix), limit=limits.PAGE_ROWS, position=position), take

    def _open(self) -> Steps[None]:
        """Read the index rows of some collections, and their counts."""
        keys: dict[Named, list[bytes]] = {}
        size = 0
        for named in self._contents.unopened:
            collection = named.collection
            counts = [prefix + COUNT for prefix in (*collection.prefixes, *collection.root_prefixes)]
            size += 1 + len(counts)
            if keys and size > limits.READ_ROWS:
                break
            keys[named] = [collection.roots[0] + INDEXES, *counts]
        rows = yield from requests.read_many_rows([key for own in keys.values() for key in own], limits.READ_ROWS)
        for named, own in keys.items():
            indexes, *counted = [rows[key] for key in own]
            if indexes is None:
                self.without_indexes.append(named)
                del self._contents.unopened[named]
            else:
                self._contents.set_indexes(named, indexes.value)
                named.unseen = sum([int(row.value) for row in counted if row is not None])
                self._total += named.unseen

    def _scans(self) -> list[_Asked]:
        """Ask for the next pages of as many buckets as are expected to fill a batch."""
        document_bytes = (self._bytes + 1_024) // (self._documents + 1) + 1
        left = min(limits.COPY_BATCH_ROWS, limits.COPY_BATCH_BYTES // document_bytes)
        asked: list[_Asked] = []
        for named in self._contents.unscanned:
            for bucket, position in named.scans.items():
                start = bucket + DOCUMENT
                request = requests.scan_page(start, after_prefix(start), limit=limits.PAGE_ROWS, position=position)
                asked.append((request, partial(self._take_page, named, bucket)))
                left -= min(abs(named.unseen) // len(named.scans), limits.PAGE_ROWS)
                if left <= 0 or len(asked) >= limits.COPY_SCANS_AT_ONCE:
                    return asked
        return asked

    def _take_page(self, named: Named, bucket: bytes, page: ScanPage) -> None:
        assert named.part is not None
        if page.rows:
            at, values = len(named.collection.id), [row[2] for row in page.rows]
            self._contents.outbox.add(named.part, [row[0][at:] for row in page.rows], values)
            named.unseen -= len(values)
            self._documents += len(values)
            self._bytes += sum(map(len, values))
        if page.position is not None:
            named.scans[bucket] = page.position
            return
        del named.scans[bucket]
        if not named.scans:
            del self._contents.unscanned[named]


def _ask(asked: Sequence[_Asked]) -> Steps[None]:
    """Send requests together, pass on their answers, and then raise the first error."""
    answers = yield Together([request for request, _ in asked])
    for (_, take), answer in zip(asked, answers, strict=True):
        if not isinstance(answer, ZkvError):
            take(answer)
    for answer in answers:
        if isinstance(answer, ZkvError):
            raise answer
