"""Deletes the Redis keys that have lost a page. The sweeper of a gateway then deletes their other pages."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, cast

from zkv.core.client import operations as ops
from zkv.core.client.large_values.reads import get_header, read_range
from zkv.core.client.read_views.ranges import Snapshot, StoredRow, first_bytes, take_snapshot
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats.redis import is_redis_key_or_page, redis_pages_of
from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.core.shardmap.key_groups import key_text
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import ConditionFailed
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.page_tree import Source
from zkv.gateway.redis.model.pages import Branch
from zkv.lost_parts.losses import Loss, Report, attempts, can_break

_ALL_SLOTS: Final = (r.slot_prefix(0), r.slot_prefix(r.SLOTS))


def key_name(table: str, row_key: bytes) -> str:
    """Name the Redis key with this metadata row, for a report."""
    return f"the Redis key {key_text(row_key[r.SLOT_BYTES + 1 :])} of table {table}"


def delete_incomplete_keys(table: str, losses: Sequence[Loss], report: Report) -> Steps[None]:
    """Check the keys of one Redis database that can have pages in the ranges."""
    snapshot = yield from take_snapshot(table)
    for start, end in (yield from _metadata_spans(snapshot, losses)):
        pages = snapshot.between(start, end)
        while rows := (yield from pages.next()):
            for key, _, value in [row for row in rows if _can_be_broken(losses, row)]:
                yield from _Key(table, snapshot, key, first_bytes(value)).check(report)
    yield from snapshot.close()


def _can_be_broken(losses: Sequence[Loss], row: StoredRow) -> bool:
    key, _, value = row
    prefix = _pages_prefix(key, value)
    return bool(prefix) and can_break(losses, (key, key + b"\0"), (prefix, after_prefix(prefix)))


def _metadata_spans(snapshot: Snapshot, losses: Sequence[Loss]) -> Steps[list[tuple[bytes, bytes]]]:
    """Return where to look for the keys. If an owner row may be lost, its renamed key can be in any slot."""
    spans = set()
    for loss in losses:
        metadata, prefix = r.metadata_prefix(loss.start[: r.SLOT_BYTES]), redis_pages_of(loss.start)
        if loss.start.startswith(metadata) and loss.end.startswith(metadata):
            spans.add((metadata, after_prefix(metadata)))
        elif prefix and prefix < loss.start and loss.end.startswith(prefix):
            owner = (yield from snapshot.read([prefix])).get(prefix)
            first = metadata if owner is None else first_bytes(owner[1])
            spans.add((first, after_prefix(first)))
        else:
            return [_ALL_SLOTS]
    return sorted(spans)


def _pages_prefix(key: bytes, value: StoredValue) -> bytes:
    """The prefix of the pages of a collection's metadata row, and b"" for any other row."""
    if isinstance(value, LargeValue) or not (value and r.is_metadata(key) and is_redis_key_or_page(key)):
        return b""
    return r.pages_prefix_of(key, value)


class _Key:
    """A collection as the snapshot has it."""

    def __init__(self, table: str, snapshot: Snapshot, key: bytes, row: bytes) -> None:
        self._table = table
        self._snapshot = snapshot
        self._key = key
        self._prefix = r.pages_prefix_of(key, row)
        self._value = cast(Collection, r.decode_metadata(row, lambda *_: cast(Source, None)).value)

    def check(self, report: Report) -> Steps[None]:
        """Delete the key unless it owns its pages, and they are complete.

        The sweeper may already be deleting the pages of a renamed key without an owner row, so that key is deleted too.
        """
        is_paged = not all(items.is_inline for items in self._value.lists)
        is_at_home = self._key.startswith(self._prefix[: r.SLOT_BYTES])
        if is_at_home and not is_paged:
            return
        found = yield from self._snapshot.read([self._prefix])
        version, owner = found.get(self._prefix, (0, self._key if is_at_home else b""))
        if owner == self._key and (yield from self._is_complete()):
            return
        if not is_paged and not version:
            with suppress(ConditionFailed):  # the key was renamed again
                yield ops.put(self._prefix, self._key, table=self._table, if_absent=True)
        elif deleted := (yield from self._delete(version)):
            report(f"Deleted {key_name(self._table, deleted)}: part of its data was lost.")

    def _is_complete(self) -> Steps[bool]:
        sums = []
        for part, items in enumerate(self._value.lists):
            sums.append(self._sum([*items]) if items.is_inline else (yield from self._sum_below(part, items.root)))
        return None not in sums and len(set(sums[:2])) == 1

    def _sum(self, items: Sequence[tuple[object, ...]]) -> int:
        """A checksum in which the two trees of a sorted set agree. It is 0 for other types."""
        return sum([hash(frozenset(item)) for item in items]) if self._value.name == "zset" else 0

    def _sum_below(self, part: int, branch: Branch) -> Steps[int | None]:
        """Return `_sum` of all items below a branch, or None if a page is missing or has another number of items."""
        level, total = branch.level - 1, 0
        keys = [r.page_key(self._prefix, part, level, number) for number in branch.numbers]
        pages = yield from self._snapshot.read(keys)
        if len(pages) < len(keys):
            return None
        for key, count in zip(keys, branch.counts, strict=True):
            _, page = pages[key]
            if isinstance(page, LargeValue) and self._value.name != "zset":
                continue
            content = yield from read_range(key, page, table=self._table)
            if level:
                child = Branch(0, level, r.decode_branch(content))
                below = (yield from self._sum_below(part, child)) if child.count == count else None
            else:
                items = r.decode_page(content)
                below = self._sum(items) if len(items) == count else None
            if below is None:
                return None
            total += below
        return total

    def _delete(self, owner_version: int) -> Steps[bytes]:
        """Delete the metadata row that names the pages now, and return its key. A new value has other pages."""
        key = self._key
        for _ in attempts(key_name(self._table, key)):
            row = yield from result_of(get_header(key, table=self._table))
            if row is not None and _pages_prefix(key, row.value) == self._prefix:
                with suppress(ConditionFailed):
                    yield ops.delete(key, table=self._table, if_version=row.version)
                    return key
                continue
            owner = yield from result_of(ops.get_entry(self._prefix, table=self._table))
            if owner is None or owner.version == owner_version:
                break
            key, owner_version = owner.value, owner.version  # a client has renamed the key
        return b""
