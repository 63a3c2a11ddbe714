"""Statistics of a history: outcomes, lost and duplicated writes, and times without a successful write."""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence

from zkv.lab.chaos.event_log import FaultInterval
from zkv.testing.checkers.history import Call, Verb, ended_ns

FINAL = "final"  # the client name of the final reads

_READS = (Verb.GET, Verb.MEMBERS)
_RETRY_NS = 500_000_000  # a write that starts within this time after a failed one counts as its retry


def was_answered(call: Call) -> bool:
    """Whether the client knows that the operation succeeded, or that its condition did not hold.

    It is False after any other error, even one that is known to have had no effect.
    """
    return call.effect == "done" or (call.outcome is not None and call.outcome.failed)


def is_write(call: Call) -> bool:
    """Whether the operation can change data: anything but a get or a read of a set's members."""
    return call.op not in _READS


def outcomes(calls: Iterable[Call]) -> dict[str, dict[str, int]]:
    """Count the calls by operation and by outcome, such as "done" or "condition failed". Final reads are left out."""
    counts: dict[str, dict[str, int]] = {}
    for call in calls:
        if call.client == FINAL:
            continue
        ended: str = "condition failed" if call.outcome is not None and call.outcome.failed else call.effect
        if call.op is Verb.GET and call.effect != "done":
            ended = "no answer"  # a read has no effect that could be unknown
        kind = counts.setdefault(call.op.value, {})
        kind[ended] = kind.get(ended, 0) + 1
    return counts


def lost(calls: Sequence[Call]) -> int:
    """Return how much of the acknowledged writes the final reads lack: set elements, plus the deficit of counters.

    A counter adds the amount by which it is below the sum of its acknowledged increments. Keys without a final read are
    left out.
    """
    members = {call.key: set(call.outcome.members or ()) for call in _final(calls, Verb.MEMBERS) if call.outcome}
    missing = sum(
        call.args.value not in members[call.key]
        for call in calls
        if call.op is Verb.ADD and call.effect == "done" and call.key in members
    )
    return missing + sum(max(0, acknowledged - value) for value, acknowledged, _ in _counters(calls))


def duplicated(calls: Sequence[Call]) -> int:
    """Return by how much, in total, the final counters exceed the increments that may have taken effect."""
    return sum(max(0, value - attempted) for value, _, attempted in _counters(calls))


def without_final_read(calls: Sequence[Call]) -> int:
    """The number of keys that were written but not read by a final read."""
    seen = {call.key for call in calls if call.client == FINAL and call.effect == "done"}
    return len({call.key for call in calls if is_write(call)} - seen)


def longest_pauses(
    calls: Iterable[Call], intervals: Sequence[FaultInterval], shard_of: Callable[[Call], int]
) -> tuple[dict[str, int], int]:
    """The longest time in which a shard completed no write although one was requested, in nanoseconds.

    Returns it by kind of fault, and for the time without faults. A pause counts for every fault that overlaps with it.
    A fault lasts until the cluster is healthy again. Each shard is evaluated alone, because successful writes to other
    shards do not help its clients.
    """
    writes: dict[int, list[Call]] = {}
    for call in calls:
        if is_write(call):
            writes.setdefault(shard_of(call), []).append(call)
    ordered = sorted(intervals, key=lambda interval: interval.begun_ns)
    ends = [interval.end_ns for interval in ordered]
    longest = dict.fromkeys((interval.kind for interval in intervals), 0)
    longest_without_fault = 0
    for shard_writes in writes.values():
        for begun, ended in pauses(shard_writes):
            first = bisect_left(ends, begun)  # intervals do not overlap, so their ends are in order too
            affected = [interval.kind for interval in ordered[first:] if interval.begun_ns <= ended]
            for kind in affected:
                longest[kind] = max(longest[kind], ended - begun)
            if not affected:
                longest_without_fault = max(longest_without_fault, ended - begun)
    return longest, longest_without_fault


def pauses(writes: Sequence[Call]) -> Iterator[tuple[int, int]]:
    """Yield the start and end, in ns, of each interval in which a shard's writes were requested and none succeeded.

    A write is requested while one is in progress, and between a failed write and its retry.
    """
    in_progress, since, failed_ns = 0, 0, 0  # `failed_ns` is 0 if the last completed write succeeded
    for moment, change, answered in sorted(edge for call in writes for edge in _edges(call)):
        if change > 0 and not in_progress and moment > failed_ns + _RETRY_NS * bool(failed_ns):
            if failed_ns:
                yield since, failed_ns
            since = moment
        in_progress += change
        if answered:
            yield since, moment
            since = moment
        if not in_progress:
            failed_ns = 0 if answered else moment
    if failed_ns:
        yield since, failed_ns


def _edges(call: Call) -> list[tuple[int, int, bool]]:
    """Return the start and the end of a write, each as (time, change of the writes in progress, whether answered)."""
    return [(call.invoked_ns, 1, False), (ended_ns(call), -1, was_answered(call))]


def _final(calls: Iterable[Call], verb: Verb) -> list[Call]:
    return [call for call in calls if call.client == FINAL and call.op is verb and call.effect == "done"]


def _counters(calls: Sequence[Call]) -> list[tuple[int, int, int]]:
    """Return three numbers for each counter that has a final read.

    They are its final value, the sum of its acknowledged increments, and the sum of those that may have taken effect.
    """
    sums: dict[str, list[int]] = {}
    for call in calls:
        if call.op is Verb.INCREMENT:
            sums_of_key = sums.setdefault(call.key, [0, 0])
            by = call.args.by or 0
            sums_of_key[0] += by if call.effect == "done" else 0
            sums_of_key[1] += by if call.effect != "none" else 0
    final = [call for call in _final(calls, Verb.GET) if call.key in sums]
    final_values = {call.key: int(call.outcome.value or 0) for call in final if call.outcome is not None}
    return [
        (final_values[key], acknowledged, attempted)
        for key, (acknowledged, attempted) in sums.items()
        if key in final_values
    ]
