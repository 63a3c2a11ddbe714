"""Checks reads with `r=any` against the staleness bound in their replies.

Such a read must return the row as it was at most `stale_ms` before the read began. Clocks may differ by `drift`, and
`stale_ms` is in whole milliseconds. The result is therefore at least as new as every write acknowledged, and every
result returned, before that moment. A version of a key has one value. If a key is only written by puts, no read returns
a value before its put was attempted, or after the put was rejected.

Results are ordered by version, which increases with each write. A read without a row is checked only if no delete can
explain it.
"""

import math
from collections.abc import Iterable

from zkv.testing.checkers.history import Call, Outcome, Verb, by_key, ended_ns
from zkv.testing.checkers.sweep import Running
from zkv.testing.checkers.verdict import Evidence, Status, Verdict, verdict

CHECKER = "reads of any replica"
_MS = 1_000_000


def check(calls: Iterable[Call], *, drift: float = 0.0, jump_ms: int = 0) -> Verdict:
    """Check every stale read of a history.

    With a `drift` of 0.01, two clocks differ by up to 10 ms in a second. `jump_ms` is the largest single jump of a
    clock. The verdict is UNKNOWN if a read has returned a value without its version.
    """
    stale: dict[str, list[Call]] = {}
    findings: list[Evidence] = []
    for key, own in by_key(calls).items():
        reads = [call for call in own if call.op is Verb.GET and call.stale_ms is not None and call.effect == "done"]
        if not reads:
            continue
        stale[key] = reads
        found = _never_written(key, own, reads) or _too_old(key, own, reads, drift, jump_ms) or _unversioned(key, reads)
        if found is not None:
            findings.append(found)
    return verdict(CHECKER, stale, findings)


def _outcome(call: Call) -> Outcome:
    """Return the call's outcome, or an empty one if it has none or its effect is unknown."""
    return call.outcome if call.outcome is not None and call.effect != "unknown" else Outcome()


def _too_old(key: str, calls: list[Call], reads: list[Call], drift: float, jump_ms: int) -> Evidence | None:
    """Find a read that misses a write from before its staleness bound."""
    newest = Running(((ended_ns(call), _outcome(call).version or 0) for call in calls), max, 0)
    deletes = [call for call in calls if call.op is Verb.DELETE and call.effect != "none"]
    deleted = Running(((call.invoked_ns, _outcome(call).version or math.inf) for call in deletes), max, 0)
    for read in reads:
        as_of_ns = read.invoked_ns - int(((read.stale_ms or 0) + 1 + jump_ms) * (1 + drift) * _MS)
        required = newest.before(as_of_ns)
        seen: float | None = _outcome(read).version
        if _outcome(read).found is False:
            seen = deleted.before(ended_ns(read) + 1)
        if seen is None or seen >= required:
            continue
        known = next(call for call in calls if _outcome(call).version == required and ended_ns(call) < as_of_ns)
        ago_ms = (read.invoked_ns - ended_ns(known)) / _MS
        text = (
            f"the read is at most {read.stale_ms} ms stale, but version {required} was known {ago_ms:.1f} ms before it"
        )
        return Evidence(key, Status.VIOLATION, text, (known, read))
    return None


def _never_written(key: str, calls: list[Call], reads: list[Call]) -> Evidence | None:
    """Return a violation if a stale read has another value than its version has, or one not yet written, else None.

    The second check is skipped for a key with increments, because their arguments do not show the values.
    """
    values: dict[int, Call] = {}
    for call in calls:
        if _value_after(call) is None or not _outcome(call).version:
            continue
        first = values.setdefault(_outcome(call).version or 0, call)
        if _value_after(first) != _value_after(call) and (call.stale_ms is not None or first.stale_ms is not None):
            return Evidence(key, Status.VIOLATION, "one version has two values", (first, call))
    if any(call.op is Verb.INCREMENT for call in calls):
        return None
    attempted_ns: dict[str | None, int] = {}
    for call in calls:
        if call.args.value is not None and call.effect != "none":
            attempted_ns[call.args.value] = min(call.invoked_ns, attempted_ns.get(call.args.value, call.invoked_ns))
    for read in reads:
        if _outcome(read).found and attempted_ns.get(_outcome(read).value, math.inf) > ended_ns(read):
            return Evidence(key, Status.VIOLATION, "a value that was never written", (read,))
    return None


def _value_after(call: Call) -> str | None:
    """Return the value that the call has tried to write, or has read.

    Return None for a delete, a failed condition, or a get or increment that has shown no value.
    """
    outcome = _outcome(call)
    if call.op is Verb.DELETE or outcome.failed:
        return None
    return outcome.value if call.op in (Verb.GET, Verb.INCREMENT) else call.args.value


def _unversioned(key: str, reads: list[Call]) -> Evidence | None:
    unversioned = [read for read in reads if _outcome(read).found and _outcome(read).version is None]
    if not unversioned:
        return None
    return Evidence(key, Status.UNKNOWN, f"{len(unversioned)} reads without a version", (unversioned[0],))
