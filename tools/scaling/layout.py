"""Prepares the tables and shards that a load needs."""

import time
from contextlib import suppress
from typing import Final

import zkv
from tools.scaling.loads import LOADS, apps_of
from zkv.core.client import admin
from zkv.core.formats.apps import digits_of
from zkv.core.shard.descriptor import ShardDescriptor

_WAIT_S_MAX: Final = 120
_BALANCE_S_MAX: Final = 30
_POLL_S: Final = 0.3


def shards_of(client: zkv.Client, table: str) -> list[ShardDescriptor]:
    """Return the present shards of the table."""
    found = client.shard_map()
    ids = [one.table for one in found.tables if one.name == table]
    return [one for one in found.shards if one.table in ids]


def wait_for_balance(client: zkv.Client, quiet_s: float) -> None:
    """Return when no shard has split, moved or changed its leader for `quiet_s`, or warn if that takes long."""
    began = changed = time.monotonic()
    known = None
    while (now := time.monotonic()) < changed + quiet_s:
        if now > began + _BALANCE_S_MAX + quiet_s:
            print(f"  shards still move after {_BALANCE_S_MAX} s, which can raise the costs", flush=True)
            return
        places = {one.shard: (one.membership, one.leader_member()) for one in client.shard_map().shards}
        if places != known:
            known, changed = places, now
        time.sleep(_POLL_S)


def prepare(client: zkv.Client, load: str, nodes: list[str]) -> None:
    """Create what the load needs, as a user would. Only the shards of `app_parts` are placed by hand."""
    apps = apps_of(load, len(nodes))
    for name in apps:
        client.app(name).collection("orders").insert_one({})
    if load == "ascending":
        client.create_table(LOADS[load].table, "range")
    elif load == "sharded":
        client.documents("log").create_collection("events", sharded=True).create_index("tenant")
        wait_for_balance(client, 2)
    elif load == "app_parts":
        client.ask(admin.change_settings(balance=False, moves_per_node=8)).result()
        _place(client, LOADS[load].table, [digits_of(name) for name in apps], sorted(nodes))


def _place(client: zkv.Client, table: str, starts: list[bytes], nodes: list[str]) -> None:
    """Begin a shard at each key. The nth node leads the nth of these shards, and the next two nodes follow it."""
    for start in set(starts) - {one.start for one in shards_of(client, table)}:
        client.split_table(table, start)
    end = time.monotonic() + _WAIT_S_MAX
    while time.monotonic() < end:
        shards = {one.start: one for one in shards_of(client, table)}
        replies = []
        for number, start in enumerate(starts):
            info, wanted = shards[start], (nodes * 2)[number : number + 3]
            voters, leader = {str(voter.node) for voter in info.membership.voters}, info.leader_member()
            if missing := set(wanted) - voters:
                replies.append(client.ask(admin.move_replica(info.shard, min(voters - set(wanted)), min(missing))))
            elif voters != set(wanted) or leader is None or leader.node != wanted[0]:
                replies.append(client.ask(admin.transfer_leadership(info.shard, wanted[0])))
        if not replies:
            return
        for reply in replies:
            with suppress(zkv.ZkvError):  # another move of the shard still runs
                reply.result()
        time.sleep(_POLL_S)
    raise TimeoutError(f"the shards of {table} are not placed after {_WAIT_S_MAX} s")
