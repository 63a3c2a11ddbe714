"""The rows that one execution uses, and whether they show one moment.

Each change of a page also changes its metadata row. So a page belongs to a version of its metadata row if both were
read at one moment, or if the metadata row had that version before and after the page was read.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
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
from zkv.net import machine

ROW_BYTES: Final = 320  # the memory of a loaded row, besides its value
_FEW_GUESSES: Final = 0.25  # of the known rows; a run that finds more new keys has paid for its repetition


class UsedRows:
    """The rows of one execution. They outlast its runs, each of which builds a new working set from them.

    Invariants:
    - `loaded` has the rows that this execution has read from the cluster
    - `assumed` has the rows that it took from `recent`, or guessed to be absent; their versions must still be checked
    - after `restart`, the execution uses `recent` no more

    Other fields:
    - `wanted` has the rows to load before the next run
    - `recent` is the gateway's cache of rows, or None if the commands only read
    - `is_one_moment`: all loaded rows were current at the same time, so a read needs no further check
    - `only_keys`: the commands use no content of strings, so loaded rows can lack it and do not enter `recent`
    - `command` names the command for NewKeys, and `charge` counts the memory in the budget of the process
    - `load_now` pauses the present run until rows are loaded; it is None if the run cannot pause
    - `key_pauses`: for how many more unknown keys a run that can pause does so; it takes further ones as absent
    - `key_pauses_s`: for how much longer it does so in any case, because other writers can have added a few keys
    - `only_deletes`: the commands are DEL or UNLINK, without watched keys
    """

    only_deletes = False
    _loads = 0
    load_now: Callable[[Sequence[RowAddress]], None] | None = None
    key_pauses = 0
    key_pauses_s = 0.0

    def __init__(self, recent: RecentRows | None, new_keys: NewKeys, command: CommandKind) -> None:
        self.recent = recent
        self.only_reads = recent is None
        self.has_reads = self.only_reads  # one of the commands only reads, or is a script
        self.only_keys = False
        self._new_keys = new_keys
        self._command = command
        self._has_changed = False
        self.is_reserved = False  # other writes of the loaded keys wait for the commit
        self.wanted: Sequence[RowAddress] = ()
        self.loaded: dict[RowAddress, StoredRow | None] = {}
        self.assumed: dict[RowAddress, StoredRow | None] = {}
        self.names: dict[int, LoadedNames] = {}
        self.content: dict[Span, bytes] = {}  # loaded pieces of large strings and pages; they never change
        self.digests: dict[tuple[Part, ...], bytes] = {}  # of large elements
        # Fixes the time of field TTLs for later attempts; with a new time, each could need another commit or upload.
        self.fields_ms = 0
        self.has_full_disk = False  # no expiry of fields can be recorded
        self.is_one_moment = True
        # For a page, the number of its load. For a metadata row, that of the first load that was not read before it.
        self._load_numbers: dict[RowAddress, int] = {}
        self.charge = Charge()
        self._row_bytes = 0
        self._unmeasured = 0  # bytes that were loaded since `_row_bytes` was measured

    def count(self, working_set_bytes: int) -> None:
        """Charge the loaded rows plus `working_set_bytes` to the memory budget of the process. Raises Overloaded."""
        self.charge.require(self._row_bytes + working_set_bytes)

    def _measure(self) -> None:
        self._row_bytes = sum([ROW_BYTES + (len(row.value) if row else 0) for row in each(self.loaded.values())])
        self._row_bytes += sum([names.size for names in self.names.values()])
        self._row_bytes += sum([span.end - span.start for span in self.content])
        self._unmeasured = 0
        self.count(0)

    def expect(self, spans: Iterable[Span]) -> None:
        """Count the memory of pieces of large strings before they are loaded. Raises Overloaded.

        Each piece gets an empty placeholder in `content`, which the caller must replace before the next run.
        """
        self.content |= dict.fromkeys(spans, b"")
        self._measure()

    def pages_ahead(self, needed: RowAddress) -> list[Span]:
        """Return the unloaded pieces of further large pages, to load together with the page `needed`.

        They are at most as large as the content loaded so far. So the loads can double, and a command needs few runs.
        """
        room = min(sum(map(len, self.content.values())), limits.LOADED_STRINGS_BYTES)
        spans: list[Span] = []
        for address, row in self.loaded.items():
            if row is None or row.large is None or is_metadata(address.key) or address == needed:
                continue
            if row.large.size > min(room, loaded_bytes_max()):
                continue
            missing = [
                piece for piece in Span(address, row.large, 0, row.large.size).pieces() if piece not in self.content
            ]
            spans += missing
            room -= row.large.size if missing else 0
        return spans

    def names_of(self, database: int) -> LoadedNames:
        """Return this execution's record of the key names loaded from a database. The first call creates it empty."""
        if database not in self.names:
            self.names[database] = LoadedNames(database)
        return self.names[database]

    def names_loaded(self) -> None:
        """Count the memory again after names of keys were loaded. Raises Overloaded."""
        self._measure()

    def want(self, addresses: Collection[RowAddress]) -> None:
        """Set `wanted` to these rows, except those that are cached or probably absent."""
        recent = self.recent
        self.wanted = [
            address
            for address in each(addresses)
            if recent is None or (address not in recent and not self._is_new(address))
        ]

    def accept(self, guessed: Collection[RowAddress], *, has_writes: bool) -> bool:
        """Decide whether a run counts although it took the rows in `guessed` as absent without loading them.

        A write counts if the keys are probably new, because its commit checks that they are absent. Otherwise this
        returns False, and the rows are wanted for the next run.
        """
        if guessed and has_writes and all(map(self._is_new, each(guessed))):
            self.assumed |= dict.fromkeys(guessed)
            return True
        self.wanted = list(guessed)
        if guessed:
            known = len(self.loaded) + len(self.assumed)
            self.key_pauses = known if len(guessed) <= known * _FEW_GUESSES else 0
        return not guessed

    def _is_new(self, address: RowAddress) -> bool:
        """Whether a key probably does not exist: it was never seen, and this command usually names new keys."""
        if self.recent is None or not self._new_keys.are_expected(self._command):
            return False
        return is_metadata(address.key) and not self.recent.has_seen(address) and address not in self.assumed

    def next_load(self) -> Sequence[RowAddress]:
        """Return the rows to load next, which are normally those in `wanted`.

        Commands that only read also load their metadata rows again, which saves a separate check of their versions.
        Once a metadata row has changed, they load the earlier pages again too, so that the load is of use after a
        further change.
        """
        if not self.only_reads or not self.loaded:
            return self.wanted
        again = [*self.loaded] if self._has_changed else _metadata_among(self.loaded)
        return [*again, *self.wanted] if len(again) + len(self.wanted) <= limits.LOAD_ROWS_MAX else self.wanted

    def all_metadata(self) -> Sequence[RowAddress]:
        """The metadata rows that were loaded or are wanted."""
        return _metadata_among(dict.fromkeys((*self.loaded, *self.wanted)))

    def due_hashes(self, at_ms: int) -> list[RowAddress]:
        """Return the hashes with a field that has expired by `at_ms`, if their metadata row does not record that."""
        rows = each((self.loaded | self.assumed).items())
        return [
            address
            for address, row in rows
            if row and is_metadata(address.key) and field_times(row.value).is_due(at_ms)
        ]

    def add(self, load: Loaded) -> bool:
        """Add the rows of a load. Returns False if a metadata row has changed; the earlier loads are then dropped.

        If the first load does not show one moment, only its metadata rows are kept, and its pages are `wanted` again.
        The kept rows also go into the gateway's cache, if the execution uses it. Raises Overloaded.
        """
        rows, known = load.rows, _metadata_among(self.loaded)
        has_changed = any(
            address in rows and version_of(rows[address]) != version_of(self.loaded[address]) for address in each(known)
        )
        if has_changed:
            self.loaded, self._has_changed = {}, True
        self.wanted = ()
        if not load.is_one_moment and not self.loaded and not self.assumed:  # a page can be older than its metadata row
            self.wanted = [address for address in each(rows) if not is_metadata(address.key)]
            rows = {address: rows[address] for address in each(_metadata_among(rows))}
        self._keep(rows, is_one_moment=load.is_one_moment)
        self._unmeasured += load.size
        if self._unmeasured > SMALL_WORK_BYTES:
            self._measure()
        self.is_one_moment = load.is_one_moment and all(address in rows for address in known)
        if self.recent is not None:
            self.recent.loaded({} if self.only_keys else rows)
            self._new_keys.found(self._command, is_new=not any(rows.values()))
        return not has_changed

    def pause_for_key(self, address: RowAddress) -> bool:
        """Pause the run until an unknown key is loaded. Returns False if the run must take it as absent instead."""
        if self.load_now is None or (self.key_pauses <= 0 and self.key_pauses_s <= 0):
            return False
        began_s = machine.monotonic_s()
        self.load_now([address])
        self.key_pauses -= 1
        self.key_pauses_s -= machine.monotonic_s() - began_s
        return True

    def extend(self, load: Loaded) -> None:
        """Add the rows for which a run has paused. They were not known before. Raises Overloaded."""
        self._keep(load.rows, is_one_moment=load.is_one_moment)
        self.is_one_moment = False
        self._row_bytes += load.size
        self.charge.require(self.charge.size + load.size)

    def _keep(self, rows: RowsByAddress, *, is_one_moment: bool) -> None:
        for address in each(rows):
            if not is_metadata(address.key):
                self._load_numbers[address] = self._loads
            elif address not in self.loaded and address not in self.assumed:
                self._load_numbers[address] = self._loads + (not is_one_moment)
        self._loads += 1
        self.loaded.update(rows)

    def is_known(self, address: RowAddress) -> bool:
        """Whether the row is loaded or cached. A row from the gateway's cache is added to the assumed rows."""
        if address in self.loaded or address in self.assumed:
            return True
        if self.recent is None or address not in self.recent:
            return False
        self.assumed[address], self._load_numbers[address] = self.recent[address], self._loads
        return True

    def needs_check(self, page: RowAddress, metadata: RowAddress) -> bool:
        """Whether a page can be older than this metadata row. If a loaded one can, the rows are not of one moment."""
        if page in self.assumed:
            return True
        is_older = self._load_numbers.get(page, 0) < self._load_numbers.get(metadata, 0)
        self.is_one_moment &= not is_older
        return is_older

    def has_loaded(self, rows: RowsByAddress) -> bool:
        """Whether all these rows were loaded, with the same versions."""
        loaded = self.loaded
        return all(
            address in loaded and version_of(loaded[address]) == version_of(row) for address, row in each(rows.items())
        )

    def replace(self, snapshot: RowsByAddress) -> None:
        """Replace all loaded and assumed rows by those of a snapshot, and stop using the gateway's cache."""
        self.loaded, self.assumed, self.wanted = dict(snapshot), {}, ()
        self.is_one_moment, self.recent, self._load_numbers = True, None, {}
        self._measure()

    def conflict(self) -> None:
        """Distrust the assumed rows in later executions, because a commit that required them has failed."""
        if self.recent is not None:
            self.recent.outdated(each(self.assumed))
            self._new_keys.found(self._command, is_new=False)

    def restart(self, *, keeps_content: bool = False) -> None:
        """Drop all rows, stop using the gateway's cache, and put the rows that were used into `wanted`.

        If they exceed one load, only the metadata rows are wanted. With `keeps_content`, the loaded pieces of large
        rows are kept, so that the next attempt is short.
        """
        rows = self.loaded | self.assumed if keeps_content and self.content else {}
        kept = {
            one: data for one, data in self.content.items() if (row := rows.get(one.address)) and row.large == one.row
        }
        used = [*dict.fromkeys((*self.loaded, *self.assumed, *self.wanted))]
        self.wanted = used if len(used) <= limits.LOAD_ROWS_MAX else _metadata_among(used)
        self.loaded, self.assumed, self.names, self.recent = {}, {}, {}, None
        self.content, self._row_bytes = kept, sum(map(len, kept.values()))


def _metadata_among(addresses: Collection[RowAddress]) -> list[RowAddress]:
    return [address for address in each(addresses) if is_metadata(address.key)]
