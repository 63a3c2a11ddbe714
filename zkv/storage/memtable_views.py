"""Lets a scan read a memtable in place. Only a scan that is still open when the memtable changes needs a copy."""

import weakref

from zkv.core.shard.key_layout import WriteBatch


class View:
    """The `keys` of a memtable that a scan meets, in its order. `rows` has their changes, and perhaps others."""

    __slots__ = ("__weakref__", "keys", "rows")

    def __init__(self, rows: WriteBatch, keys: list[bytes]) -> None:
        self.rows = rows
        self.keys = keys


class SharedViews:
    """The views that share their rows with a memtable. A view leaves `open` when its scan ends or is dropped."""

    def __init__(self) -> None:
        self.open: set[weakref.ref[View]] = set()

    def add(self, rows: WriteBatch, keys: list[bytes]) -> View:
        """Return a view of these keys of a memtable's `rows`."""
        view = View(rows, keys)
        self.open.add(weakref.ref(view, self.open.discard))
        return view

    def detach(self) -> None:
        """Give each view a copy of its rows. Call it before the rows of a memtable change."""
        for reference in self.open.copy():
            if (view := reference()) is not None:
                view.rows = {key: view.rows[key] for key in view.keys}
        self.open.clear()
