"""Shards of the load's range table are split and merged by command, also while processes are killed.

Each fault begins and ends with the original split points of the table. A command must succeed even if a process is
killed. After an error it is repeated, which has no effect if it had succeeded (docs/operate/cluster.md).
"""

import threading
from collections.abc import Callable

import zkv
from zkv.core.client import admin
from zkv.core.client.request import Request
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import ZkvError
from zkv.lab.chaos.fault_context import FaultContext
from zkv.lab.chaos.keys import FAULT_SPLIT_POINTS

_TIMEOUT_S = 60.0  # time limit for a split or merge
_ATTEMPTS = 5


def split_and_merge(context: FaultContext) -> None:
    """A shard is split, and the two halves are merged some time later."""
    at = context.rng.choice(FAULT_SPLIT_POINTS)
    _split(context, at)
    context.sleep(0.5, 3.0)
    _merge(context, at)


def kill_amid_split(context: FaultContext) -> None:
    """A process is killed during a split: the leader of the shard, another node, or a coordinator."""
    at = context.rng.choice(FAULT_SPLIT_POINTS)
    _split(context, at, meanwhile=lambda: _kill_process(context, at))
    context.wait_until_healthy()
    _merge(context, at)


def kill_amid_merge(context: FaultContext) -> None:
    """A process is killed during a merge: the leader of one of the shards, another node, or a coordinator."""
    at = context.rng.choice(FAULT_SPLIT_POINTS)
    _split(context, at)
    context.wait_until_healthy()
    _merge(context, at, meanwhile=lambda: _kill_process(context, at))


def _kill_process(context: FaultContext, at: bytes) -> None:
    table = context.target.range_table
    name = context.rng.choice(
        (context.cluster.leader_of(at, table), context.random_node(), context.random_coordinator())
    )
    context.sleep(0.0, 0.05)
    context.cluster.kill(name)
    context.log(f"kill -9 of {name}")
    context.sleep(0.0, 3.0)
    context.cluster.start(name)


def _nothing() -> None:
    return


def _split(context: FaultContext, at: bytes, meanwhile: Callable[[], None] = _nothing) -> None:
    context.log(f"split at {at.decode()}")
    _run_command(context, lambda: admin.split_table(context.target.range_table, at), meanwhile)
    context.wait_until(lambda client: _is_split(context, client, at), f"a shard begins at {at.decode()}", _TIMEOUT_S)


def _merge(context: FaultContext, at: bytes, meanwhile: Callable[[], None] = _nothing) -> None:
    context.log(f"merge at {at.decode()}")
    _run_command(context, lambda: admin.merge_shards(context.target.range_table, at), meanwhile)
    context.wait_until(
        lambda client: not _is_split(context, client, at), f"no shard begins at {at.decode()}", _TIMEOUT_S
    )


def _run_command(
    context: FaultContext, new_request: Callable[[], Request[object]], meanwhile: Callable[[], None]
) -> None:
    """Send the command from another thread while `meanwhile` runs, and try up to five times until it succeeds.

    Errors are only logged, even if every attempt fails, so the caller must check the effect. `new_request` creates the
    request of each attempt.
    """
    errors: list[str] = []

    def submit() -> None:
        for _ in range(_ATTEMPTS):
            try:
                context.ask(new_request())
            except ZkvError as error:
                errors.append(error.what)
            else:
                return

    thread = threading.Thread(target=submit)
    thread.start()
    try:
        meanwhile()
    finally:
        thread.join()
    for what in errors:
        context.log(f"retried after: {what}")


def _is_split(context: FaultContext, client: zkv.Client, at: bytes) -> bool:
    """Whether a shard of the range table begins at this key."""
    shard_map = ShardMap(client.shard_map())
    table = shard_map.tables_by_name[context.target.range_table].table
    return any(info.table == table and info.start == at for info in shard_map.shards.values())
