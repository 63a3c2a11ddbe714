"""Compares the voters of each shard by their digests at the same log entry.

The leader pauses the shard's writes until all voters have pinned its last entry. They then hash the pinned rows while
the writes continue. A replica pins only at exactly that entry, so a late or lost message cannot cause a wrong result.

A node that reads a damaged row is down for its repair. So nothing is hashed while another node is down.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final, Literal, NamedTuple

from zkv.core.client.request import AdminRequest
from zkv.core.client.steps import Pause, Steps, Together
from zkv.core.client.transactions.shard_calls import DigestCall
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.read_views.messages import PAUSE_MS, REPLY_MS, PauseWrites, RenewSnapshot, WritesPaused
from zkv.core.shard.read_views.spares import Digest, PinDigest, ReadDigest, SharePin, StatePinned
from zkv.core.shardmap.messages import TableInfo
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Unavailable, ZkvError
from zkv.ids import NodeId, ShardId

_RETRIES_S: Final = (0.05, 0.2, 0.5, 0.5, 1.0, 2.0)  # together longer than an election
_PIN_MS: Final = 1_000

# "disputed": the digests differ, and no majority has the same. "single": the shard has one voter, which is readable.
Verdict = Literal["equal", "differs", "disputed", "not compared", "single"]
Answers = dict[NodeId, Digest | str]  # of each voter: its digest, or why there is none


class ReplicaResult(NamedTuple):
    """The result for one voter. `reason` says why it was not compared."""

    node: NodeId
    result: Verdict
    rows: int | None = None
    digest: str | None = None
    reason: str | None = None


class ShardResult(NamedTuple):
    """The results for the voters of a shard at the log index `entry`, which is None if no leader has named one."""

    table: str
    shard: ShardId
    entry: int | None
    replicas: list[ReplicaResult]


class Verification:
    """Compares shards one after the other, and collects their `results`.

    `number` is random, and names the pins. `report` gets the number of rows that were hashed so far, on all replicas.
    """

    def __init__(self, shard_map: ShardMap, number: int, report: Callable[[int], None]) -> None:
        self.results: list[ShardResult] = []
        self._map = shard_map
        self._number = number
        self._report = report
        self._rows = 0

    def compare_table(self, name: str) -> Steps[None]:
        """Compare the shards in key order, so that a split or a merge leaves out no key.

        A drop ends the comparison. If another table has the name by then, that one is compared.
        """
        done = None
        while (table := self._map.table(name)) is not None and table.table != done:
            position = yield from self._compare_shard(table, b"")
            while position:
                position = yield from self._compare_shard(table, position)
            done = table.table

    def _compare_shard(self, table: TableInfo, position: bytes) -> Steps[bytes]:
        """Compare the shard that has this partition key, and return its end. Each attempt allows a longer pause."""
        for tries, retry_s in enumerate((*_RETRIES_S, 0.0), 1):
            info = next((one for one in self._map.shards_of(table.table) if one.owns(position)), None)
            if table.table not in self._map.tables or (info is not None and info.state is ShardState.DROPPING):
                return b""
            if info is not None and (yield from self._attempt(table, info, tries * PAUSE_MS, is_last=not retry_s)):
                return info.end
            yield Pause(retry_s)
            self._map = ShardMap((yield AdminRequest()))
        raise Unavailable(f"the shards of table {table.name} keep changing", advice="try again")

    def _attempt(self, table: TableInfo, info: ShardDescriptor, pause_ms: int, *, is_last: bool) -> Steps[bool]:
        """Add the shard's result and return True, unless a further attempt may compare more voters."""
        self._number += 2  # the pause has the number below
        nodes, entry = [voter.node for voter in info.membership.voters], None
        answers: Answers = dict.fromkeys(nodes, "another replica has sent no digest")
        if down := self._map.down_with_voters():
            answers.update(dict.fromkeys(nodes, f"{down[0]} is down"))
        else:
            entry, refusals = yield from self._pin(info, nodes, pause_ms)
            answers.update(refusals or (yield from self._digests(info, nodes)))
            for node in nodes:
                yield DigestCall(info, node, RenewSnapshot, (self._number, node, False))
            if not is_last and any(isinstance(one, str) for one in answers.values()):
                return False
        self.results.append(ShardResult(table.name, info.shard, entry, judge(answers)))
        self._report(self._rows)
        return True

    def _pin(
        self, info: ShardDescriptor, nodes: list[NodeId], pause_ms: int
    ) -> Steps[tuple[int | None, dict[NodeId, str]]]:
        """Let these nodes pin the leader's last entry. Return its index, and the reason of each node that has not."""
        pause, entry = self._number - 1, None
        paused = yield DigestCall(info, NodeId(""), PauseWrites, (pause,), pause_ms + REPLY_MS)
        if not isinstance(paused, WritesPaused):
            return None, dict.fromkeys(nodes, f"no leader has paused the writes: {paused}")
        shared = yield DigestCall(info, paused.node, SharePin, (pause, paused.node), _PIN_MS)
        replies: dict[NodeId, object] = dict.fromkeys(nodes, shared)
        if isinstance(shared, StatePinned):
            entry = shared.state.entry
            calls = [DigestCall(info, one, PinDigest, (self._number, one, shared.state, ()), _PIN_MS) for one in nodes]
            replies = yield from _ask(calls)
        yield DigestCall(info, paused.node, RenewSnapshot, (pause, paused.node, False))
        return entry, {node: str(reply) for node, reply in replies.items() if not isinstance(reply, StatePinned)}

    def _digests(self, info: ShardDescriptor, nodes: list[NodeId]) -> Steps[Answers]:
        """Return the complete digests of all nodes, or else only the reasons of the first nodes that have failed."""
        digests: dict[NodeId, Digest] = {}
        before = self._rows
        while nodes:
            replies = yield from _ask([DigestCall(info, node, ReadDigest, (self._number, node)) for node in nodes])
            failures: Answers = {node: str(one) for node, one in replies.items() if not isinstance(one, Digest)}
            if failures:
                return failures
            digests.update({node: one for node, one in replies.items() if isinstance(one, Digest)})
            nodes = [node for node, one in digests.items() if not one.digest]
            self._rows = before + sum([one.rows for one in digests.values()])
            self._report(self._rows)
        return {**digests}


def _ask(calls: list[DigestCall]) -> Steps[dict[NodeId, object]]:
    replies = yield Together(calls)
    for reply in replies:
        if isinstance(reply, ZkvError):
            raise reply
    return {call.node: reply for call, reply in zip(calls, replies, strict=True)}


def judge(answers: Mapping[NodeId, Digest | str]) -> list[ReplicaResult]:
    """Return the result for each voter. It is "equal" only with the digest of a majority of several voters."""
    counts = Counter([one.digest for one in answers.values() if isinstance(one, Digest)])
    agreed = next((digest for digest, count in counts.items() if count >= majority(len(answers))), None)
    results: list[ReplicaResult] = []
    for node in sorted(answers):
        one = answers[node]
        if isinstance(one, str):
            results.append(ReplicaResult(node, "not compared", reason=one))
        else:
            verdict: Verdict = "disputed" if agreed is None else "equal" if one.digest == agreed else "differs"
            results.append(ReplicaResult(node, verdict if len(answers) > 1 else "single", one.rows, one.digest.hex()))
    return results
