"""Compares hints of the expiry index with their rows, which it reads through the loader."""

from zkv.core.multiraft.row_loads import RowLoads
from zkv.core.multiraft.work_budget import SEEK_UNITS
from zkv.core.shard.derived.expiry_index import Hint
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, expiry_of
from zkv.core.shard.space_map import read_rows
from zkv.core.shard.state_machine import ShardStateMachine


class HintCheck:
    """Finds the rows that still have the time of their hint. Cold or large rows take several steps.

    A row that has lost that time never needs the hint again: a later write or merge gives it a new one.
    """

    def __init__(self, machine: ShardStateMachine, hints: list[Hint]) -> None:
        self.hints = hints
        self._machine = machine
        self._keys = [key for hint in hints for key in hint.keys]  # those that are not read yet
        self._hint_of_key = [hint for hint in hints for _ in hint.keys]
        self._ticket = 0

    @property
    def is_done(self) -> bool:
        """Whether all rows are read."""
        return not self._keys

    def step(self, loads: RowLoads) -> tuple[list[tuple[bytes, Hint]], int]:
        """Read the next rows. Return the keys of those with their hint's time, and the units of work.

        The units are 0 while the rows are being loaded. The engine must have all applied entries.
        """
        if self._ticket in loads.waiting:
            return [], 0
        engine_keys = self._machine.spaces.row_keys(self._keys)
        if not self._ticket and loads.loader is not None and len(engine_keys) > loads.inline_keys:
            self._ticket = loads.loader.load(engine_keys)
            if self._ticket:
                loads.waiting[self._ticket] = _loaded
                return [], 0
        rows, owns = read_rows(self._machine.rows.engine, engine_keys), self._machine.descriptor.owns
        current = [
            (key, hint)
            for key, hint, row in zip(self._keys, self._hint_of_key, rows, strict=False)
            if row and row[FLAGS_AT] & HAS_EXPIRY and max(expiry_of(row), 0) == hint.expires_at and owns(key)
        ]
        del self._keys[: len(rows)], self._hint_of_key[: len(rows)]
        self._ticket = 0
        return current, SEEK_UNITS + len(rows) + sum(map(len, filter(None, rows))) // 1_024


def _loaded() -> None:
    """Do nothing at the end of a load: the next step finds that its ticket is gone."""
