"""Saves a snapshot in a location: a small one as a single file, and a large one in parts (rule 122).

The process that has taken the snapshot keeps it open, and saves the first parts. Further processes read the same
snapshot. Each gets some shards, reads them until its part is full, and returns the positions that it has reached.
"""

import errno
import io
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from secrets import token_hex
from typing import BinaryIO, Final, NamedTuple

import zkv
from zkv.backup.format import ArchiveWriter, Header
from zkv.backup.locations import Location
from zkv.backup.names import parts_prefix
from zkv.backup.parts import Head, Part, begin_part, part_name, write_head
from zkv.backup.processes import default_processes, started
from zkv.backup.retention import delete_abandoned_parts
from zkv.backup.saving import Unread, UnreadRows, all_unread, write_archive
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import JoinRequest
from zkv.core.protocol.new_forms import BACKUP_PARTS
from zkv.errors import InvalidRequest

PART_BYTES = 16 * 1024 * 1024  # of rows, before compression; the least that a full part has
PARTS_ALONE: Final = 64  # by default, one process handles so many; the start of another one costs as much as four
_GROWTH: Final = 256  # a part may have this fraction of all earlier rows, so 100 TB need only some thousand parts
_PART_BYTES_MAX: Final = 64 * 1024**3  # well below the largest object in S3
_UNREAD_PER_TASK: Final = 1_024


class Savers(NamedTuple):
    """Who saves a backup. `connect` gives a further process its client, and is pickled. `processes` is their number.

    None chooses the number by the backup's size and the host's cores. `timeout_s` applies to each request for rows.
    """

    client: zkv.Client
    timeout_s: float
    connect: Callable[[], zkv.Client] | None = None
    processes: int | None = None


class _Target(NamedTuple):
    location: Location
    name: str
    header: Header
    timeout_s: float


class _Saved(NamedTuple):
    """A stored part. `size` counts its rows before compression, and `unread` is what its task has left."""

    part: Part
    rows: int
    size: int
    unread: list[Unread]


