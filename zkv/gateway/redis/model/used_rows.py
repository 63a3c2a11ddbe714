"""The rows that one execution of commands uses, and whether they show one moment.

Each change of a page also changes its metadata row. So a page belongs to a version of its metadata row if both were
read at one moment, or if the metadata row had that version before and after the page was read.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from zkv.budget import Charge
from zkv.documents.meter import each
from zkv.gateway.redis.model.large_elements import loaded_bytes_max
from zkv.gateway.redis.model.large_strings import Part, Span
from zkv.gateway.redis.model.loaded_names import LoadedNames
from zkv.gateway.redis.model.recent_rows import CommandKind, NewKeys, RecentRows
from zkv.gateway.redis.model.row_store import Loaded, RowAddress, RowsByAddress, StoredRow, version_of
from zkv.gateway.redis.model.rows import field_times, is_metadata
from zkv.gateway.redis.protocol import limits
from zkv.limits import SMALL_WORK_BYTES

ROW_BYTES: Final = 320  # the memory of a loaded row, besides its value


class UsedRows:
    """`recent`: rows that can be assumed to be unchanged; None: the commands only read. `command`: see NewKeys.

    `assumed` has the rows that were not loaded. `is_one_moment`: the loaded rows need no check of their versions.
    `only_keys`: the commands use no content of strings. Loaded rows can then lack it, so `recent` does not get them.
    """

    def __init__(self, recent: RecentRows | None, new_keys: NewKeys, command: CommandKind) -> None:
        self.recent = recent
        self.only_reads = recent is None
        self.has_reads = self.only_reads  # a command that only reads, or a script
        self.only_keys = False
        self._new_keys = new_keys
        self._command = command
        self._has_changed = False
        self.has_restarted = False
        self.is_reserved = False  # other writes of the loaded keys wait for the commit
        self.wanted: Sequence[RowAddress] = ()
        self.loaded: dict[RowAddress, StoredRow | None] = {}
        self.assumed: dict[RowAddress, StoredRow | None] = {}
        self.names: dict[int, LoadedNames] = {}
        self.content: dict[Span, bytes] = {}  # of large strings and pages, which never changes
        self.digests: dict[tuple[Part, ...], bytes] = {}  # of large elements
        self.fields_ms = 0  # the time for fields in later attempts, or else each could need a commit or an upload
        self.has_full_disk = False  # no expiry of fields can be recorded
        self.knows_is_upgraded = False  # see MissingIsUpgraded
        self.is_one_moment = True
        self.charge = Charge()
        self._row_bytes = 0
        self._unmeasured = 0  # bytes that were loaded since `_row_bytes` was measured

    def count(self, working_set_bytes: int) -> None:
        """Count the rows and the memory of their working set for the process. Raises Overloaded."""
        self.charge.require(self._row_bytes + working_set_bytes)

    def _measure(self) -> None:
        self._row_bytes = sum([ROW_BYTES + (len(row.value) if row else 0) for row in each(self.loaded.values())])
        self._row_bytes += sum([names.size for names in self.names.values()])
        self._row_bytes += sum([span.end - span.start for span in self.content])
        self._unmeasured = 0
        self.count(0)

    def expect(self, spans: Iterable[Span]) -> None:
        """These parts of large strings are loaded next. Raises Overloaded."""
        self.content |= dict.fromkeys(spans, b"")
        self._measure()

    def pages_ahead(self, needed: RowAddress) -> list[Span]:
        """Further large pages to load, with as many bytes as were loaded before. So a command needs few executions."""
        room = min(sum(map(len, self.content.values())), limits.LOADED_STRINGS_BYTES)
        spans: list[Span] = []
        for address, row in self.loaded.items():
            if row is None or row.large is None or is_metadata(address.key) or address == needed:
                continue
            if row.large.size > min(room, loaded_bytes_max()):
                continue
            missing = [one for one in Span(address, row.large, 0, row.large.size).pieces() if one not in self.content]
            spans += missing
            room -= row.large.size if missing else 0
        return spans

    def names_of(self, database: int) -> LoadedNames:
        """The names of keys that were loaded from a database."""
        if database not in self.names:
            self.names[database] = LoadedNames(database)
        return self.names[database]

    def names_loaded(self) -> None:
        """Further names were loaded. Raises Overloaded."""
        self._measure()

    def want(self, addresses: Collection[RowAddress]) -> None:
        """The execution needs these rows. Sets `wanted` to those that must be loaded."""
        recent = self.recent
        self.wanted = [
            one for one in each(addresses) if recent is None or (one not in recent and not self._is_new(one))
        ]

    def accept(self, guessed: Collection[RowAddress], *, has_writes: bool) -> bool:
        """Whether the result of an execution can be used that took these rows as absent. If not, they are wanted."""
        if guessed and has_writes and all(map(self._is_new, each(guessed))):
            self.assumed |= dict.fromkeys(guessed)
            return True
        self.wanted = list(guessed)
        return not guessed

    def _is_new(self, address: RowAddress) -> bool:
        """Whether the key probably does not exist."""
        if self.recent is None or not self._new_keys.are_expected(self._command):
            return False
        return is_metadata(address.key) and not self.recent.has_seen(address) and address not in self.assumed

    def next_load(self) -> Sequence[RowAddress]:
        """The wanted rows. A command that only reads loads its metadata rows again with them, which saves their check.

        Once a metadata row has changed, it loads the pages again too, so that the load is of use after another change.
        """
        if not self.only_reads or not self.loaded:
            return self.wanted
        again = [*self.loaded] if self._has_changed else _metadata_among(self.loaded)
        return [*again, *self.wanted] if len(again) + len(self.wanted) <= limits.LOAD_ROWS_MAX else self.wanted

    def all_metadata(self) -> Sequence[RowAddress]:
        """The metadata rows that were loaded or are wanted."""
        return _metadata_among(dict.fromkeys((*self.loaded, *self.wanted)))

    def due_hashes(self, at_ms: int) -> list[RowAddress]:
        """The metadata rows that do not record the expiry of a field by this time."""
        rows = each((self.loaded | self.assumed).items())
        return [one for one, row in rows if row and is_metadata(one.key) and field_times(row.value).is_due(at_ms)]

    def add(self, load: Loaded) -> bool:
        """These rows were loaded. Returns False if a metadata row has changed, so that earlier loads are of no use."""
        rows, known = load.rows, _metadata_among(self.loaded)
        has_changed = any(one in rows and version_of(rows[one]) != version_of(self.loaded[one]) for one in each(known))
        if has_changed:
            self.loaded, self._has_changed = {}, True
        self.wanted = ()
        if not load.is_one_moment and not self.loaded and not self.assumed:  # a page can be older than its metadata row
            self.wanted = [one for one in each(rows) if not is_metadata(one.key)]
            rows = {one: rows[one] for one in each(_metadata_among(rows))}
        self.loaded.update(rows)
        self._unmeasured += load.size
        if self._unmeasured > SMALL_WORK_BYTES:
            self._measure()
        self.is_one_moment = load.is_one_moment and all(one in rows for one in known)
        if self.recent is not None:
            self.recent.loaded({} if self.only_keys else rows)
            self._new_keys.found(self._command, is_new=not any(rows.values()))
        return not has_changed

    def has_loaded(self, rows: RowsByAddress) -> bool:
        """Whether all these rows were loaded, with the same versions."""
        loaded = self.loaded
        return all(one in loaded and version_of(loaded[one]) == version_of(row) for one, row in each(rows.items()))

    def replace(self, snapshot: RowsByAddress) -> None:
        """Use the rows of a snapshot, and no others."""
        self.loaded, self.assumed, self.wanted = dict(snapshot), {}, ()
        self.is_one_moment, self.recent = True, None
        self._measure()

    def conflict(self) -> None:
        """The commit has failed, perhaps because a row was not as assumed."""
        if self.recent is not None:
            self.recent.outdated(each(self.assumed))
            self._new_keys.found(self._command, is_new=False)

    def restart(self, *, keeps_content: bool = False) -> None:
        """Load all rows again. `keeps_content`: except the pieces of these rows, so that the next attempt is short."""
        rows = self.loaded | self.assumed if keeps_content and self.content else {}
        kept = {
            one: data for one, data in self.content.items() if (row := rows.get(one.address)) and row.large == one.row
        }
        used = [*dict.fromkeys((*self.loaded, *self.assumed, *self.wanted))]
        self.wanted = used if len(used) <= limits.LOAD_ROWS_MAX else _metadata_among(used)
        self.loaded, self.assumed, self.names, self.recent = {}, {}, {}, None
        self.has_restarted = True
        self.content, self._row_bytes = kept, sum(map(len, kept.values()))


def _metadata_among(addresses: Collection[RowAddress]) -> list[RowAddress]:
    return [one for one in each(addresses) if is_metadata(one.key)]
