"""The import of an RDB file. It adds keys, so the files of all servers of a Redis Cluster can follow each other."""

import mmap
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from zkv.errors import InvalidRequest
from zkv.gateway.redis.model.rdb.files import Library, ModuleData, Record, read_file
from zkv.gateway.redis.model.rdb.strings import Damaged
from zkv.gateway.redis.model.rows import now_ms
from zkv.moving.move import LISTED_MAX, Run
from zkv.moving.redis.comparison import library_name, shown
from zkv.moving.redis.copier import Copier, checked
from zkv.moving.redis.target import Target
from zkv.moving.saved_state import SavedState

BATCH_KEYS = 2_000
_BATCH_BYTES: Final = 4 * 1024 * 1024
_PROGRESS: Final = b"progress"


class RdbFile:
    """An RDB file that can be read several times. `libraries` and `modules` are complete after one pass."""

    def __init__(self, path: str) -> None:
        if path == "-" or (Path(path).exists() and not Path(path).is_file()):
            raise InvalidRequest("an RDB file is read twice, so it must be a regular file", advice="save it first")
        self._path = path
        with Path(path).open("rb") as file:
            status = os.fstat(file.fileno())
            self._data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) if status.st_size else b""
        self.identity = f"rdb {Path(path).resolve()} {status.st_size} {status.st_mtime_ns}"
        self.libraries: dict[bytes, bytes] = {}
        self.modules: dict[str, None] = {}

    def close(self) -> None:
        """Close the file."""
        if isinstance(self._data, mmap.mmap):
            self._data.close()

    def batches(self) -> Iterator[list[Record]]:
        """Yield the keys of the file in batches, each of one database. Raises InvalidRequest."""
        batch: list[Record] = []
        start = 0
        for record, end in self._records():
            if batch and (
                len(batch) == BATCH_KEYS or record.database != batch[0].database or end - start > _BATCH_BYTES
            ):
                yield batch
                batch, start = [], end
            batch.append(checked(record))
        if batch:
            yield batch

    def _records(self) -> Iterator[tuple[Record, int]]:
        try:
            for one, end in read_file(self._data):
                if isinstance(one, Library):
                    self.libraries[library_name(one.source)] = one.source
                elif isinstance(one, ModuleData):
                    self.modules[one.name] = None
                else:
                    yield one, end
        except Damaged as error:
            what = f"{self._path} cannot be read: {error}"
            raise InvalidRequest(what, advice="copy it again, or let Redis save a new one") from None


class FileMove:
    """The import of one RDB file; see Move.

    It can resume: its stored progress counts the keys that are certainly written, and those that may have been written.
    """

    def __init__(self, file: RdbFile, target: Target, state: SavedState, run: Run) -> None:
        self._file, self._target, self._state, self._run = file, target, state, run
        self._copier = Copier(target, run)
        self._batches = file.batches()
        self._written, self._begun = map(int, state.load().get(_PROGRESS, b"0 0").split())
        self._read = 0
        run.report.unit = "keys"

    def check(self) -> None:
        """Read the whole file, and report the unsupported data and the keys and libraries that would be overwritten.

        A damaged file raises InvalidRequest here, before anything is written. The keys that an interrupted run may have
        written do not count as overwritten. Raises NotPossible unless the options allow what is found.
        """
        report, existing, count = self._run.report, list[str](), 0
        for batch in self._file.batches():
            live = [one for one in batch[max(self._begun - report.total, 0) :] if _is_live(one)]
            keys = [one.key for one in live if not isinstance(one.content, str)]
            found = self._target.existing(batch[0].database, keys)
            existing += [shown(batch[0].database, key) for key in found[: LISTED_MAX - len(existing)]]
            count += len(found)
            self._copier.note_unsupported(filter(_is_live, batch))
            report.total += len(batch)
        self._copier.report_unsupported([f"data of the module type {name}" for name in self._file.modules])
        existing += [f"{count - len(existing):,} further keys"] if count > len(existing) else []
        self._run.add_existing(existing + self._copier.existing_libraries(self._file.libraries))

    def begin(self) -> None:
        """Enter the stage of copying, and write the file's function libraries to zkv."""
        self._run.report.stage = "copying"
        self._copier.write_libraries(self._file.libraries)

    def set_goal(self) -> None:
        """Do nothing: a file does not change, so the goal is always its end."""

    def advance(self) -> bool:
        """Store the progress, and write the next batch of keys. Returns True once the file has no further batch.

        Of a batch that an earlier run has written, only the keys that zkv now lacks are written again.
        """
        if (batch := next(self._batches, None)) is None:
            return True
        self._read += len(batch)
        live = [*filter(_is_live, batch)]
        if self._read <= self._written:
            self._write_missing(batch[0].database, [one for one in live if not isinstance(one.content, str)])
            return False
        self._begun = max(self._begun, self._read)
        self._state.save(_PROGRESS, b"%d %d" % (self._written, self._begun))
        self._run.report.copied += self._copier.write(live, deletes_unsupported=False)
        self._written = self._read
        return False

    def _write_missing(self, database: int, written: list[Record]) -> None:
        """Write again the keys of an earlier run that were deleted since, such as by FLUSHDB."""
        found = {*self._target.existing(database, [one.key for one in written])}
        missing = [one for one in written if one.key not in found]
        self._run.report.copied += len(found) + self._copier.write(missing, deletes_unsupported=False)

    def settle(self) -> bool:
        """Return True, because the import of a file has nothing to try again."""
        return True

    def finish(self) -> None:
        """Delete the stored progress, so that another import of this file starts from its beginning."""
        self._state.save(_PROGRESS, None)

    def verify(self) -> None:
        """Compare the file's keys and libraries with zkv, and report the differences.

        Keys that have expired, and keys that only zkv has, are ignored.
        """
        for batch in self._file.batches():
            self._run.report.total += len(batch)
            self._copier.compare(batch[0].database, [*filter(_is_live, batch)])
        self._copier.compare_libraries(self._file.libraries)


def _is_live(record: Record) -> bool:
    return record.content is not None and not 0 < record.expires_ms <= now_ms()
