"""Reads a list of items that lie in a tree of pages. The root is part of the key's metadata row.

A page that is not in memory comes from a `Source`, which can raise `Missing` to ask for rows.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, Final, Protocol, cast

from zkv.documents.meter import tick
from zkv.gateway.redis.model.missing_rows import OutdatedPage
from zkv.gateway.redis.model.pages import Branch, Leaf, cut, text_of
from zkv.gateway.redis.protocol import limits

Path = list[tuple[Branch, int]]  # from the root on, each branch with the position of the child
Key = Callable[[Any], Any]
_LEAVES_BEFORE_AHEAD: Final = 4  # an execution that has read so many leaves one by one often reads more


class Source(Protocol):
    """The stored pages of one paged list. The methods raise Missing."""

    def require(self, level: int, numbers: Sequence[int], ahead: Sequence[int] = ()) -> None:
        """Load these pages, or raise Missing. `ahead` names further pages to load with them."""

    def read(self, level: int, number: int) -> Sequence[Any] | None:
        """The items of a leaf or the columns of a branch. None: there is no such row."""

    def absent(self) -> Exception:
        """Return the exception to raise when a branch names a page that has no row."""


class PageTree[T]:
    """Reads an ordered list of items by index or by key, and asks its `source` only for the pages that it needs.

    Invariants:
    - each branch has the number of items below each child, so an index leads to its leaf without other pages
    - with a `key`, the items are sorted by it, and each key occurs once

    `separator_bytes` is the greatest length of a separator's text. With 0, the list is flat: the root names all leaves,
    each with its whole first key.
    """

    def __init__(self, root: Branch, key: Key | None, source: Source | None, separator_bytes: int) -> None:
        self.root = root
        self.key = key
        self.source = source
        self.separator_bytes = separator_bytes
        self.leaves: dict[int, Leaf] = {}  # those that were read or made, by number
        self._length = root.count
        self._leaves_read = 0

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[T]:
        return chain.from_iterable(self.runs(0, self._length))

    def __getitem__(self, index: int) -> T:
        _, leaf, offset = self._locate(index)
        return cast(T, leaf.items[offset])

    def slice(self, start: int, stop: int) -> list[T]:
        """The items [start, stop)."""
        return [*chain.from_iterable(self.runs(start, stop))]

    def runs(self, start: int, stop: int) -> Iterator[list[T]]:
        """Yield the items [start, stop), one list for each leaf. It asks for the missing pages of a level at once."""
        start, stop = max(start, 0), min(stop, self._length)
        level = [(self.root, 0)] if start < stop else []  # branches, with the index of their first item
        while level:
            wanted = [one for branch, first in level for one in _overlapping(branch, first, start, stop)]
            if len(wanted) > 1:
                numbers = [branch.numbers[at] for branch, at, _ in wanted if branch.numbers[at] not in branch.children]
                if len(numbers) > 1:
                    self._source().require(level[0][0].level - 1, numbers)
            level = []
            for branch, at, first in wanted:
                child = self._child(branch, at)
                if isinstance(child, Leaf):
                    yield child.items[max(start - first, 0) : stop - first]
                else:
                    level.append((child, first))

    def walk(self, start: int, stop: int, *, is_reversed: bool = False) -> Iterator[T]:
        """Iterate over the items [start, stop), for a loop that can end early. It reads slices of doubling length."""
        start, stop, count = max(start, 0), min(stop, self._length), 1
        while start < stop:
            count = min(count, stop - start)
            if is_reversed:
                stop -= count
                yield from reversed(self.slice(stop, stop + count))
            else:
                start += count
                yield from self.slice(start - count, start)
            count *= 2

    def leaf_at(self, index: int) -> tuple[int, int, int]:
        """Return the number of the leaf that has the item at `index`, and the [start, stop) of that leaf's items.

        The leaf itself is not read.
        """
        path, offset = self._path_to(index)
        branch, at = path[-1]
        return branch.numbers[at], index - offset, index - offset + branch.counts[at]

    def index_of_leaf(self, number: int) -> int | None:
        """Return the index of the first item of a leaf in a sorted list, or None if the leaf has no row or no items.

        A removed leaf can still have its row. The result is then the index at which its first item would be.
        """
        items = self.leaves[number].items if number in self.leaves else self.source and self.source.read(0, number)
        return self.find(self._key_of(items[0]))[0] if items else None

    # Sorted lists ----------------------------------------------------------------------------------------------------

    def find(self, key: Any) -> tuple[int, bool]:
        """The index of the first item whose key is not below `key`, and whether it has exactly this key."""
        if not self._length:
            return 0, False
        path, _, offset, is_found = self._search(key)
        return sum([sum(branch.counts[:at]) for branch, at in path]) + offset, is_found

    def get(self, key: object) -> T | None:
        """The item with this key, or None."""
        if not self._length:
            return None
        _, leaf, offset, is_found = self._search(key)
        return cast(T, leaf.items[offset]) if is_found else None

    def first_key(self) -> Any:
        """Return the lowest sort key. The list must not be empty.

        If the key is or ends with bytes, this can need a page. Any other key is taken from the root.
        """
        first = self.root.separators[0]
        return first if text_of(first) is None else self._first_key(self.root, 0)

    def _search(self, key: Any) -> tuple[Path, Leaf, int, bool]:
        """Return the path to the leaf for a key, that leaf, the key's offset in it, and whether it was found."""
        path: Path = []
        page: Leaf | Branch = self.root
        while isinstance(page, Branch):
            at = bisect_right(page.separators, key, 1) - 1
            if at and self.separator_bytes and len(text_of(page.separators[at]) or b"") == self.separator_bytes:
                at = self._among_cut(page, at, key)
            path.append((page, at))
            page = self._child(page, at)
        offset = bisect_left(page.items, key, key=self.key)
        return path, page, offset, offset < len(page.items) and self._key_of(page.items[offset]) == key

    def _among_cut(self, branch: Branch, at: int, key: Any) -> int:
        """Choose the child for a key where separators were cut off, so that several children can have the same.

        `at` is the last child whose separator is not above the key. The whole first keys of the children decide.
        """
        separator = branch.separators[at]
        if cut(key, self.separator_bytes) != separator:
            return at
        low = bisect_left(branch.separators, separator, 1)
        return bisect_right(range(at + 1), key, low, key=lambda one: self._first_key(branch, one)) - 1

    def _first_key(self, branch: Branch, at: int) -> Any:
        page = self._child(branch, at)
        return self._key_of(page.items[0]) if isinstance(page, Leaf) else self._first_key(page, 0)

    def _key_of(self, item: T) -> Any:
        return self.key(item) if self.key is not None else None

    # Pages -----------------------------------------------------------------------------------------------------------

    def _locate(self, index: int) -> tuple[Path, Leaf, int]:
        """Return the path to the leaf with the item at `index`, that leaf, and the item's offset in it."""
        path, offset = self._path_to(index)
        return path, cast(Leaf, self._child(*path[-1])), offset

    def _path_to(self, index: int) -> tuple[Path, int]:
        if not 0 <= index < self._length:
            raise IndexError(index)
        path: Path = []
        branch, count = self.root, self._length
        while True:
            counts = branch.counts
            if index < counts[0]:
                at = 0
            elif index >= count - counts[-1]:
                at, index = len(counts) - 1, index - count + counts[-1]
            else:
                ends = list(accumulate(counts))
                at = bisect_right(ends, index)
                index -= ends[at - 1]
            path.append((branch, at))
            if branch.level == 1:
                return path, index
            branch, count = cast(Branch, self._child(branch, at)), counts[at]

    def _child(self, branch: Branch, at: int) -> Leaf | Branch:
        """Return a child of a branch, and read it if necessary.

        Each use of a page calls this, so long commands pause here.
        """
        tick()
        number = branch.numbers[at]
        child = branch.children.get(number)
        if child is not None:
            return child
        source, level = self._source(), branch.level - 1
        if not level and self._leaves_read >= _LEAVES_BEFORE_AHEAD:
            first = at - at % limits.PAGES_AHEAD  # an aligned block serves reads in either direction, and in none
            source.require(0, (number,), branch.numbers[first : first + limits.PAGES_AHEAD])
        stored = source.read(level, number)
        if stored is None:
            raise source.absent()
        if level:
            child = Branch(number, level, stored, is_stored=True)
        else:
            self._leaves_read += 1
            child = self.leaves[number] = Leaf(number, cast(list[Any], stored), branch.sizes[at], is_stored=True)
        if child.count != branch.counts[at]:
            raise OutdatedPage(f"page {number} has {child.count} items in place of {branch.counts[at]}")
        branch.children[number] = child
        return child

    def _source(self) -> Source:
        assert self.source is not None, "a new list has all its pages in memory"
        return self.source


def _overlapping(branch: Branch, first: int, start: int, stop: int) -> list[tuple[Branch, int, int]]:
    """Return the children that have items of [start, stop), as (branch, position, index of the first item).

    `first` is the index of the branch's own first item.
    """
    starts = list(accumulate(branch.counts, initial=first))
    places = range(max(bisect_right(starts, start) - 1, 0), min(bisect_left(starts, stop), len(branch.counts)))
    return [(branch, at, starts[at]) for at in places]
