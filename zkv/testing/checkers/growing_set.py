"""Checks sets that only grow (`Verb.ADD`, `Verb.MEMBERS`), in time and memory linear in the history.

An element must be in every read after its add was acknowledged or another read has returned it. An add of unknown
outcome may appear or not. No read returns an element twice, before its add was attempted, or after the add was
rejected. The set may be stored as one row for each element or as a single row. A scan is not a snapshot, but it must
return all elements from before its start.

Not verified here: that concurrent reads agree on one order of the adds.
"""

from collections.abc import Iterable

from zkv.testing.checkers.history import Call, Verb, by_key, ended_ns
from zkv.testing.checkers.sweep import Timeline
from zkv.testing.checkers.verdict import Evidence, Status, Verdict, verdict

CHECKER = "a set that only grows"
_LISTED_MAX = 5


def check(calls: Iterable[Call]) -> Verdict:
    """Check every set of a history. Each must start empty.

    The verdict is UNKNOWN if some acknowledged elements are not followed by any read.
    """
    sets = by_key(call for call in calls if call.op in (Verb.ADD, Verb.MEMBERS))
    findings = [found for key, own in sets.items() if (found := _check_key(key, own)) is not None]
    return verdict(CHECKER, sets, findings)


def _check_key(key: str, calls: list[Call]) -> Evidence | None:
    adds = [call for call in calls if call.op is Verb.ADD]
    reads = [(call, _members(call)) for call in calls if call.op is Verb.MEMBERS and call.effect == "done"]
    return _repeated(key, reads) or _unattempted(key, adds, reads) or _missing(key, adds, reads)


def _members(read: Call) -> tuple[str, ...]:
    assert read.outcome is not None
    assert read.outcome.members is not None, f"a read without members: {read}"
    return read.outcome.members


_Read = tuple[Call, tuple[str, ...]]


def _repeated(key: str, reads: list[_Read]) -> Evidence | None:
    for read, members in reads:
        if len(set(members)) < len(members):
            repeated = {item for item in members if members.count(item) > 1}
            return Evidence(key, Status.VIOLATION, f"more than once in one read: {_list(repeated)}", (read,))
    return None


def _unattempted(key: str, adds: list[Call], reads: list[_Read]) -> Evidence | None:
    """Return a violation if a read has an element whose add had not begun by its end or was rejected, else None."""
    begun = Timeline((call.invoked_ns, call.args.value) for call in adds if call.effect != "none")
    attempted: set[str | None] = set()
    for read, members in sorted(reads, key=lambda item: ended_ns(item[0])):
        attempted.update(begun.before(ended_ns(read) + 1))
        unexpected = set(members) - attempted
        if unexpected:
            return Evidence(key, Status.VIOLATION, f"read, but never added: {_list(unexpected)}", (read,))
    return None


def _missing(key: str, adds: list[Call], reads: list[_Read]) -> Evidence | None:
    """Return a violation if a linearizable read lacks an element that was acknowledged or read before it began.

    Otherwise return an UNKNOWN finding if no such read follows an acknowledged add, or else None.
    """
    acknowledged = [(ended_ns(call), (call, (call.args.value or "",))) for call in adds if call.effect == "done"]
    known = Timeline([*acknowledged, *((ended_ns(read), (read, members)) for read, members in reads)])
    required: dict[str, Call] = {}
    for read, members in sorted(reads, key=lambda item: item[0].invoked_ns):
        if read.stale_ms is not None:
            continue
        for shown_by, elements in known.before(read.invoked_ns):
            required.update((element, shown_by) for element in elements if element not in required)
        lost = required.keys() - set(members)
        if lost:
            return Evidence(key, Status.VIOLATION, f"not in a later read: {_list(lost)}", (required[min(lost)], read))
    unread = [call for call, _ in known.rest() if call.op is Verb.ADD]
    if not unread:
        return None
    return Evidence(key, Status.UNKNOWN, f"{len(unread)} acknowledged elements without a later read", (unread[0],))


def _list(elements: set[str]) -> str:
    listed = ", ".join(map(repr, sorted(elements)[:_LISTED_MAX]))
    return listed if len(elements) <= _LISTED_MAX else f"{listed} and {len(elements) - _LISTED_MAX} more"
