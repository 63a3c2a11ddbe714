"""A gateway's cache of the rows that it has recently loaded or written. It saves a write the round trip of a load.

Another gateway can have changed a cached row, so the commit requires the row's version. If the commit fails, or if
there is nothing to write, the rows are loaded. The commands run again if a row differs.
"""

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from typing import Final

from zkv.documents.meter import each
from zkv.gateway.redis.model.row_store import RowAddress, StoredRow
from zkv.gateway.redis.protocol import limits

_OVERHEAD_BYTES: Final = 300  # of an entry without its row
_ABSENT_MIN: Final = 3  # after so many successive loads that found no row, a command's keys count as new
_COMMANDS_MAX: Final = 10_000

CommandKind = tuple[str, int]  # the name of a command, and a checksum of its script


class _Entry:
    """A cached row. While `is_changed_elsewhere`, it is not used; that ends when a load finds its version unchanged."""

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
    """The cached rows, by address. A cached None says that the row does not exist.

    Each row is only a hint (rule 40). A row that another gateway seems to write counts as not contained, so that
    commands load it first. The least recently used rows are dropped above CACHE_BYTES.
    """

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
        """Whether the cache has an entry for the row, even one that says it is absent or was changed elsewhere."""
        return address in self._entries

    def loaded(self, rows: Mapping[RowAddress, StoredRow | None]) -> None:
        """Cache rows that were read from the cluster, except those above CACHED_ROW_BYTES_MAX.

        A row whose version differs from the cached one counts as changed by another gateway, and is not used yet.
        """
        for address, row in each(rows.items()):
            entry = self._entries.get(address)
            is_changed = entry is not None and entry.version != (0 if row is None else row.version)
            self._keep(address, row, is_changed_elsewhere=is_changed)

    def written(self, rows: Mapping[RowAddress, StoredRow | None]) -> None:
        """Cache rows that this gateway has written. A row with the version 0, which means unknown, is dropped."""
        for address, row in rows.items():
            entry = self._entries.get(address)
            if row is not None and not row.version:
                self._drop(address)
            else:
                is_changed = entry is not None and entry.is_changed_elsewhere
                self._keep(address, row, is_changed_elsewhere=is_changed)

    def outdated(self, addresses: Iterable[RowAddress]) -> None:
        """Stop using these rows until they are loaded: a commit that required their versions has failed."""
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
    """Learns which commands and scripts usually name keys that do not exist yet, such as the keys of a new job.

    After several loads of a command have found nothing, its next unknown keys are taken as absent without a load. The
    commit then requires that they are absent.
    """

    def __init__(self) -> None:
        self._counts: dict[CommandKind, int] = {}

    def are_expected(self, command: CommandKind) -> bool:
        """Whether the unknown keys of a command are probably new."""
        return self._counts.get(command, 0) >= _ABSENT_MIN

    def found(self, command: CommandKind, *, is_new: bool) -> None:
        """Count a load in which the unknown keys of a command did not exist. Without `is_new`, reset that count."""
        if len(self._counts) > _COMMANDS_MAX:
            self._counts.clear()
        self._counts[command] = self._counts.get(command, 0) + 1 if is_new else 0
