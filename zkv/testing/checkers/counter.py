"""Checks counters: acknowledged increments <= value read <= attempted increments.

Only keys with nothing but increments and reads are checked. The lower bound of a result is the sum acknowledged before
the call began, and its own increment. The upper bound is the sum attempted before the call ended. Negative increments
widen the bounds. If all increments are positive, the value never falls, and no two increments return the same sum.

This checker finds fewer violations than `linearizability`, but needs no search, however many outcomes are unknown.
"""

from collections.abc import Iterable
from operator import add

from zkv.testing.checkers.history import Call, Verb, by_key, ended_ns
from zkv.testing.checkers.sweep import Running
from zkv.testing.checkers.verdict import Evidence, Status, Verdict, verdict

CHECKER = "counters"

_Seen = tuple[Call, int]


def check(calls: Iterable[Call]) -> Verdict:
    """Check every counter of a history. Each must start without a row.

    The verdict is UNKNOWN if acknowledged increments have returned no sum, and no later read shows them.
    """
    counters = {
        key: own
        for key, own in by_key(calls).items()
        if {call.op for call in own} <= {Verb.INCREMENT, Verb.GET} and any(call.op is Verb.INCREMENT for call in own)
    }
    findings = [found for key, own in counters.items() if (found := _check_key(key, own)) is not None]
    return verdict(CHECKER, counters, findings)


def _check_key(key: str, calls: list[Call]) -> Evidence | None:
    seen: list[_Seen] = []
    for call in calls:
        value = _value(call)
        if value is None:
            continue
        if not value.lstrip("-").isdecimal():
            return Evidence(key, Status.VIOLATION, "the counter is not a number", (call,))
        seen.append((call, int(value)))
    increments = [call for call in calls if call.op is Verb.INCREMENT and call.effect != "none"]
    found = _out_of_bounds(key, increments, seen)
    if found is None and all(_delta(call) > 0 for call in increments):
        found = _same_sum(key, seen) or _falls(key, seen)
    return found or _unread(key, increments, seen)


def _value(call: Call) -> str | None:
    """Return the value that a successful linearizable call has shown ("0" for no row), or None if it showed none."""
    if call.effect != "done" or call.outcome is None or call.stale_ms is not None:
        return None
    return "0" if call.outcome.found is False else call.outcome.value


def _delta(call: Call) -> int:
    return call.args.by or 0


def _out_of_bounds(key: str, increments: list[Call], seen: list[_Seen]) -> Evidence | None:
    """Return a violation for the first result that is outside its bounds, or None.

    With positive increments, the bounds are the sum acknowledged before the call, plus its own increment, and the sum
    attempted before its end. Negative increments widen them.
    """
    done = [call for call in increments if call.effect == "done"]
    up_done = Running(((ended_ns(call), max(0, _delta(call))) for call in done), add, 0)
    down_done = Running(((ended_ns(call), min(0, _delta(call))) for call in done), add, 0)
    up_attempted = Running(((call.invoked_ns, max(0, _delta(call))) for call in increments), add, 0)
    down_attempted = Running(((call.invoked_ns, min(0, _delta(call))) for call in increments), add, 0)
    for call, value in seen:
        own = _delta(call)
        began, end = call.invoked_ns, ended_ns(call) + 1
        low = up_done.before(began) + max(0, own) + down_attempted.before(end)
        high = up_attempted.before(end) + down_done.before(began) + min(0, own)
        if not low <= value <= high:
            text = f"{value} was read, but {low} was acknowledged before and only {high} attempted by then"
            return Evidence(key, Status.VIOLATION, text, (call,))
    return None


def _same_sum(key: str, seen: list[_Seen]) -> Evidence | None:
    returned: dict[int, Call] = {}
    for call, value in seen:
        if call.op is Verb.INCREMENT and returned.setdefault(value, call) is not call:
            return Evidence(key, Status.VIOLATION, f"two increments returned {value}", (returned[value], call))
    return None


def _falls(key: str, seen: list[_Seen]) -> Evidence | None:
    """Return a violation if a call found less than was returned before it began, or None.

    An increment found its result minus its own amount. All increments must be positive.
    """
    highest = Running(((ended_ns(call), value) for call, value in seen), max, 0)
    for call, value in seen:
        before, found = highest.before(call.invoked_ns), value - _delta(call)
        if found < before:
            earlier = next(other for other, was in seen if was == before and ended_ns(other) < call.invoked_ns)
            return Evidence(key, Status.VIOLATION, f"the counter fell from {before} to {found}", (earlier, call))
    return None


def _unread(key: str, increments: list[Call], seen: list[_Seen]) -> Evidence | None:
    """Return an UNKNOWN finding if an acknowledged increment cannot be checked, and otherwise None.

    That is so if it has returned no sum, and no call in `seen` began after its end.
    """
    last = max((call.invoked_ns for call, _ in seen), default=-1)
    unread = [call for call in increments if call.effect == "done" and _value(call) is None and ended_ns(call) >= last]
    if not unread:
        return None
    text = f"{len(unread)} acknowledged increments without a later read"
    return Evidence(key, Status.UNKNOWN, text, (unread[0],))
