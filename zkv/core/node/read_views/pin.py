"""What a node records about each pinned shard, and who is charged for it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from zkv import limits
from zkv.core.access.rules import CLUSTER, AccessRules, Right
from zkv.core.load.owner import Owner
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.read_views.pinned_shard import PinnedShard
from zkv.core.shares import RESERVE, Shares
from zkv.ids import ShardId, TableId

_ADVICE: Final = "close snapshots, or end the program that keeps them open"
_COMMANDS_WITH_RESERVE: Final = ("zkv backup", "zkv verify", "zkv restore", "zkv recover")

PinKey = tuple[int, ShardId]  # a snapshot and a shard


@dataclass(slots=True)
class Pin:
    """A pinned shard, which can be read once `is_valid` is true. For a leader, that is its reply to ResumeWrites.

    `ends_on_full_disk` is set for a backup that began while the disk had space.
    """

    shard: PinnedShard
    table: TableId
    since_ms: int
    until_ms: int
    is_valid: bool | None = None
    ends_on_full_disk: bool = False


def account_of(owner: Owner, rules: AccessRules) -> str:
    """Return the account for a client's pins: its user, or without a login its program on its host.

    A client chooses the name of its program, so the reserve also needs the right to administer the cluster.
    """
    is_administrator = not owner.user or rules.permits(owner.user, Right.ADMIN, CLUSTER)
    if is_administrator and owner.program.startswith(_COMMANDS_WITH_RESERVE):
        return RESERVE
    if owner.user:
        return f"the user {owner.user}"
    if owner.program and owner.host:
        return f"the program {owner.program} at {owner.host}"
    return f"the client {owner.client[-8:].hex()}" + (f" at {owner.host}" if owner.host else "")


class Charged[Key, Item]:
    """Records of snapshots, of which each counts in the share of one account for as long as it is in `items`."""

    def __init__(self, account: Callable[[ReplyRoute], str]) -> None:
        self.shares = Shares(lambda: limits.PINNED_SHARDS_MAX, "pinned shards of snapshots", _ADVICE)
        self._items: dict[Key, Item] = {}
        self.items: Mapping[Key, Item] = self._items
        self.account = account
        self._accounts: dict[Key, str] = {}

    def refusal(self, key: Key, route: ReplyRoute) -> str:
        """Return why the client may not add this record, or "" if it may."""
        refusal = "" if key in self._items else self.shares.refusal(self.account(route))
        return refusal and f"the node has too many snapshots, so {refusal}"

    def put(self, key: Key, item: Item, route: ReplyRoute) -> None:
        """Add or replace a record for which there is no `refusal`."""
        if key not in self._items:
            self._accounts[key] = self.account(route)
            self.shares.add(self._accounts[key], 1)
        self._items[key] = item

    def remove_if(self, is_over: Callable[[Key, Item], bool]) -> None:
        """Remove the selected records."""
        for key in [key for key, item in self._items.items() if is_over(key, item)]:
            del self._items[key]
            self.shares.add(self._accounts.pop(key), -1)
