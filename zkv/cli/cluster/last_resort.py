"""Continues one shard from one replica, and reads and forgets what damaged replicas have lost."""

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import msgspec

import zkv
from zkv.cli.cluster import recover_parts as parts
from zkv.cli.cluster.status import load_cluster_state
from zkv.core.client import admin
from zkv.core.protocol.messages import LossRequest
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.salvage.records import Loss
from zkv.core.shard.transactions.records import Participant
from zkv.core.shardmap.key_texts import keys_text
from zkv.core.shardmap.lost_disks import needs_recovery
from zkv.core.shardmap.messages import NodeState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import NotPossible, Timeout
from zkv.ids import NodeId, ShardId, TableId
from zkv.monitoring.process_status import NodeStatus

_POLL_S: Final = 0.2
_WAIT_S: Final = 30.0


def continue_from(
    client: zkv.Client, shard: ShardId, node: NodeId, *, is_damaged: bool, lacks_peers: bool = False
) -> None:
    """Make the copy on `node` the shard's only member, and wait until the map shows that. Raises Timeout.

    With `lacks_peers`, the other voters run, but their copies are damaged or missing. Then, and for a damaged copy, the
    caller has checked `damage_reject_reason`.
    """
    end, version = time.monotonic() + _WAIT_S, 0
    while time.monotonic() < end:
        info = ShardMap(client.shard_map()).shards.get(shard)
        if info is None:  # merged or dropped meanwhile
            return
        version = version or info.membership.version + RECOVERY_STEP
        if info.membership.version >= version:
            return
        if is_damaged or lacks_peers:
            wanted = info.membership.version + RECOVERY_STEP
            order = LossRequest(0, "accept" if is_damaged else "promote", shard, wanted)
            client.ask(admin.losses(order, node)).result()
        else:
            with suppress(NotPossible):  # done meanwhile; otherwise the map shows that the shard still needs it
                client.ask(admin.recover_shard(shard, node)).result()
        time.sleep(_POLL_S)
    raise Timeout(
        f"{node} does not lead shard {shard} after {_WAIT_S:g} s", effect="unknown", advice="see its log, and try again"
    )


def require_no_merge(shard_map: ShardMap, statuses: Iterable[NodeStatus | None], info: ShardDescriptor) -> None:
    """Raise NotPossible if the left neighbour may still replace the shard by an earlier copy of its rows."""
    for left in [one.shard for one in shard_map.shards_of(info.table) if one.end == info.start != b""]:
        copies = [status.shards.get(str(left)) for status in statuses if status is not None]
        if any(copy is not None and copy.may_merge for copy in copies):
            advice = f"recover shard {left} first, or run `zkv recover cluster`"
            raise NotPossible(f"shard {info.shard} is being merged into shard {left}", advice=advice)


def since_when(complete_ms_ago: int) -> str:
    """Return the words that say since when a replica may lack writes."""
    if complete_ms_ago < 0:
        return "since some time before the last start of this node"
    at_s = time.time() - complete_ms_ago / 1_000
    return f"since {time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime(at_s))}"


def losses(client: zkv.Client) -> list[tuple[NodeId, Loss]]:
    """Return the losses that are not forgotten yet, each with its node. Raises Timeout if a running node is silent."""
    end = time.monotonic() + _WAIT_S
    while True:
        replies = client.ask(admin.losses(LossRequest(0))).result()
        nodes = client.shard_map().nodes
        silent = [one.node for one in nodes if one.state is NodeState.UP and replies.get(one.node) is None]
        if not silent:
            lists = {node: (reply or {}).get("losses", ()) for node, reply in replies.items()}
            return [(NodeId(node), loss) for node in lists for loss in msgspec.convert(lists[node], list[Loss])]
        if time.monotonic() >= end:
            raise Timeout(f"{' and '.join(silent)} did not list the lost keys", effect="none", advice="try again")
        time.sleep(_POLL_S)


def forget(client: zkv.Client, node: NodeId, loss: Loss) -> None:
    """Delete a loss after its cleanup. If the node misses this, the next recovery only repeats that cleanup."""
    client.ask(admin.losses(LossRequest(0, "forget", loss.shard, loss.version), node)).result()


def finish(client: zkv.Client, more: Sequence[parts.Loss] = ()) -> None:
    """Print the lost keys, delete what has lost a part there or in `more`, and then forget the losses.

    A table is left for a later call while one of its shards still needs a recovery.
    """
    found, state = losses(client), load_cluster_state(client)
    for _, loss in found:
        _print_loss(state.map, loss)
    ranges = [*more, *[one for _, loss in found for one in _ranges_of(loss)]]
    tables, waiting = {one.table for one in ranges}, set[TableId]()
    for info in state.map.shards.values():
        statuses = [state.statuses.get(voter.node) for voter in info.membership.voters]
        has_no_copy = all(status is None or info.shard in status.damaged_shards for status in statuses)
        if info.table in tables and (has_no_copy or needs_recovery(state.map, info)):
            waiting.add(info.table)
            name = state.map.tables[info.table].name
            print(f"Recover shard {info.shard} too. Until then, table {name} can have incomplete data.")
    _await_leaders(client, tables - waiting)
    parts.clean_up(client, [one for one in ranges if one.table not in waiting])
    for node, loss in found:
        if waiting.isdisjoint(one.table for one in _ranges_of(loss)):
            forget(client, node, loss)


def _await_leaders(client: zkv.Client, tables: set[TableId]) -> None:
    """Wait for the first elections. A node that has lost its election timeout assumes the longest one."""
    end = time.monotonic() + _WAIT_S
    while tables and time.monotonic() < end:  # afterwards, the cleanup reports the shard without a leader
        state = load_cluster_state(client)
        copies = [copy for status in state.statuses.values() if status for copy in status.shards.items()]
        led = {shard for shard, copy in copies if copy.role == "leader"}
        if all(str(info.shard) in led for info in state.map.shards.values() if info.table in tables):
            return
        time.sleep(_POLL_S)


def _ranges_of(loss: Loss) -> list[parts.Loss]:
    """Doubtful rows can have a part of a transaction, so they are checked as lost ones are."""
    lost = [parts.Loss(loss.table, start, end) for start, end in loss.lost]
    return lost + [parts.Loss(one.table, one.start, one.end) for one in loss.doubtful]


def _print_loss(shard_map: ShardMap, loss: Loss) -> None:
    lines = [(Participant(loss.table, *keys), "rows may be missing") for keys in loss.lost]
    lines += [(keys, "rows are kept, but may lack recent writes") for keys in loss.doubtful]
    for keys, what in lines:
        if (table := shard_map.tables.get(keys.table)) is not None:
            print(f"Table {table.name}, {keys_text(table.partitioner, keys.start, keys.end)}: {what}.")
    if loss.doubtful:
        print(f"A transaction that was in progress in shard {loss.shard} may be applied in only some of its shards.")
        print("A write that waited for its locks may be applied.")
    if not lines:
        print(f"The copy of shard {loss.shard} has lost no rows.")
