"""The rows of the pages of a collection: how an execution reads them, and what its commit writes."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple, Protocol, cast

from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete, Put
from zkv.documents.meter import each
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.large_elements import loaded_bytes_max
from zkv.gateway.redis.model.large_strings import LargeString
from zkv.gateway.redis.model.missing_rows import MissingPage
from zkv.gateway.redis.model.page_tree import Key
from zkv.gateway.redis.model.pages import Branch, Leaf
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.tree_writes import PagedList, PageName
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import above_limit
from zkv.limits import LARGE_VALUE_BYTES_MAX

# So many bytes of a field do not count toward the size of its item, so that a hash can keep a copy of any list element.
_SHORT_FIELD_BYTES: Final = 64


class PageRows(Protocol):
    """Where the rows of pages come from. A working set implements it."""

    def is_known(self, address: RowAddress) -> bool:
        """Whether the row is loaded or cached."""

    def load(self, addresses: Sequence[RowAddress], ahead: Iterable[RowAddress] = ()) -> None:
        """Pause until these rows and those `ahead` are loaded, or raise Missing."""

    def page(
        self, address: RowAddress, metadata: RowAddress, decode: Callable[[bytes], Sequence[Any]]
    ) -> Sequence[Any] | None:
        """Decode a loaded or cached page of the key at `metadata`. Returns None if the row does not exist."""


class StoredPages:
    """The `Source` of one paged list: it maps page numbers to row keys, and reads the rows from `rows`."""

    __slots__ = ("_generation", "_metadata", "_part", "_rows")

    def __init__(self, rows: PageRows, metadata: RowAddress, generation: bytes, part: int) -> None:
        self._rows = rows
        self._metadata = metadata
        self._generation = generation
        self._part = part

    def require(self, level: int, numbers: Sequence[int], ahead: Sequence[int] = ()) -> None:
        """Load those of these pages that are not known yet. `ahead` names further pages to load with them."""
        if missing := [*self._unknown(level, each(numbers))]:
            self._rows.load(missing, self._unknown(level, ahead))

    def _unknown(self, level: int, numbers: Iterable[int]) -> Iterator[RowAddress]:
        """Yield the pages that must be loaded. It is lazy, because most lists of pages ahead are never used."""
        for number in numbers:
            if not self._rows.is_known(address := self._address(level, number)):
                yield address

    def read(self, level: int, number: int) -> Sequence[Any] | None:
        """Return a leaf's items or a branch's columns, or None without a row. Can raise Missing."""
        address = self._address(level, number)
        if not self._rows.is_known(address):
            self._rows.load([address])
        return self._rows.page(address, self._metadata, r.decode_branch if level else r.decode_page)

    def absent(self) -> Exception:
        """Return the MissingPage error of this key, for a page that a branch names and that has no row."""
        return MissingPage(self._metadata.key[r.SLOT_BYTES + 1 :])

    def _address(self, level: int, number: int) -> RowAddress:
        prefix = r.pages_prefix(self._metadata.key, self._generation)
        return RowAddress(self._metadata.database, r.page_key(prefix, self._part, level, number))


class LargePage(NamedTuple):
    """The write of a leaf in pieces."""

    key: bytes
    content: LargeString


class PageWrites:
    """Computes the writes for the changed and removed pages of one collection, whose row keys begin with `prefix`.

    `operations` has the usual writes, and `large` the leaves that must be uploaded in pieces. `has_garbage` says that a
    garbage row leaves pages to the sweeper. `secret` is 8 random bytes, the same in all attempts.
    """

    def __init__(self, value: Collection, prefix: bytes, secret: bytes) -> None:
        self.operations: list[AtomicOperation] = []
        self.large: list[LargePage] = []
        self.has_garbage = False
        self._prefix = prefix
        self._secret = secret
        self._large_leaves = 0
        for part, items in enumerate(value.lists):
            if items.is_inline:
                self._remove(part, items, items.stored_pages())
                continue
            for parent, page in each([*items.changed_pages()]):
                self._write(part, parent, page, items.key)
            self._remove(part, items, items.removed)

    def _write(self, part: int, parent: Branch, page: Leaf | Branch, sort_key: Key | None) -> None:
        key = r.page_key(self._prefix, part, page.level, page.number)
        if isinstance(page, Branch):
            self.operations.append(Put(key, r.encode_branch(page)))
        elif page.size <= limits.PIECE_BYTES:
            self._put(key, LargeString([r.encode_page(page.items)]))
        else:  # its row key is the same in each attempt, so that it is uploaded once
            _check_sizes(page, sort_key)
            self.operations += [Delete(key)] if page.is_stored else []
            number = r.large_page_number(self._secret, self._large_leaves)
            self._large_leaves += 1
            parent.numbers[parent.numbers.index(page.number)] = number
            self._put(r.page_key(self._prefix, part, 0, number), LargeString(r.encode_in_parts(page.items)))

    def _put(self, key: bytes, row: LargeString) -> None:
        """Add the write of a leaf to `operations`, or to `large` if it needs pieces. Raises RedisError if too large.

        A large leaf stays in parts, without a copy: the shorter an attempt is, the less often another gateway
        interferes.
        """
        if len(row) <= limits.PIECE_BYTES:
            self.operations.append(Put(key, b"".join(cast(list[bytes], row.parts))))
        elif len(row) > LARGE_VALUE_BYTES_MAX:
            raise above_limit("the value with its fields", LARGE_VALUE_BYTES_MAX)
        else:
            self.large.append(LargePage(key, row))

    def _remove(self, part: int, value: PagedList[Any], names: Sequence[PageName]) -> None:
        """Add deletions for up to DELETED_PAGES_MAX pages, and garbage rows that leave the others to the sweeper."""
        known = [name for name in names if not name.has_pages]
        deleted = known[: limits.DELETED_PAGES_MAX]
        self.operations += [Delete(r.page_key(self._prefix, part, name.level, name.number)) for name in deleted]
        left = [*known[len(deleted) :], *[name for name in names if name.has_pages]]
        for start in range(0, len(left), limits.SWEEP_ROWS_MAX):
            row = r.encode_page(left[start : start + limits.SWEEP_ROWS_MAX])
            self.operations.append(Put(r.garbage_key(self._prefix, part, value.next_number), row))
            value.next_number += 1
            self.has_garbage = True


def _check_sizes(leaf: Leaf, sort_key: Key | None) -> None:
    """Raise RedisError if an item's sort key, or its strings that are loaded whole, exceed `loaded_bytes_max`."""
    for item in leaf.items:
        key_bytes = _text_bytes(sort_key(item), leaf.size) if sort_key is not None else 0
        item_bytes = _text_bytes(item, loaded_bytes_max()) - min(key_bytes, _SHORT_FIELD_BYTES)
        if max(key_bytes, item_bytes) > loaded_bytes_max():
            raise above_limit("the value", limits.MEMBER_BYTES_MAX)


def _text_bytes(item: object, longest: int) -> int:
    """The size of the strings in an item of a page, without those above `longest`."""
    if isinstance(item, tuple | list):
        return sum([_text_bytes(one, longest) for one in item])
    return len(item) if isinstance(item, bytes) and len(item) <= longest else 0
