"""The steps for the course's exercise: a coordinator, and nodes that own ranges of keys."""

from collections import Counter
from itertools import groupby
from typing import Annotated

import msgspec

from zkv.lab.course.rows import KEYS, Rows
from zkv.lab.course.servers import Servers, StepFailed
from zkv.lab.course.steps import Steps


class _CoordinatorStatus(msgspec.Struct):
    num_shards: Annotated[int, msgspec.Meta(ge=2, le=10_000)]
    nodes: list[int]
    owners: dict[int, int]


class _NodeStatus(msgspec.Struct):
    shards: dict[int, int]  # the number of rows in each


class _KeyStatus(msgspec.Struct):
    shard_id: int


class ShardCheck:
    """Tests the servers at these ports. After the last step, all nodes are registered again."""

    def __init__(self, coordinator: int, nodes: list[int], timeout_s: float) -> None:
        self._servers = Servers([coordinator, *nodes], timeout_s)
        self._rows = Rows(self._servers, nodes)
        self._coordinator = coordinator
        self._nodes = nodes
        self._keys: dict[int, list[str]] = {}  # by shard

    def steps(self) -> Steps:
        """Return the steps by their titles, in an order in which the routes can be written."""
        return {
            "each server answers /status": self._statuses,
            "all nodes compute the same shard for a key": self._locate,
            "/register_node records each node once": self._register,
            "/balance gives each shard one owner": self._balance,
            "/put stores each row at its owner": self._put,
            "/get finds each key through each node": self._get,
            "/get answers 404 for a missing key": self._rows.check_missing_key,
            "/put replaces a value": self._rows.check_overwrite,
            "/assign_shard keeps existing rows": self._assign,
            "/transfer_shard loses no row": self._transfer,
            "/remove_node loses no row": self._remove,
            "/balance moves rows to a new node": self._return,
            "each shard is a range of keys": self._ranges,
        }

    def _statuses(self) -> None:
        self._rows.check_nodes()
        for node in self._nodes:
            self._counts(node)
        self._map()

    def _locate(self) -> None:
        count = self._map().num_shards
        for key in KEYS:
            shards = {node: self._shard_of(key, node) for node in self._nodes}
            seen = f"The shard of {key!r} is {', '.join(f'{shard} at node {node}' for node, shard in shards.items())}."
            shard, *others = set(shards.values())
            if others:
                raise StepFailed(
                    seen, "Python's hash() of a string differs between processes. Compare the key with fixed borders."
                )
            if not 0 <= shard < count:
                raise StepFailed(seen, f"The coordinator has the shards 0 to {count - 1}. The nodes must use the same.")
            self._keys.setdefault(shard, []).append(key)

    def _register(self) -> None:
        for node in self._nodes * 2:
            self._servers.post(self._coordinator, "/register_node", node_port=node)
        self._expect_nodes(self._nodes, "List a node once, even if it registers again. --nodes must name all nodes.")

    def _balance(self) -> None:
        self._servers.post(self._coordinator, "/balance")
        owners = self._owners(self._nodes)
        [(node, count)] = Counter(owners.values()).most_common(1)
        if count > len(owners) / len(self._nodes) + 1:
            raise StepFailed(
                f"After /balance, node {node} has {count} of {len(owners)} shards.",
                "A node may have at most one shard more than the mean. Count the nodes without shards too.",
            )

    def _put(self) -> None:
        self._rows.write(self._nodes)
        self._expect_stored(self._nodes, "A node that does not own the key's shard must forward /put to the owner.")

    def _get(self) -> None:
        owners = self._owners(self._nodes)
        for shard, keys in self._keys.items():
            self._rows.expect([owners[shard]], "This node owns the key. /get must read where /put writes.", keys)
        self._rows.expect(self._nodes, "The owner has the key. Another node must forward /get to the owner.")

    def _assign(self) -> None:
        shard, owner = self._fullest_shard()
        self._servers.post(owner, "/assign_shard", shard_id=shard, rows={})
        self._expect_count(owner, shard, "A repeated /assign_shard must keep the rows that the node has.")

    def _transfer(self) -> None:
        """Move a shard away and back, so that the coordinator's map is right again afterwards."""
        shard, owner = self._fullest_shard()
        other = next(node for node in self._nodes if node != owner)
        for source, target in ((owner, other), (other, owner)):
            self._servers.post(source, "/transfer_shard", shard_id=shard, node_port=target)
            self._expect_count(target, shard, "Rows were lost at the transfer. Send all of them to /assign_shard.")
            if shard in self._counts(source):
                raise StepFailed(
                    f"Node {source} still has shard {shard} after its transfer to {target}.",
                    "Two owners would get different writes. Delete the shard once the target has confirmed it.",
                )
        self._rows.expect([owner], "A transfer must keep each key and its value.", self._keys[shard])

    def _remove(self) -> None:
        _, leaving = self._fullest_shard()
        others = [node for node in self._nodes if node != leaving]
        self._servers.post(self._coordinator, "/remove_node", node_port=leaving)
        self._expect_nodes(others, "/remove_node must take the node off the list.")
        self._expect_stored(others, "Rows were lost at the leave. Call /transfer_shard for each shard of the node.")
        self._rows.expect(others, "The new owner has the row. Nodes must forward by the current map.")

    def _return(self) -> None:
        self._register()
        self._balance()
        self._expect_stored(self._nodes, "Rows were lost at /balance. Call /transfer_shard for each move.")
        self._rows.expect(self._nodes, "The new owner has the row. Nodes must forward by the current map.")

    def _ranges(self) -> None:
        shards = [self._shard_of(key, self._nodes[0]) for key in KEYS]
        seen = f"In their order, the keys from {KEYS[0]!r} to {KEYS[-1]!r} are in the shards {shards}."
        if len(set(shards)) == 1:
            raise StepFailed(seen, "One shard has all keys. Choose borders between 'a' and 'z'.")
        if len(list(groupby(shards))) > len(set(shards)):
            raise StepFailed(seen, "A hash separates neighbouring keys. Search sorted borders, as `bisect` does.")

    def _map(self) -> _CoordinatorStatus:
        return self._servers.get(self._coordinator, "/status").parse(_CoordinatorStatus)

    def _counts(self, node: int) -> dict[int, int]:
        return self._servers.get(node, "/status").parse(_NodeStatus).shards

    def _shard_of(self, key: str, node: int) -> int:
        return self._servers.get(node, f"/status?key={key}").parse(_KeyStatus).shard_id

    def _fullest_shard(self) -> tuple[int, int]:
        """Return the shard with most of the checker's keys, and its owner."""
        shard = max(self._keys, key=lambda one: len(self._keys[one]))
        return shard, self._owners(self._nodes)[shard]

    def _owners(self, nodes: list[int]) -> dict[int, int]:
        """Return the owner of each shard. Raises StepFailed unless it is the only one of `nodes` with that shard."""
        status, held = self._map(), {node: self._counts(node) for node in nodes}
        for shard in sorted({*range(status.num_shards), *self._keys}):
            owner, holders = status.owners.get(shard), [node for node in nodes if shard in held[node]]
            if holders != [owner]:
                raise StepFailed(
                    f"The coordinator gives shard {shard} to {owner or 'no node'}. "
                    f"Of the nodes {nodes}, it is on {holders or 'none'}.",
                    "Each shard must be on its owner alone, and a change of the map moves no rows. "
                    "Call /assign_shard for a new shard, and /transfer_shard for a move. /put must create no shard.",
                )
        return status.owners

    def _expect_nodes(self, nodes: list[int], advice: str) -> None:
        if (listed := sorted(self._map().nodes)) != sorted(nodes):
            raise StepFailed(f"The coordinator lists the nodes {listed}, not {sorted(nodes)}.", advice)

    def _expect_stored(self, nodes: list[int], advice: str) -> None:
        owners = self._owners(nodes)
        for shard in self._keys:
            self._expect_count(owners[shard], shard, advice)

    def _expect_count(self, node: int, shard: int, advice: str) -> None:
        count, written = self._counts(node).get(shard, 0), len(self._keys[shard])
        if count < written:
            raise StepFailed(f"Node {node} has {count} of the {written} rows of shard {shard}.", advice)
