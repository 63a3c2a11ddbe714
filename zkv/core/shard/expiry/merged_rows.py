"""Expiry times in a merge. The clocks of two shards differ, and each row keeps its remaining time (rule 34).

The source subtracts its clock from the expiry times that it sends. The target adds its own, which it has logged after
the source was frozen: an older reading would let the rows expire early.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from zkv.core.shard.changefeed.records import expiry_of_change, shifted_change
from zkv.core.shard.expiry.expirations import Expirations
from zkv.core.shard.expiry.records import CLOCK_RECORD, HIGHEST_RECORD, decode_ms, encode_ms, partition_key_of
from zkv.core.shard.key_layout import FLAGS_AT, HAS_EXPIRY, expiry_of, with_expiry
from zkv.core.shard.merge.entries import BeginMerge, CopiedRow, MergeChunk, MergeProgress
from zkv.core.shard.merge.state import CHANGE, DATA, SESSION


def has_expiry_times(rows: Iterable[CopiedRow]) -> bool:
    """Whether `shifted` has anything to shift. Only a shard that stores expiry times in its rows can absorb these."""
    return any(_has_expiry_time(kind, key, value) for kind, key, value in rows)


def _has_expiry_time(kind: bytes, key: bytes, value: bytes) -> bool:
    if kind == CHANGE:
        return expiry_of_change(value) is not None
    return bool(value[FLAGS_AT] & HAS_EXPIRY) if kind == DATA else (kind, key) == (SESSION, HIGHEST_RECORD)


def shifted(rows: Iterable[CopiedRow], by_ms: int) -> tuple[CopiedRow, ...]:
    """The copied rows, with this time added to their expiry times and to the record of the highest one."""
    return tuple([(kind, key, _shifted(kind, key, value, by_ms)) for kind, key, value in rows])


def _shifted(kind: bytes, key: bytes, value: bytes, by_ms: int) -> bytes:
    if kind == CHANGE:
        return shifted_change(value, by_ms)
    if kind == DATA:
        return with_expiry(value, expiry_of(value) + by_ms) if value[FLAGS_AT] & HAS_EXPIRY else value
    return encode_ms(decode_ms(value) + by_ms) if (kind, key) == (SESSION, HIGHEST_RECORD) else value


def by_own_clock(
    entry: BeginMerge | MergeChunk, copying: MergeProgress | None, own: Expirations
) -> BeginMerge | MergeChunk:
    """Return a merge chunk with its rows' remaining times turned into expiry times by the target's clock.

    Any other entry is returned unchanged.
    """
    if not isinstance(entry, MergeChunk) or copying is None or copying.merge.number != entry.number:
        return entry
    return replace(entry, rows=shifted(entry.rows, own.merge_clock_ms())) if has_expiry_times(entry.rows) else entry


def rebased(records: Mapping[bytes, bytes], clock_ms: int, highest_ms: int) -> dict[bytes, bytes]:
    """Return the metadata of a merge's source, converted to the clock and the highest expiry time of the target.

    The expiry times in old records are shifted only here, at the commit.
    """
    shift_ms = clock_ms - decode_ms(records.get(CLOCK_RECORD))
    found = {
        key: value if partition_key_of(key) is None else encode_ms(decode_ms(value) + shift_ms)
        for key, value in records.items()
        if key != CLOCK_RECORD
    }
    if HIGHEST_RECORD in found:
        found[HIGHEST_RECORD] = encode_ms(max(highest_ms, decode_ms(found[HIGHEST_RECORD])))
    return found
