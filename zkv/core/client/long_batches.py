"""Sends a batch that does not fit one request: in rounds of a bounded size, each with the whole timeout.

After a round with a failure, no further one is sent. So a cluster that is down costs one timeout.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import Any, Final

from zkv import limits
from zkv.core.client.cache.read_cache import MISS
from zkv.core.client.operations import Receipt, item_bytes, keys_of
from zkv.core.client.request import CACHED, WRITE, KeyRequest, LongBatch
from zkv.core.client.retry_policy import combined_error, not_sent
from zkv.core.client.steps import Pause, Steps, Together
from zkv.errors import Unavailable, ZkvError

Cached = Callable[[KeyRequest[Any]], object]  # see `ReadCache.answer`
_FIRST_READ_ROWS: Final = 64  # the size of the values is not known yet
_READ_GROWTH: Final = 8  # from one round to the next, at most


def in_rounds(batch: LongBatch[Any], cached: Cached) -> Steps[object]:
    """Send the batch in rounds, until all rows are sent or a round has a failure.

    Returns the results by key, or returns one error whose `results` has them. A batch that its caller has cancelled
    returns Unavailable without results. `cached` answers a read from the read cache, or returns MISS.
    """
    results: dict[bytes, object] = {}
    failures: list[ZkvError] = []
    rows_max = limits.ROUND_ROWS_MAX if batch.kind == WRITE else _FIRST_READ_ROWS
    cache = cached if batch.kind != WRITE and batch.level & CACHED else None
    while len(results) < len(batch.rows) and not failures:
        if batch.is_stopped:
            return Unavailable("the batch was cancelled", effect="unknown" if batch.kind == WRITE else "none")
        found = yield from _round(_parts(batch, len(results), rows_max), cache)
        results.update(found)
        failures = [result for result in found.values() if isinstance(result, ZkvError)]
        if batch.kind != WRITE:
            fitting = limits.BATCH_BYTES_MAX * len(found) // (_value_bytes(found.values()) + 1)
            rows_max = max(1, min(fitting, _READ_GROWTH * len(found), limits.ROUND_ROWS_MAX))
    if not failures:
        return results
    failed, unsent = len(failures) + len(batch.rows) - len(results), not_sent(failures[0])
    if len(results) < len(batch.rows):
        failures.append(unsent)
    for start in range(len(results), len(batch.rows), limits.ROUND_ROWS_MAX):
        rest = batch.rows[start : start + limits.ROUND_ROWS_MAX]
        results.update(dict.fromkeys(keys_of(batch.kind, rest), unsent))
        yield Pause(0)
    return combined_error(results, failures, failed, writes=batch.kind == WRITE)


def _parts(batch: LongBatch[Any], start: int, rows_max: int) -> list[KeyRequest[Any]]:
    """The requests of the round that begins at this row. A row that exceeds the bytes of a round is sent alone."""
    rows = batch.rows[start : start + rows_max]
    sizes = [0, *accumulate(map(item_bytes, rows))]
    count = max(1, bisect_right(sizes, limits.BATCH_BYTES_MAX) - 1)
    parts: list[KeyRequest[Any]] = []
    for first in range(0, count, limits.BATCH_OPERATIONS_MAX):
        end = min(first + limits.BATCH_OPERATIONS_MAX, count)
        items, size = rows[first:end], sizes[end] - sizes[first]
        level = batch.level if batch.kind == WRITE else batch.level & ~CACHED
        part = batch.part_class(batch.kind, batch.table, level, items, batch.convert, size, single=False)
        part.keeps_headers = batch.keeps_headers
        parts.append(part)
    return parts


def _round(parts: list[KeyRequest[Any]], cached: Cached | None) -> Steps[dict[bytes, object]]:
    """Send the parts that the cache cannot answer, all at once. Returns the result or error of each key."""
    hits: list[Any] = [MISS if cached is None else cached(part) for part in parts]
    missed = [part for part, hit in zip(parts, hits, strict=True) if hit is MISS]
    answers = iter((yield Together(missed) if missed else Pause(0)) or ())
    found: dict[bytes, object] = {}
    for part, hit in zip(parts, hits, strict=True):
        answer = next(answers) if hit is MISS else hit
        if isinstance(answer, ZkvError):
            found.update(answer.results or dict.fromkeys(keys_of(part.kind, part.items), answer))
        else:
            found.update(answer)
    return found


def _value_bytes(results: Iterable[object]) -> int:
    values = [result.result if isinstance(result, Receipt) else result for result in results]
    return sum([len(value) for value in values if isinstance(value, bytes)])
