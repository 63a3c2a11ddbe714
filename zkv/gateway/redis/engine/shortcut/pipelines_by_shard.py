"""Divides the SETs of a pipeline by shard, and joins the outcomes of the parts into one reply for each command.

Each part is a transaction of its own. Parts take effect in any order, and one can fail while the others succeed.
A pipeline that keeps its order across shards has only one part.
"""

from bisect import bisect
from collections import Counter
from collections.abc import Sequence
from typing import Final

from zkv.errors import ZkvError
from zkv.gateway.redis.engine.error_replies import lacks_room
from zkv.gateway.redis.engine.shortcut.caller import Done, reply_after
from zkv.gateway.redis.engine.statistics import Statistics
from zkv.gateway.redis.model.rows import SLOT_BYTES
from zkv.gateway.redis.protocol.replies import OK, encode

Part = dict[bytes, bytes]  # metadata rows by their keys

SET_REPLY: Final = encode(OK, 2)


def by_shard(rows: Part, starts: Sequence[bytes]) -> dict[int, Part]:
    """The rows of each shard, by its place among `starts`, the first keys of the shards.

    All rows of a hash slot are in one part, even if the slot has outgrown its shard. So the keys of a hash tag keep
    their order. `starts` is a hint: a part that lies in several shards costs a two-phase commit.
    """
    parts: dict[int, Part] = {}
    for key, row in rows.items():
        place = bisect(starts, key[:SLOT_BYTES])
        if place in parts:
            parts[place][key] = row
        else:
            parts[place] = {key: row}
    return parts


class PartOutcomes:
    """Collects the outcomes of the parts of a pipeline, and calls `done` once, after all `parts` have ended.

    So later commands see the writes of all parts. `keys` has the row key of each command, and `replies` the reply that
    each command gets if its part succeeds.
    """

    def __init__(self, keys: list[bytes], replies: list[bytes], parts: int, statistics: Statistics, done: Done) -> None:
        self._keys = keys
        self._replies = replies
        self._open = parts
        self._statistics = statistics
        self._done = done
        self._failures: list[tuple[Part, ZkvError]] = []

    def ended(self, part: Part, outcome: object) -> None:
        """Record the result or ZkvError of one part's commit. After the last part, answer the commands."""
        if isinstance(outcome, ZkvError):
            self._failures.append((part, outcome))
        self._open -= 1
        if self._open:
            return
        if self._failures:
            self._answer_with(self._errors())
            return
        sets = self._replies.count(SET_REPLY)
        gets = len(self._replies) - sets
        self._statistics.add_lookups(gets, 0)
        self._done(self._replies, (("set", b"", sets), ("get", b"", gets)))

    def _errors(self) -> dict[bytes, bytes | None]:
        """The error reply for each key of a failed part. None: the commands on this key need an execution."""
        read = {key for key, reply in zip(self._keys, self._replies, strict=True) if reply != SET_REPLY}
        errors: dict[bytes, bytes | None] = {}
        for part, error in self._failures:
            may_read = lacks_room(error) and not read.isdisjoint(part)  # a GET needs no room
            errors.update(dict.fromkeys(part, None if may_read else reply_after(error)))
        return errors

    def _answer_with(self, errors: dict[bytes, bytes | None]) -> None:
        known: dict[int, bytes] = {}
        counts: Counter[tuple[str, bytes]] = Counter()
        for place, key in enumerate(self._keys):
            reply, error = self._replies[place], errors.get(key, b"")
            if error is not None:
                known[place] = error or reply
                kind = ("set" if reply == SET_REPLY else "get", error)
                counts[kind] += 1
        self._statistics.add_lookups(counts["get", b""], 0)
        if len(known) == len(self._keys):
            self._done([*known.values()], [(name, text, count) for (name, text), count in counts.items()])
        else:
            self._done(None, (), known)
