"""Changes an ordered list of items in a tree of pages. A usual change writes one leaf and the branches above it."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, cast

from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.model.page_tree import Key, PageTree, Path, Source
from zkv.gateway.redis.model.pages import Branch, Leaf, cut, item_bytes, no_children, separator_of, text_of
from zkv.gateway.redis.protocol import limits

ROOT: Final = -1  # as the number of a branch that has no row
_SPLIT_CHILDREN_MIN: Final = 4


class PageName(NamedTuple):
    """Names a stored page. With `has_pages`, it also stands for the pages below it, which were not read."""

    level: int
    number: int
    has_pages: bool = False


class PagedList[T](PageTree[T]):
    """An ordered list of items that can be changed, and that knows which pages a commit must write and delete.

    Invariants:
    - no two pages of a list ever have the same number; `next_number` is the first unused one
    - items leave a leaf only for a later leaf, or together with the whole leaf, so a leaf's number can be a cursor
    - a list with a single small leaf is stored in the metadata row as a whole (`is_inline`)

    Without a `root`, the list is new. `removed` has the stored pages that are no longer part of it.
    """

    def __init__(
        self,
        key: Key | None,
        next_number: int = 0,
        root: Branch | None = None,
        source: Source | None = None,
        separator_bytes: int = 0,
    ) -> None:
        super().__init__(root or no_children(ROOT), key, source, separator_bytes if root else limits.SEPARATOR_BYTES)
        self.next_number = next_number
        self.removed: list[PageName] = []
        self.edits = 0  # the number of changes since the list was read

    @property
    def is_changed(self) -> bool:
        """Whether the items can differ from the stored ones."""
        return self.edits > 0

    def begin_with(self, items: list[T]) -> None:
        """Fill an empty list with one leaf of `items`, such as those of its metadata row. This counts as no change."""
        self.root.add(0, self._new_leaf(items), self._key_of(items[0]))
        self._length = len(items)

    def insert(self, index: int, item: T) -> None:
        """Insert an item before `index`, which can be the length. In a sorted list, it must be the length."""
        if not self._length:
            self.begin_with([item])
            self.edits += 1
            return
        path, offset = self._path_to(max(index - 1, 0))
        branch, at = path[-1]
        offset += index > 0
        if branch.sizes[at] > limits.PIECE_BYTES and offset in (0, branch.counts[at]):
            self._insert_leaf(path, item, is_after=offset > 0)  # a page in pieces is neither read nor written again
        else:
            self._insert(path, cast(Leaf, self._child(branch, at)), offset, item)

    def extend(self, items: Iterable[T]) -> None:
        """Append all items."""
        for item in items:
            self.insert(self._length, item)

    def __setitem__(self, index: int, item: T) -> None:
        self._replace(*self._locate(index), item)

    def pop(self, index: int) -> T:
        """Remove and return an item."""
        return self._pop(*self._locate(index))

    def delete(self, start: int, stop: int) -> None:
        """Remove the items [start, stop). Only the pages at both ends of the range are read."""
        start, stop = max(start, 0), min(stop, self._length)
        if start >= stop:
            return
        together(self._read_if_divided, (start, stop))
        self._delete(self.root, start, stop)
        self._length -= stop - start
        self.edits += 1
        if not self._length:
            self.root = no_children(ROOT)

    def put(self, item: T) -> T | None:
        """Insert an item into a sorted list, or replace the one with its key. Returns the old item, or None."""
        if not self._length:
            self.insert(0, item)
            return None
        path, leaf, offset, is_found = self._search(self._key_of(item))
        if not is_found and leaf.size > limits.PIECE_BYTES and offset in (0, leaf.count):
            self._insert_leaf(path, item, is_after=offset > 0)
            return None
        if not is_found:
            self._insert(path, leaf, offset, item)
            return None
        old: T = leaf.items[offset]
        if old != item:
            self._replace(path, leaf, offset, item)
        return old

    def remove(self, key: object) -> T | None:
        """Remove and return the item with this key, or None."""
        if not self._length:
            return None
        path, leaf, offset, is_found = self._search(key)
        return self._pop(path, leaf, offset) if is_found else None

    # Changes of a leaf -----------------------------------------------------------------------------------------------

    def _insert(self, path: Path, leaf: Leaf, offset: int, item: T) -> None:
        leaf.items.insert(offset, item)
        self._changed(path, leaf, offset, 1, item_bytes(item))

    def _replace(self, path: Path, leaf: Leaf, offset: int, item: T) -> None:
        old, leaf.items[offset] = leaf.items[offset], item
        self._changed(path, leaf, offset, 0, item_bytes(item) - item_bytes(old))

    def _pop(self, path: Path, leaf: Leaf, offset: int) -> T:
        item: T = leaf.items.pop(offset)
        self._changed(path, leaf, offset, -1, -item_bytes(item))
        branch, at = path[-1]
        before = branch.children.get(branch.numbers[at - 1]) if at else None
        if leaf.items and isinstance(before, Leaf) and leaf.size + before.size < limits.PAGE_BYTES // 2:
            before.items += leaf.items
            before.size, before.is_changed, leaf.items = before.size + leaf.size, True, []
            branch.measure(at - 1)
        if not leaf.items:
            self._drop_empty(path)
        return item

    def _changed(self, path: Path, leaf: Leaf, offset: int, count: int, size: int) -> None:
        leaf.size += size
        leaf.is_changed = True
        self._count(path, count, size)
        if not offset and leaf.items and self.key is not None:
            self._keep_first_keys(path)
        if count >= 0 and leaf.size > limits.PAGE_BYTES and len(leaf.items) > 1:
            self._split_leaf(path, leaf, offset)

    def _count(self, path: Path, count: int, size: int) -> None:
        self._length += count
        self.edits += 1
        for branch, at in path:
            branch.counts[at] += count
            branch.sizes[at] += size
            branch.is_changed = True

    def _keep_first_keys(self, path: Path) -> None:
        """Update the separators on a path that must equal the first key of their child.

        These are the separators of keys without a text, and all separators of a flat list.
        """
        for branch, at in reversed(path):
            child = branch.children[branch.numbers[at]]
            first = self._key_of(child.items[0]) if isinstance(child, Leaf) else child.separators[0]
            if not self.separator_bytes or text_of(first) is None:
                branch.separators[at] = first

    # Splits ----------------------------------------------------------------------------------------------------------

    def _new_leaf(self, items: list[T]) -> Leaf:
        leaf = self.leaves[self.next_number] = Leaf(self.next_number, items, sum(map(item_bytes, items)))
        self.next_number += 1
        return leaf

    def _insert_leaf(self, path: Path, item: T, *, is_after: bool) -> None:
        """Insert an item as a new leaf, before the leaf at the end of `path` or, with `is_after`, after it."""
        (branch, at), leaf = path[-1], self._new_leaf([item])
        branch.add(at + is_after, leaf, branch.separators[at])
        if self.key is not None:
            first = self._first_key(branch, at + 1)
            branch.separators[at + 1] = cut(first, self.separator_bytes) if self.separator_bytes else first
            self._keep_first_keys([] if is_after else path)
        self._count(path[:-1], 1, leaf.size)
        self._split_branches(path)

    def _split_leaf(self, path: Path, leaf: Leaf, offset: int) -> None:
        """Split a leaf that has become too large through its item at `offset`, and then the branches above if needed.

        Usually it is halved. A large item gets a leaf of its own. At either end of the list, only that item is split
        off, so that pushes leave full leaves behind.
        """
        items, (branch, at) = leaf.items, path[-1]
        if item_bytes(items[offset]) > limits.VALUE_BYTES_MAX or leaf.size > limits.PIECE_BYTES:
            starts = [one for one in (offset + 1, offset) if 0 < one < len(items)]  # a large item stays alone
        elif offset == len(items) - 1 and all(place == len(one.numbers) - 1 for one, place in path):
            starts = [offset]
        else:
            starts = [1 if not offset and not any(place for _, place in path) else len(items) // 2]
        for start in starts:
            rest, separator = self._new_leaf(items[start:]), self._key_of(items[start])
            if self.separator_bytes:
                separator = separator_of(self._key_of(items[start - 1]), separator, self.separator_bytes)
            del items[start:]
            leaf.size -= rest.size
            branch.add(at + 1, rest, separator)
        branch.measure(at)
        self._split_branches(path)

    def _split_branches(self, path: Path) -> None:
        """Split the branches on a path that have become too large, after its last branch has got children."""
        for parent, at in reversed(path[:-1]):
            if not self._split_child(parent, at):
                return
        self._split_root()

    def _split_root(self) -> None:
        while self.separator_bytes and _is_too_large(self.root):
            old, self.root = self.root, no_children(ROOT, self.root.level + 1)
            old.number, old.is_stored, old.is_changed = self.next_number, False, True
            self.next_number += 1
            self.root.add(0, old, cut(old.separators[0], self.separator_bytes))
            self._split_child(self.root, 0)

    def _split_child(self, parent: Branch, at: int) -> bool:
        """Halve a branch until its parts are small enough. Returns whether it was too large."""
        child = cast(Branch, parent.children[parent.numbers[at]])
        if not _is_too_large(child):
            return False
        rest = child.take(len(child.numbers) // 2, len(child.numbers), self.next_number)
        self.next_number += 1
        parent.add(at + 1, rest, rest.separators[0])
        parent.measure(at)
        self._split_child(parent, at + 1)
        self._split_child(parent, at)
        return True

    # Deletions -------------------------------------------------------------------------------------------------------

    def _drop_empty(self, path: Path) -> None:
        """Remove the leaf of the path, and the branches that have nothing else."""
        while path:
            branch, at = path.pop()
            self._forget(branch.take(at, at + 1))
            if branch.numbers:
                self._keep_first_keys(path)
                return
        self.root = no_children(ROOT)

    def _read_if_divided(self, index: int) -> None:
        if 0 < index < self._length and self.leaf_at(index)[1] != index:
            self._locate(index)

    def _delete(self, page: Leaf | Branch, start: int, stop: int) -> None:
        """Remove the items [start, stop) of a page."""
        if isinstance(page, Leaf):
            page.size -= sum(map(item_bytes, page.items[start:stop]))
            del page.items[start:stop]
            page.is_changed = True
            return
        whole, first = [], 0
        for at, count in enumerate([*page.counts]):
            if start <= first and first + count <= stop:
                whole.append(at)
            elif start < first + count and first < stop:
                self._delete(self._child(page, at), max(start - first, 0), min(stop - first, count))
                page.measure(at)
                self._keep_first_keys([(page, at)])
            first += count
        if whole:
            self._forget(page.take(whole[0], whole[-1] + 1))

    def _forget(self, taken: Branch) -> None:
        self.removed += _stored_below(taken)

    # Storage ---------------------------------------------------------------------------------------------------------

    def stored_pages(self) -> list[PageName]:
        """Return all pages that have a row, without reading any. An unread branch stands for the pages below it."""
        return [*self.removed, *_stored_below(self.root)]

    def settle(self) -> None:
        """Give the list the form in which it is stored: inline or as a tree, also if it was read as a flat list."""
        root = self.root
        while root.level > 1 and len(root.numbers) == 1:
            root = self.root = cast(Branch, self._child(root, 0))
            self.removed += [PageName(root.level, root.number)] if root.is_stored else []
        if not self.is_inline and not self.separator_bytes:
            self.separator_bytes = limits.SEPARATOR_BYTES
            root.separators = [cut(one, self.separator_bytes) for one in root.separators]
            self._split_root()

    @property
    def is_inline(self) -> bool:
        """Whether the metadata row has all items: there is at most one leaf, and it is small."""
        root = self.root
        return not root.numbers or (root.level == len(root.numbers) == 1 and root.sizes[0] <= limits.PAGE_BYTES)

    def changed_pages(self) -> Iterator[tuple[Branch, Leaf | Branch]]:
        """Yield (parent, page) for each page to write. Children come before their parent."""
        return _changed_below(self.root)


def _is_too_large(branch: Branch) -> bool:
    return len(branch.numbers) >= _SPLIT_CHILDREN_MIN and branch.row_bytes > limits.PAGE_BYTES


def _stored_below(branch: Branch) -> Iterator[PageName]:
    for number in branch.numbers:
        child = branch.children.get(number)
        if child is None or child.is_stored:
            yield PageName(branch.level - 1, number, child is None and branch.level > 1)
        if isinstance(child, Branch):
            yield from _stored_below(child)


def _changed_below(branch: Branch) -> Iterator[tuple[Branch, Leaf | Branch]]:
    for child in [*branch.children.values()]:
        if isinstance(child, Branch):
            yield from _changed_below(child)
        if child.is_changed:
            yield branch, child