def part_bytes(size: int) -> int:
    """Return the bytes at which a part is full, in a backup that has at least `size` bytes."""
    return min(max(PART_BYTES, size // _GROWTH), _PART_BYTES_MAX)


def save_backup(
    savers: Savers,
    location: Location,
    name: str,
    header: Header,
    snapshot: OpenSnapshot,
    report: Callable[[int], None],
    sizes: dict[str, int] | None = None,
) -> int:
    """Save the snapshot as the backup `name`, and return its number of rows. Raises ZkvError or OSError.

    `report` gets the number of rows so far. For `sizes`, see `Location.writing`.
    """
    rows = UnreadRows(savers.client, savers.timeout_s, all_unread(snapshot))
    if (savers.processes or 1) > 1:
        BACKUP_PARTS.require(header.finished)
    if not BACKUP_PARTS.is_allowed(header.finished):
        with location.writing(name, sizes) as file:
            return write_archive(file, header, rows.pieces(), report)
    first = io.BytesIO()
    writer = _write_rows(first, header, rows, PART_BYTES, begins_large=False)
    if not rows.unread:
        with location.writing(name, sizes) as file:
            file.write(first.getvalue())
        return writer.rows
    with suppress(OSError):  # the job may have no other right than to write backups
        delete_abandoned_parts(location, time.time())
    run = _Run(_Target(location, name, header, savers.timeout_s), report)
    with run.deleted_on_failure():
        part = _store_part(run.target, run.next_name(), lambda file: file.write(first.getvalue()))[0]
        first.close()
        run.add(_Saved(part, writer.rows, writer.size, rows.unread))
        run.save_rest(savers, snapshot)
        head = run.head()
    with location.writing(name, sizes) as file:
        write_head(file, head)
    return run.rows


class _Run:
    """The parts of one backup, and the rows that neither a part nor a running task has."""

    def __init__(self, target: _Target, report: Callable[[int], None]) -> None:
        self.target = target
        self.rows = 0
        self._report = report
        self._id = token_hex(8)
        self._begun = self._size = 0
        self._parts: list[Part] = []
        self._unread: list[Unread] = []

    def next_name(self) -> str:
        self._begun += 1
        return part_name(self._id, self._begun)

    def add(self, saved: _Saved) -> None:
        self._parts.append(saved.part)
        self._unread[:0] = saved.unread  # begun shards come first, so that the nodes can release them early
        self._size += saved.size
        self.rows += saved.rows
        self._report(self.rows)

    def save_rest(self, savers: Savers, snapshot: OpenSnapshot) -> None:
        count = savers.processes or default_processes()
        while self._unread and (count == 1 or not savers.connect or (not savers.processes and self._is_small)):
            task = self._next_task(1)
            assert task is not None
            self.add(task((savers.client, self.target)))
        if self._unread and savers.connect:
            with started(count, partial(_joined, savers.connect, snapshot, self.target)) as processes:
                for saved in processes.results(self._next_task):
                    self.add(saved)

    @property
    def _is_small(self) -> bool:
        return len(self._parts) < PARTS_ALONE

    def _next_task(self, idle: int) -> Callable[[tuple[zkv.Client, _Target]], _Saved] | None:
        count = min(-(-len(self._unread) // idle), _UNREAD_PER_TASK)
        some, self._unread = self._unread[:count], self._unread[count:]
        return partial(_save_part, self.next_name(), some, part_bytes(self._size)) if some else None

    def head(self) -> Head:
        """Return the head. Raises OSError if a part is gone, as when a slow backup was taken for abandoned."""
        assert not self._unread
        location, name, header, _ = self.target
        head = Head(name, header, tuple(sorted(self._parts, key=lambda part: part.name)))
        try:
            with suppress(OSError):  # the job may lack the right to list
                head.check_sizes(location.sizes(parts_prefix(name)))
        except InvalidRequest as error:
            raise OSError(errno.EIO, error.what, location.address(name)) from error
        return head

    @contextmanager
    def deleted_on_failure(self) -> Iterator[None]:
        with ExitStack() as stack:
            stack.callback(self._delete_parts)
            yield
            stack.pop_all()

    def _delete_parts(self) -> None:
        location, prefix = self.target.location, parts_prefix(self.target.name)
        with suppress(OSError):  # a later backup deletes them
            for name in [one for one in location.sizes(prefix) if one.startswith(prefix + self._id)]:
                location.delete(name)


@contextmanager
def _joined(
    connect: Callable[[], zkv.Client], snapshot: OpenSnapshot, target: _Target
) -> Iterator[tuple[zkv.Client, _Target]]:
    with connect() as client:
        client.ask(JoinRequest(snapshot)).result()
        yield client, target


def _save_part(name: str, unread: list[Unread], most: int, state: tuple[zkv.Client, _Target]) -> _Saved:
    client, target = state
    rows = UnreadRows(client, target.timeout_s, unread)
    part, writer = _store_part(target, name, lambda file: _write_rows(file, target.header, rows, most))
    return _Saved(part, writer.rows, writer.size, rows.unread)


def _store_part[T](target: _Target, name: str, write: Callable[[BinaryIO], T]) -> tuple[Part, T]:
    sizes: dict[str, int] = {}
    with target.location.writing(parts_prefix(target.name) + name, sizes) as file:
        begin_part(file, name)
        result = write(file)
    return Part(name, *sizes.values()), result


def _write_rows(
    file: BinaryIO, header: Header, rows: UnreadRows, most: int, *, begins_large: bool = True
) -> ArchiveWriter:
    """Write a whole backup with about `most` bytes of the rows. With `begins_large`, a first value may exceed that."""
    writer = ArchiveWriter(file, header)
    for piece in rows.pieces(lambda size: writer.size + size < most or (begins_large and not writer.size)):
        writer.write_piece(piece)
    writer.close()
    return writer
