"""The documents of a copy and their columns, as they were at one moment.

A table consists of a few lists, arrays and dicts of bytes. So the garbage collector tracks no object for a document.
"""

from collections.abc import Hashable, Mapping, Sequence
from itertools import repeat
from typing import Final

from zkv.core.shard.key_layout import Row
from zkv.documents.meter import each
from zkv.documents.query.used_paths import united
from zkv.documents.store.copies import costs
from zkv.documents.store.copies.columns import Column, Definition, Keys
from zkv.documents.store.layout.page_decoding import decoded_page
from zkv.documents.store.layout.pages import Page
from zkv.documents.store.layout.stored_documents import Stored

DOCUMENT_BYTES: Final = 320  # of memory for a document beside its BSON and its columns: its key, slot and objects
_COLUMNS_MAX: Final = 256
_COLUMN_SHARE: Final = 3  # the columns other than those of words may take so many times the memory of the documents
_DECODED_BYTES: Final = 256 * 1024  # of the documents that are decoded at a time


class Table:
    """Has each document in a *slot*, which is its place in `contents` and `row_keys`. `live` has the used slots.

    Its few objects are all that the garbage collector sees of a copy. `versions` has those of the index rows.

    Invariant: while a table has `readers`, it only gains and loses columns. So they need no lock, and can pause.
    """

    def __init__(self, id_at: int) -> None:
        self.contents: list[bytes] = []
        self.row_keys: list[bytes] = []
        self.live: set[int] = set()
        self.columns: dict[Hashable, Column] = {}
        self.versions: dict[bytes, int] = {}
        self.readers = 0
        self.content_bytes = 0
        self.id_at = id_at  # where the encoded `_id` begins in the key of a row
        self._slots: dict[bytes, int] = {}
        self._free: list[int] = []

    @property
    def size(self) -> int:
        """About its memory in bytes."""
        columns = sum([column.size for column in self.columns.values()])
        return self.content_bytes + DOCUMENT_BYTES * len(self.contents) + columns

    def successor(self) -> "Table":
        """Return an equal table without readers. This one must not be written any more."""
        new = Table(self.id_at)
        new.contents, new.row_keys, new.live = self.contents[:], self.row_keys[:], set(self.live)
        new.columns = {name: column.clone() for name, column in self.columns.items()}
        new.versions, new.content_bytes = dict(self.versions), self.content_bytes
        new._slots, new._free = self._slots, self._free
        return new

    def page(self, slots: Sequence[int]) -> Page:
        """Return the documents in these slots. The page stays valid when the table changes."""
        id_at, contents = self.id_at, list(map(self.contents.__getitem__, slots))
        rows = list(zip(map(self.row_keys.__getitem__, slots), contents, strict=True))
        return Page(rows, lambda row: Stored(0, row[0][id_at:], Row(0, row[1])), contents)

    def column(self, name: Hashable) -> Column | None:
        """Return the column with this name, if it has all documents."""
        found = self.columns.get(name)
        return found if found is not None and len(found.of_slot) == len(self.contents) else None

    def cost_of(self, definition: Definition) -> int:
        """Return what one document costs in a column, once it is decoded."""
        if definition.kind is None:
            return definition.cost
        done = self._done(definition)
        size, count = (self.columns[definition.name].size, done) if done else (self.content_bytes, len(self.live))
        return definition.cost + size // (costs.TEXT_BYTES * count + 1)

    def cost_to_build(self, definitions: Sequence[Definition]) -> int:
        """Return what it costs to complete these columns."""
        left = [(len(self.contents) - self._done(one), self.cost_of(one)) for one in definitions]
        return sum([count * cost for count, cost in left]) + self._decoding_cost * max(left, default=(0, 0))[0]

    def build(self, definitions: Sequence[Definition], budget: int) -> int:
        """Extend the least complete of these columns by one step within the budget. Return its cost, or 0 at the end.

        If the columns are too many or too large, those go that were begun first.
        """
        is_new = any(one.name not in self.columns for one in definitions)
        columns = [self.columns.setdefault(one.name, (one.kind or Column)(one)) for one in definitions]
        for name in [name for name, column in self.columns.items() if column not in columns] if is_new else ():
            documents = self.content_bytes + DOCUMENT_BYTES * len(self.contents)
            ordinary = sum([one.size for one in self.columns.values() if one.definition.kind is None])
            if len(self.columns) <= _COLUMNS_MAX and ordinary <= _COLUMN_SHARE * documents:
                break
            del self.columns[name]
        done = [len(column.of_slot) for column in columns]
        start = min(done, default=len(self.contents))
        if start == len(self.contents):
            return 0
        chosen = [one for one, own in zip(definitions, done, strict=True) if own == start]
        each_cost = self._decoding_cost + sum(map(self.cost_of, chosen))
        end = min([start + budget // each_cost + 1, len(self.contents), *[own for own in done if own > start]])
        for one, found in zip(chosen, self._derived(chosen, range(start, end)), strict=True):
            self.columns[one.name].extend(found)
        return (end - start) * each_cost

    def write(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Store documents by the keys of their rows. None deletes one."""
        assert not self.readers
        count = len(self.contents)
        slots = [slot for key, content in each(rows.items()) if (slot := self._store(key, content)) is not None]
        columns = list(self.columns.values())
        for column, found in zip(columns, self._derived([one.definition for one in columns], slots), strict=True):
            is_complete = len(column.of_slot) == count
            for slot, keys in zip(each(slots), found, strict=True):
                if is_complete or slot < len(column.of_slot):
                    column.replace(slot, keys)

    @property
    def _decoding_cost(self) -> int:
        return 2 + self.content_bytes // (costs.BYTES * len(self.live) + 1)

    def _done(self, definition: Definition) -> int:
        column = self.columns.get(definition.name)
        return 0 if column is None else len(column.of_slot)

    def _store(self, key: bytes, content: bytes | None) -> int | None:
        """Put a document into its slot, and return that slot if it has changed."""
        slot = self._slots.get(key)
        if slot is None and content is not None:
            if not self._free:
                self._free.append(len(self.contents))
                self.contents.append(b"")
                self.row_keys.append(b"")
            slot = self._slots[key] = self._free.pop()
            self.row_keys[slot] = key
            self.live.add(slot)
        if slot is not None:
            self.content_bytes += len(content or b"") - len(self.contents[slot])
            self.contents[slot] = content or b""
            if content is None:
                del self._slots[key]
                self.row_keys[slot] = b""
                self.live.remove(slot)
                self._free.append(slot)
        return slot

    def _derived(self, definitions: Sequence[Definition], slots: Sequence[int]) -> list[list[Keys]]:
        """Return for each definition the keys of these slots. Each document is decoded once."""
        found: list[list[Keys]] = [[] for _ in definitions]
        count = max(1, _DECODED_BYTES // (costs.BYTES * self._decoding_cost))
        for start in range(0, len(slots) if definitions else 0, count):
            part = slots[start : start + count]
            used = list(filter(self.live.__contains__, part))
            page = self.page(used)
            page.documents = list(decoded_page(page, united([one.paths for one in definitions])))
            for own, definition in zip(found, definitions, strict=True):
                keys = definition.derive(page)
                own += keys if len(used) == len(part) else map(dict(zip(used, keys, strict=True)).get, part, repeat(()))
        return found
