"""Tells the operator when a backup waits for a damaged shard."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import zkv
from zkv.backup.obstacles import node_statuses, shards_of
from zkv.cli.render import note
from zkv.core.shardmap.copies import DAMAGE_ADVICE
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ZkvError
from zkv.monitoring.live_nodes import LiveNodes

_CHECK_S: Final = 1.0


@contextmanager
def noting_damage(client: zkv.Client, tables: Sequence[str]) -> Iterator[None]:
    """If the block takes long, name the damaged shards of `tables` that lack a sound majority. Empty: of all tables."""
    ended = threading.Event()
    threading.Thread(target=_watch, args=(client, tables, ended), name="zkv-backup", daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def _watch(client: zkv.Client, tables: Sequence[str], ended: threading.Event) -> None:
    while not ended.wait(_CHECK_S):
        with suppress(ZkvError):
            if (causes := list(_causes(client, tables))) and not ended.is_set():
                note(f"zkv: the backup waits, because {', and '.join(causes)}: {DAMAGE_ADVICE}")
                note("zkv: --table saves the other tables meanwhile")
                return


def _causes(client: zkv.Client, tables: Sequence[str]) -> Iterator[str]:
    known = client.shard_map()
    live = LiveNodes(ShardMap(known), node_statuses(client), is_map_current=False)
    for name, info in shards_of(known, tables or {table.name for table in known.tables}):
        copies = live.count(info)
        if copies.damaged and not copies.has_majority:
            yield f"shard {info.shard} of table {name} is {copies.damage_text}"
