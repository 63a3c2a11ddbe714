"""The rows that a gateway has used a short time ago.

They save the commands that write a round trip. Another gateway can have changed a row since, so the commit requires
the versions. If it fails, or if there is nothing to write, the rows are loaded. The commands run again if one differs.
"""

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from typing import Final

from zkv.documents.meter import each
from zkv.gateway.redis.model.row_store import RowAddress, StoredRow
from zkv.gateway.redis.protocol import limits

_OVERHEAD_BYTES: Final = 300  # of an entry without its row
_ABSENT_MIN: Final = 3  # loads in a row without a result
_COMMANDS_MAX: Final = 10_000

CommandKind = tuple[str, int]  # the name of a command, and a checksum of its script


class _Entry:
    """A row. `is_changed_elsewhere`: it is loaded for each command until it is as this gateway has left it."""

    __slots__ = ("is_changed_elsewhere", "row")

    def __init__(self, row: StoredRow | None) -> None:
        self.row = row
        self.is_changed_elsewhere = False

    @property
    def version(self) -> int:
        return 0 if self.row is None else self.row.version

    @property
    def size(self) -> int:
        return _OVERHEAD_BYTES + (0 if self.row is None else len(self.row.value))


class RecentRows:
    """Rows by address; None: there is no such row. The least recently used ones are dropped above CACHE_BYTES."""

    def __init__(self) -> None:
        self._bytes = 0
        self._entries: OrderedDict[RowAddress, _Entry] = OrderedDict()

    def __contains__(self, address: RowAddress) -> bool:
        entry = self._entries.get(address)
        return entry is not None and not entry.is_changed_elsewhere

    def __getitem__(self, address: RowAddress) -> StoredRow | None:
        self._entries.move_to_end(address)
        return self._entries[address].row

    def has_seen(self, address: RowAddress) -> bool:
        """Whether the row is known, even if another gateway has changed it."""
        return address in self._entries

    def loaded(self, rows: Mapping[RowAddress, StoredRow | None]) -> None:
        """These rows were read from the cluster."""
        for address, row in each(rows.items()):
            entry = self._entries.get(address)
            is_changed = entry is not None and entry.version != (0 if row is None else row.version)
            self._keep(address, row, is_changed_elsewhere=is_changed)

    def written(self, rows: Mapping[RowAddress, StoredRow | None]) -> None:
        """This gateway has written these rows. A row with the version 0 has an unknown one."""
        for address, row in rows.items():
            entry = self._entries.get(address)
            if row is not None and not row.version:
                self._drop(address)
            else:
                is_changed = entry is not None and entry.is_changed_elsewhere
                self._keep(address, row, is_changed_elsewhere=is_changed)

    def outdated(self, addresses: Iterable[RowAddress]) -> None:
        """A commit has failed that required the versions of these rows."""
        for address in addresses:
            if address in self._entries:
                self._entries[address].is_changed_elsewhere = True

    def clear(self) -> None:
        """Forget all rows."""
        self._entries.clear()
        self._bytes = 0

    def _keep(self, address: RowAddress, row: StoredRow | None, *, is_changed_elsewhere: bool) -> None:
        self._drop(address)
        if row is not None and len(row.value) > limits.CACHED_ROW_BYTES_MAX:
            return
        entry = self._entries[address] = _Entry(row)
        entry.is_changed_elsewhere = is_changed_elsewhere
        self._bytes += entry.size
        while self._bytes > limits.CACHE_BYTES:
            self._bytes -= self._entries.popitem(last=False)[1].size

    def _drop(self, address: RowAddress) -> None:
        entry = self._entries.pop(address, None)
        if entry is not None:
            self._bytes -= entry.size


class NewKeys:
    """Which commands and scripts use keys that do not exist, such as those of a new job.

    After several such loads, the next unknown keys are taken as absent. The commit requires it.
    """

    def __init__(self) -> None:
        self._counts: dict[CommandKind, int] = {}

    def are_expected(self, command: CommandKind) -> bool:
        """Whether the unknown keys of a command are probably new."""
        return self._counts.get(command, 0) >= _ABSENT_MIN

    def found(self, command: CommandKind, *, is_new: bool) -> None:
        """Unknown keys of the command did not exist, or did."""
        if len(self._counts) > _COMMANDS_MAX:
            self._counts.clear()
        self._counts[command] = self._counts.get(command, 0) + 1 if is_new else 0
