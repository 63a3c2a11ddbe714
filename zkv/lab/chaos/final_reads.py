"""Linearizable reads of all keys of the load, after the last fault."""

from collections.abc import Sequence
from pathlib import Path

import zkv
from zkv.lab.chaos.history_stats import FINAL
from zkv.lab.chaos.keys import Keys, keys_of
from zkv.testing.checkers.history import Args, Outcome, Verb, text
from zkv.testing.history_file import HistoryFile

_TIMEOUT_S = 30.0


def read_all(client: zkv.Client, tables: Sequence[str], generations: int, path: Path) -> None:
    """Read the keys of the first `generations` generations, and write the history of these reads.

    Raises ZkvError if a read fails.
    """
    with HistoryFile(path) as history:
        for table in tables:
            for generation in range(generations):
                keys = keys_of(table, generation)
                _read_rows(client, keys, history)
                _read_set(client, keys, history)


def _read_rows(client: zkv.Client, keys: Keys, history: HistoryFile) -> None:
    wanted = keys.registers + keys.counters
    tokens = {key: history.begin(FINAL, keys.named(key), Verb.GET, Args()) for key in wanted}
    for key, value in client.mget(wanted, table=keys.table, timeout_s=_TIMEOUT_S).items():
        history.end(tokens[key], Outcome(value=None if value is None else text(value), found=value is not None))


def _read_set(client: zkv.Client, keys: Keys, history: HistoryFile) -> None:
    token = history.begin(FINAL, keys.named(keys.set_prefix), Verb.MEMBERS, Args())
    rows = client.scan(prefix=keys.set_prefix, table=keys.table, timeout_s=_TIMEOUT_S)
    members = tuple(text(key[len(keys.set_prefix) :]) for key, _ in rows)
    history.end(token, Outcome(members=members))
