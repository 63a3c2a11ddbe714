"""The import from a Redis server or cluster. Each database that it copies gets exactly the source's keys in zkv.

A pass copies all keys of a database, and deletes those that only zkv has. After that, a key is read again whenever the
source reports a change. A new pass begins whenever reports can be missing: after a lost connection, a flush, SWAPDB or
a failover. After a restart of the source the import stops, because zkv can have the only copy of some writes.

A source that is a replica stands for its primary. So the import waits until the replica has the primary's writes,
before each round of copying and before a comparison.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from zkv.errors import NotPossible
from zkv.gateway.redis.model.dump import load_functions, open_payload
from zkv.gateway.redis.model.rdb.files import Record, content_or_reason
from zkv.gateway.redis.model.rdb.strings import Damaged
from zkv.gateway.redis.model.rdb.values import STREAMS
from zkv.gateway.redis.model.tables import DATABASES
from zkv.moving.move import Run
from zkv.moving.redis.comparison import library_name, shown, shown_library
from zkv.moving.redis.copier import Copier, checked, has_place
from zkv.moving.redis.source import Dump, Source
from zkv.moving.redis.target import Target
from zkv.moving.saved_state import SavedState

_BATCH_KEYS: Final = 2_000
_BATCH_BYTES: Final = 4 * 1024 * 1024
_PLAIN_TYPES: Final = (b"none", b"string", b"list", b"set", b"zset", b"stream", b"hash")
_PROGRESS: Final = b"progress"


class _Progress(msgspec.Struct):
    """The stored record of what an import has begun to write. A resumed import may overwrite that."""

    databases: set[int] = msgspec.field(default_factory=set)
    libraries: set[bytes] = msgspec.field(default_factory=set)
    is_complete: bool = False
    lives: dict[str, tuple[str, str]] = msgspec.field(default_factory=dict)  # see Source.continues


class ServerMove:
    """The import from one Redis server or cluster; see Move."""

    def __init__(self, source: Source, target: Target, state: SavedState, run: Run) -> None:
        self._source, self._target, self._state, self._run = source, target, state, run
        self._copier = Copier(target, run)
        self._before = msgspec.msgpack.decode(state.load().get(_PROGRESS, b"\x80"), type=_Progress)
        source.connect(run.display.say)
        self._own = (
            _Progress() if self._before.is_complete or not source.continues(self._before.lives) else self._before
        )
        self._allowed = {*self._own.databases}  # the databases that need no further check for existing keys
        self._passes: dict[int, Iterator[bool]] = {}  # by database
        self._passed: set[int] = set()  # databases whose pass has begun
        self._due: list[bytes] = []  # changed keys
        self._streams: dict[int, dict[bytes, int]] = {}  # the hashes of their dumps, by database
        self._batch_keys = 1
        run.report.unit = "keys"

    def check(self) -> None:
        """Scan the source, and report its unsupported keys and the data in zkv that the import would overwrite.

        Raises NotPossible unless the options allow what is found.
        """
        sizes = self._source.sizes()
        self._run.report.total = sum(sizes.values())
        for database in sizes:
            for keys in self._source.keys(database):
                typed = zip(keys, self._source.types(database, keys), strict=True)
                doubtful = [key for key, kind in typed if kind not in _PLAIN_TYPES or not has_place(database, key)]
                for dumps in self._dumps(database, doubtful):
                    self._copier.note_unsupported([_record(database, one) for one in dumps])
        self._copier.report_unsupported()
        libraries = self._libraries()
        self._require_free(self._databases(), libraries)
        further = [one for one in sorted(self._own.databases) if any(self._only_in_zkv(one))]
        lacking = sorted((self._own.libraries - libraries.keys()) & self._target.libraries().keys())
        self._run.add_existing(
            [f"database {one}, with keys that the source lacks" for one in further]
            + [f"{shown_library(one)}, which the source lacks" for one in lacking]
        )

    def _wait_for_replicas(self, *, is_following: bool = False) -> None:
        """Wait until each source server that is a replica has the writes that its primary has now.

        With `is_following`, a broken link is waited out until the user stops the import. Otherwise it raises
        NotPossible after the timeout.
        """
        self._source.wait_for_replicas(self._run.display.say, lambda: is_following and not self._run.is_stopped())

    def _has_read_detached(self) -> bool:
        """Whether a pass can have read a replica that had dropped its keys, and so must be repeated.

        An import that follows needs no such check, because the replica reports the drop as a change.
        """
        return self._source.was_detached and not self._run.options.follows

    def _databases(self) -> list[int]:
        return sorted({*self._source.sizes(), *self._before.databases, *self._own.databases})

    def _libraries(self) -> dict[bytes, bytes]:
        return {library_name(one): one for payload in self._source.functions() for one in load_functions(payload)}

    def _require_free(self, databases: Sequence[int], libraries: dict[bytes, bytes]) -> None:
        new = [one for one in databases if one not in self._allowed and one < DATABASES]
        filled = [one for one in new if any(self._target.keys(one))]
        existing = [f"database {one}, including keys that the source lacks" for one in filled]
        if libraries.keys() - self._own.libraries:
            existing += self._copier.existing_libraries(libraries, self._own.libraries)
        self._run.add_existing(existing)
        self._allowed.update(databases)
        self._own.libraries.update(libraries)

    def _save(self) -> None:
        """Store the progress. Raises NotPossible if the import has lost its lock, or if the source has restarted.

        Call it between reading keys and writing them, so that in these cases nothing overwrites the data in zkv.
        """
        self._own.lives = self._source.require_same_data()
        self._state.save(_PROGRESS, msgspec.msgpack.encode(self._own))

    def begin(self) -> None:
        """Set the report's stage to copying. Nothing is written yet."""
        self._run.report.stage = "copying"

    def set_goal(self) -> None:
        """Plan the work for `advance`: a pass over each database that had none, and the keys reported as changed.

        It first waits for replicas to catch up. If reports can be missing, every database gets a new pass. Changes are
        read only with `--follow`. Without `--replace`, this raises NotPossible if a database that is new to the import
        has keys in zkv.
        """
        self._wait_for_replicas(is_following=self._run.options.follows)
        changed = self._source.changed_keys() if self._run.options.follows else set()
        if self._has_read_detached():
            changed, self._source.was_detached = None, False
        if changed is None:
            self._passed, self._due = set(), []
        else:
            self._due = [*changed.union(self._due)]
        databases = [one for one in self._databases() if one not in self._passed]
        self._require_free(databases, {})
        self._own.databases.update(databases)
        self._passed.update(databases)
        self._passes |= {one: self._pass(one) for one in databases}
        if changed is None:
            self._run.report.copied = 0

    def advance(self) -> bool:
        """Copy one batch of keys, and return whether all planned work is done.

        The passes, each of which copies a whole database, come first. The keys that have changed in the source follow.
        """
        report = self._run.report
        self._source.collect()
        if self._passes:
            report.stage, database = "copying", min(self._passes)
            if not next(self._passes[database], False):
                del self._passes[database]
        elif self._due:
            keys, self._due[-_BATCH_KEYS:] = self._due[-_BATCH_KEYS:], []
            for database in sorted(self._own.databases):
                self._copy(database, keys)
            report.changes += len(keys)
        if not self._passes and self._run.options.follows:
            report.stage = "following"
        return not self._passes and not self._due

    def _pass(self, database: int) -> Iterator[bool]:
        self._save()
        for keys in self._only_in_zkv(database):
            self._copy(database, keys)
            yield True
        for keys in self._source.keys(database):
            self._run.report.copied += self._copy(database, keys)
            yield True

    def _only_in_zkv(self, database: int) -> Iterator[list[bytes]]:
        for keys in self._target.keys(database) if database < DATABASES else ():
            yield [key for key, kind in zip(keys, self._source.types(database, keys), strict=True) if kind == b"none"]

    def _dumps(self, database: int, keys: Sequence[bytes]) -> Iterator[list[Dump]]:
        """Yield the dumps of the source's keys in batches.

        The source holds a batch in memory, so the size of the last batch's values decides how many keys the next one
        has.
        """
        start = 0
        while start < len(keys):
            dumps = self._source.dumps(database, keys[start : start + self._batch_keys])
            start += len(dumps)
            fitting = len(dumps) * _BATCH_BYTES // (1 + sum([len(one.payload or b"") for one in dumps]))
            self._batch_keys = max(min(fitting, 4 * self._batch_keys, 2 * _BATCH_KEYS), 1)
            yield dumps
            self._source.collect()

    def _copy(self, database: int, keys: Sequence[bytes]) -> int:
        """Make these keys in zkv equal to those of the source, and return how many zkv has stored.

        A key that the source lacks, or that is skipped as unsupported, is deleted in zkv and not counted.
        """
        streams, copied = self._streams.setdefault(database, {}), 0
        for dumps in self._dumps(database, [*dict.fromkeys(keys)]):
            records = [_record(database, one) for one in dumps]
            self._save()
            copied += self._copier.write(records, deletes_unsupported=True)
            for key, payload, _ in dumps:
                if payload and payload[0] in STREAMS:
                    streams[key] = hash(payload)
                else:
                    streams.pop(key, None)
        return copied

    def settle(self) -> bool:
        """Copy the changes that the source does not report: function libraries, and with `--follow` consumer groups.

        Returns False if the passes must be repeated, because they can have read a replica whose link was down.
        """
        for database, streams in self._streams.items() if self._run.options.follows else ():
            dumps = (one for some in self._dumps(database, [*streams]) for one in some)
            changed = [one.key for one in dumps if hash(one.payload) != streams[one.key]]
            self._run.report.changes += self._copy(database, changed)
        libraries = self._libraries()
        self._require_free((), libraries)
        self._save()
        for name in self._own.libraries - libraries.keys():
            self._target.set_library(name, None)
            self._own.libraries.remove(name)
        self._copier.write_libraries(libraries)
        return not self._has_read_detached()

    def finish(self) -> None:
        """Store that the import is complete, so that a later run begins a new import instead of resuming."""
        self._own.is_complete = True
        self._save()

    def verify(self) -> None:
        """Compare the source's keys and libraries with zkv, and report the differences and keys that only zkv has."""
        self._wait_for_replicas()
        self._run.report.total = sum(self._source.sizes().values())
        named = self._source.only_database  # also if it is empty
        filled = [one for one in range(DATABASES) if named is None and any(self._target.keys(one))]
        databases = {*self._databases(), *filter(self._source.has_database, filled)}
        for database in sorted(databases) if named is None else [named]:
            for keys in (some for side in (self._source.keys, self._only_in_zkv) for some in side(database)):
                for dumps in self._dumps(database, keys):
                    self._copier.compare(database, [_record(database, one) for one in dumps], self._source.inexact_ms)
        self._copier.compare_libraries(self._libraries())
        self._wait_for_replicas()  # the link can have broken meanwhile


def _record(database: int, dump: Dump) -> Record:
    if dump.payload is None:
        return Record(database, dump.key, None)
    version = 0
    try:
        reader, version = open_payload(dump.payload)
        content = content_or_reason(reader, reader.byte(), version)
    except Damaged as error:
        if not version:
            what = f"the dump of {shown(database, dump.key)} is damaged: {error}"
            raise NotPossible(what, advice="run the command again") from None
        content = f"a value that zkv cannot read, in RDB version {version}: {error}"
    return checked(Record(database, dump.key, content, dump.expires_ms))
