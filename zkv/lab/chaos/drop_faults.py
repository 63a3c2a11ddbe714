"""A table is dropped and created again, while transactions move its rows to a table that stays.

A move deletes one row of the source, and writes a row into each of the two shards of the target. Its commit record lies
in the source. Each fault has tables of its own, and checks the moves before it removes them.
"""

import itertools
import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

import zkv
from zkv.errors import Effect, NoSuchTable, ZkvError
from zkv.lab.chaos.event_log import ChaosFailed
from zkv.lab.chaos.fault_context import FaultContext

HALVES: Final = ("a/", "z/")  # the prefixes of a move's rows in the target, which is split between them
_MOVERS: Final = 3
_MOVE_PAUSE_S: Final = 0.02
_REQUEST_S: Final = 5.0
_DROP_S: Final = 8.0  # the timeout of the first attempt to drop, during which a node may be down
_WAIT_S: Final = 90.0


def drop_table(context: FaultContext) -> None:
    """Drop a table right after a transaction has moved one of its rows elsewhere, and check that no move is lost."""
    with _moving(context, target_replicas=3) as moves:
        moves.acknowledge_one()
        moves.try_drop()


def drop_after_kill(context: FaultContext) -> None:
    """Right after a move was acknowledged, the leader of the source is killed, and the source is dropped."""
    with _moving(context, target_replicas=3) as moves:
        _drop_without(context, moves, context.cluster.leader_of("", moves.source))


def drop_while_down(context: FaultContext) -> None:
    """Right after a move was acknowledged, a shard of the target loses its only node, and the source is dropped.

    That shard cannot apply its moves until the node restarts.
    """
    with _moving(context, target_replicas=1) as moves:
        _drop_without(context, moves, context.cluster.leader_of(context.rng.choice(HALVES), moves.target))


def _drop_without(context: FaultContext, moves: "_Moves", node: str) -> None:
    moves.acknowledge_one()
    context.cluster.kill(node)
    moves.try_drop()
    context.log(f"kill -9 of {node} came between an acknowledgement and the drop")
    context.cluster.start(node)


def wrong_moves(effects: Mapping[str, Effect], source: Collection[str], target: Collection[str]) -> list[str]:
    """Describe the moves whose reported effects contradict the tables. `source` and `target` are their keys."""
    wrong = []
    for row, effect in effects.items():
        written = sum(half + row in target for half in HALVES)
        if written and (written < len(HALVES) or row in source):
            wrong.append(f"the move of {row} is applied in part")
        elif effect == "done" and not written:
            wrong.append(f"the move of {row} was acknowledged, but the target lacks it")
        elif effect == "none" and written:
            wrong.append(f"the move of {row} reported no effect, but the target has it")
    return wrong


class _Moves:
    """Moves rows from a source table to a target table, and records the effect of each move."""

    def __init__(self, context: FaultContext, client: zkv.Client) -> None:
        tag = f"chaos-{os.urandom(4).hex()}"
        self.source = f"{tag}-source"
        self.target = f"{tag}-target"
        self._context = context
        self._client = client
        self._effects: dict[str, Effect] = {}
        self._numbers = itertools.count()

    def create(self, table: str, replicas: int = 3) -> None:
        splits = [HALVES[1]] if table == self.target else []
        self._persist(
            lambda: self._client.create_table(table, "range", replicas=replicas, splits=splits, if_not_exists=True),
            f"{table} is created",
        )

    def drop(self, table: str) -> None:
        def attempt() -> None:
            with suppress(NoSuchTable):
                self._client.drop_table(table)

        self._persist(attempt, f"{table} is dropped")

    def try_drop(self) -> None:
        """Try once to drop the source table. An error is only logged, because the drop may have to wait for a node."""
        try:
            self._client.drop_table(self.source, timeout_s=_DROP_S)
        except ZkvError as error:
            self._context.log(f"the drop of {self.source} has not ended: {error.what}")
        else:
            self._context.log(f"dropped {self.source}")

    def acknowledge_one(self) -> None:
        """Attempt moves in this thread until one is acknowledged."""
        self._persist(self._move, "a move is acknowledged")

    def repeat(self, stopping: threading.Event) -> None:
        while not stopping.wait(_MOVE_PAUSE_S):
            with suppress(ZkvError):
                self._move()

    def _move(self) -> None:
        row = f"row{next(self._numbers)}"
        self._client.put(row, row, table=self.source)
        try:
            with self._client.transaction() as transaction:
                transaction.delete(row, table=self.source)
                for half in HALVES:
                    transaction.put(half + row, row, table=self.target)
        except ZkvError as error:
            self._effects[row] = error.effect
            raise
        self._effects[row] = "done"

    def check(self) -> None:
        """Read both tables in one snapshot, and raise ChaosFailed if they contradict the reported effect of a move."""
        wrong: list[str] = []

        def compare() -> None:
            with self._client.snapshot(self.source, self.target) as snapshot:
                keys = [{key.decode() for key, _ in snapshot.scan(name)} for name in (self.source, self.target)]
            wrong[:] = wrong_moves(self._effects, *keys)

        self._persist(compare, "both tables are read")
        if wrong:
            raise ChaosFailed(f"{len(wrong)} moves from {self.source} to {self.target} are wrong: {wrong[0]}")
        self._context.log(f"{self.target} agrees with the outcomes of {len(self._effects)} moves")

    def _persist(self, call: Callable[[], object], what: str) -> None:
        def has_succeeded(_: zkv.Client) -> bool:
            call()
            return True

        self._context.wait_with(self._client, has_succeeded, what, _WAIT_S)


@contextmanager
def _moving(context: FaultContext, target_replicas: int) -> Iterator[_Moves]:
    """Create a source and a target table, and move rows between them in threads during the block.

    The block begins the drop of the source. Afterwards this function finishes the drop, creates the source again,
    checks all moves, and drops both tables.
    """
    with zkv.connect(*context.target.addresses, timeout_s=_REQUEST_S) as client:
        moves, stopping = _Moves(context, client), threading.Event()
        moves.create(moves.source)
        moves.create(moves.target, target_replicas)
        movers = [threading.Thread(target=moves.repeat, args=(stopping,)) for _ in range(_MOVERS)]
        for mover in movers:
            mover.start()
        try:
            context.sleep(0.5, 1.0)
            yield moves
            moves.drop(moves.source)
            moves.create(moves.source)
            moves.acknowledge_one()
        finally:
            stopping.set()
            for mover in movers:
                mover.join()
        moves.check()
        moves.drop(moves.source)
        moves.drop(moves.target)
