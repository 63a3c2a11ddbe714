"""The rules of `memoize` with groups: how one write invalidates any number of results.

The function and each of its groups have a generation: a row with a token that is written only once. A caller reads or
creates its generations before it computes. Their tokens are the stamp of its claim and of its result. A row counts only
for a caller that reads the same tokens, which shows that no generation was deleted since the computation began.

An invalidation deletes a generation. So one that expires or is evicted can only cause misses, and a full table refuses
no invalidation. Tokens are values and not versions, because a restore changes versions.

A generation has a TTL, which callers extend so that it outlasts their results. An outdated result stays until it
expires, is evicted, or is replaced by a claim.

Each further key of a call is a generation too, and so is its own row if that is taken. Such a row can hold the result
of another call. Its token is then a digest of its version and value, so it also is valid only until a deletion.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import zip_longest
from math import inf

from zkv import limits
from zkv.core.apps.memoize.entry import CLAIM, Hit, MemoEntry, MemoPolicy, hit_in, label_in
from zkv.core.apps.memoize.sources import Keys, StoredRows, is_token, read_rows, token_of, token_of_result
from zkv.core.client import operations as ops
from zkv.core.client.computation import Sources
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.tables import TableCodec
from zkv.core.shard.key_layout import Row, unpack_row_with_ttl
from zkv.errors import ConditionFailed, ZkvError


def current_hit[T](codec: TableCodec[T], keys: Keys, rows: StoredRows, label: bytes) -> Hit[T] | None:
    """Return the call's result if its stamp is that of the generations and it is not derived, or else None."""
    if (stamp := stamp_in(keys, rows)) is None or (stored := rows[keys[0]]) is None:
        return None
    return hit_in(codec, keys[0], unpack_row_with_ttl(stored)[0].value, stamp, label)


def stamp_in(keys: Keys, rows: StoredRows) -> bytes | None:
    """Return the tokens of a call's generations, or None if one is missing."""
    stamp = b""
    for key in keys[1:]:
        if (generation := rows[key]) is None or (token := _token_in(unpack_row_with_ttl(generation)[0])) is None:
            return None
        stamp += token
    return stamp


def _token_in(row: Row) -> bytes | None:
    if is_token(row.value):
        return row.value
    return None if label_in(row.value) is None else token_of_result(row)


@dataclass(slots=True)
class _Generation:
    """A generation as a caller knows it. With the version 0, no token is stored, and the caller proposes one."""

    key: bytes
    token: bytes
    version: int = 0
    expires_ms: float = 0  # infinite if this caller must not extend it
    replaces: int | None = None  # the version of a claim under its key


class GroupedEntry[T](MemoEntry[T]):
    """A `MemoEntry` with any number of generations. `rows` is what this call has read with `read_rows`.

    `taken` is the call's own row, if it uses its second one. It lets that row expire, and can then have it back.
    """

    def __init__(
        self,
        codec: TableCodec[T],
        keys: Keys,
        label: bytes,
        policy: MemoPolicy,
        clock: Callable[[], int],
        rows: StoredRows,
        taken: bytes = b"",
    ) -> None:
        super().__init__(codec, keys[0], label, policy, clock)
        self._taken = taken
        self._keys = keys
        self._first_rows = rows
        self._reads = 0
        self._generations: list[_Generation] = []
        # A result is stored within a lease of the last renewal. With twice that time, most callers extend nothing.
        self._needed_ms = min(ops.ttl_ms(policy.ttl_s) + self.ttl_ms, limits.TTL_MS_MAX // 2)
        self._life_ms = 2 * self._needed_ms

    def renew(self) -> Steps[None]:
        """Renew the claim, and keep the generations during a long computation."""
        yield from super().renew()
        yield from concurrently([self._extend(one) for one in self._expiring()])

    def _read(self, owner: bytes) -> Steps[Row | None]:
        rows = (yield from result_of(read_rows(self._table, self._keys))) if self._reads else self._first_rows
        self._reads += 1
        marked = zip_longest(self._keys[1:], self.marks, fillvalue=b"")
        self._generations = [self._generation(key, rows[key], owner, mark) for key, mark in marked]
        self._stamp = b"".join([one.token for one in self._generations])
        stored = rows[self.name]
        return None if stored is None else unpack_row_with_ttl(stored)[0]

    def _generation_sources(self) -> Sources:
        return {(self._table, one.key): one.token for one in self._generations}

    def _generation(self, key: bytes, stored: bytes | None, owner: bytes, mark: bytes) -> _Generation:
        row, left_ms = (None, 0) if stored is None else unpack_row_with_ttl(stored)
        if row is None or (token := _token_in(row)) is None:
            proposed = token_of(b"%d %b %b" % (self._reads, owner, key))
            return _Generation(key, mark + proposed[len(mark) :], replaces=row.version if row else None)
        may_extend = key != self._taken and is_token(row.value)  # a result must not outlast its TTL
        return _Generation(key, token, row.version, self._clock() + (left_ms or 0) if may_extend else inf)

    def _claim(self, owner: bytes, row: Row | None) -> Steps[None]:
        """Write the claim and the missing generations in one round trip. The claim counts only if all are written."""
        creations = [self._create(one) for one in self._generations if not one.version]
        if creations and row is not None and row.value.startswith(CLAIM):
            # The claim's holder can still be creating them, so only the next read shows whether it is outdated.
            yield from concurrently(creations)
            return
        extensions = [self._extend(one) for one in self._expiring()]
        try:
            yield from concurrently([*creations, *extensions, super()._claim(owner, row)])
        finally:
            if not all(one.version for one in self._generations):
                self.token = None  # the next caller replaces a claim with a wrong stamp

    def _expiring(self) -> list[_Generation]:
        needed_ms = self._clock() + self._needed_ms
        return [one for one in self._generations if one.version and one.expires_ms < needed_ms]

    def _create(self, one: _Generation) -> Steps[None]:
        one.expires_ms = self._clock() + self._life_ms
        with suppress(ConditionFailed):
            old, ttl_s = one.replaces, self._life_ms / 1_000
            put = ops.put(one.key, one.token, table=self._table, if_version=old, if_absent=not old, ttl_s=ttl_s)
            one.version = yield from result_of(put)

    def _extend(self, one: _Generation) -> Steps[None]:
        began_ms = self._clock()
        with suppress(ZkvError):  # at worst, the results end early
            yield ops.expire(one.key, self._life_ms / 1_000, table=self._table, if_version=one.version)
            one.expires_ms = began_ms + self._life_ms
