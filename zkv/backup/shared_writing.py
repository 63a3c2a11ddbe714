"""Writes the shares of a large backup or point, and skips those that the journal has (rule 122)."""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from functools import partial
from typing import NamedTuple

import zkv
from zkv.backup.ageing import Ageing
from zkv.backup.format import ArchivedTable, PieceSize
from zkv.backup.journal import Journal, Turn
from zkv.backup.piece_writer import PieceWriter, Written
from zkv.backup.queues import QueueChanges
from zkv.backup.row_writer import RowWriter
from zkv.backup.shares import Shares, Sharing
from zkv.client.callback_client import CallbackClient

EARLY, LATE = "early", "late"  # the steps 1 and 3 of `piece_writer`


class Shared(NamedTuple):
    """How a restore is shared. `connect` and `connect_driver` give a further process its clients, and are pickled."""

    sharing: Sharing
    connect: Callable[[], zkv.Client]
    connect_driver: Callable[[], CallbackClient]


class Load(NamedTuple):
    """What each process needs to write a share. `tables` has the selected tables by their index in the header."""

    tables: Mapping[int, ArchivedTable]
    queues: QueueChanges
    ageing: Ageing


class SharedWriting:
    """Runs the steps of a restore that read the shares. `writer` is that of this process."""

    def __init__(self, shared: Shared, journal: Journal, load: Load, writer: RowWriter) -> None:
        self._shared, self._journal, self._load, self._writer = shared, journal, load, writer
        self._with_late: list[int] = []

    def write_early(self, total: Written, report: Callable[[int], None]) -> None:
        """Complete step 1, and add to `total` what remains of each share, also of those of earlier attempts."""

        def add(number: int, written: Written) -> None:
            total.merge(written)
            self._with_late += [number] if written.has_late else []
            report(total.rows)

        self._run(EARLY, range(len(self._shared.sharing.shares.sizes)), add)

    def write_late(self, total: Written) -> None:
        """Complete step 3."""
        self._run(LATE, sorted(self._with_late), lambda number, written: total.merge(written))

    def _run(self, step: str, numbers: Sequence[int], add: Callable[[int, Written], None]) -> None:
        recorded = self._journal.recorded(step)
        for number, written in recorded.items():
            add(number, written)

        def done(number: int, written: Written) -> None:
            self._journal.record(step, number, written)
            add(number, written)

        shared, writer = self._shared, self._writer
        clients = shared.connect, shared.connect_driver
        setup = partial(
            _connected, *clients, self._journal.turn, self._load, writer.staged_names, writer.guarded_tables
        )
        missing = [number for number in numbers if number not in recorded]
        shared.sharing.run(missing, partial(_write_share, step), done, (self._load, writer), setup)


@contextmanager
def _connected(
    connect: Callable[[], zkv.Client],
    connect_driver: Callable[[], CallbackClient],
    turn: Turn | None,
    load: Load,
    staged_names: Mapping[str, str],
    guarded_tables: Collection[str],
) -> Iterator[tuple[Load, RowWriter]]:
    with connect() as client, connect_driver() as driver:
        driver.ready()
        writer = RowWriter(driver, bool)
        if turn is not None:
            turn.join(client, writer)
        writer.staged_names, writer.guarded_tables = staged_names, guarded_tables
        writer.whole_tables = {table.name for table in load.tables.values()}
        yield load, writer


def _write_share(step: str, number: int, shares: Shares, state: tuple[Load, RowWriter]) -> Written:
    """Write the rows of one step. It returns only if all of them are acknowledged, and so durable."""
    load, writer = state
    written, ageing, left_out = Written(), copy(load.ageing), writer.left_out
    writer.left_out = written.left_out = Counter()
    pieces = PieceWriter(writer, load.queues, ageing, written)
    names = {shares.header.tables[place].name for place in load.tables}
    for piece in shares.skim(number, lambda table: table.name in names):
        writer.keep_up()
        if writer.stops:
            break
        if (table := load.tables.get(piece.table)) is not None:
            assert not isinstance(piece, PieceSize)
            pieces.write_early(table, piece) if step == EARLY else pieces.write_late(table, piece)
    writer.finish()
    if writer.stops:
        raise KeyboardInterrupt
    writer.left_out = left_out
    written.ended = ageing.ended - load.ageing.ended
    return written
