"""The sequential specification of one key: the possible results of each operation, and its effect.

Versions come from the shard's counter. They increase with each write, by an amount that one key cannot show. If no
reply has returned the version of a write, the model has a lower bound until a later reply shows it.
"""

import re
from operator import attrgetter
from typing import NamedTuple

import msgspec

from zkv.testing.checkers.history import Call, Verb

_INTEGER = re.compile("0|-?[1-9][0-9]*")
_INT64_MIN, _INT64_MAX = -(2**63), 2**63 - 1
_DIGITS_MAX = 20
_START = attrgetter("invoked_ns")

# (value or None, version, exact). Without a row, `version` is a lower bound of the key's last version. With a row, it
# is the row's version if `exact`, otherwise a lower bound of it.
State = tuple[str | None, int, bool]
EMPTY: State = (None, 0, True)


class Step(msgspec.Struct, frozen=True, gc=False):
    """An operation and its result, as far as the client has received it.

    A result field is None if it was not returned.
    """

    verb: Verb
    value: str | None  # the value to write
    by: int
    expects: int | None  # required version of the row; 0: no row; None: no condition
    failed: bool
    known: bool  # it took effect or returned a result; otherwise it may never have happened
    seen: str | None
    found: bool | None
    version: int | None
    writes: bool  # it changed the row or used a version, as far as is known


class Known(NamedTuple):
    """An operation that took effect, or returned a result, between `start` and `end`."""

    start: int
    end: int
    step: Step
    call: Call


class Unknown(NamedTuple):
    """An operation that may take effect at any time from `start` on, or never."""

    start: int
    step: Step


def steps_of(calls: list[Call]) -> tuple[list[Known], list[Unknown]]:
    """Convert one key's calls to steps, and return those of known and of unknown outcome, each sorted by start.

    Calls that say nothing about the register, such as stale reads, are left out.
    """
    known: list[Known] = []
    unknown: list[Unknown] = []
    for call in sorted(calls, key=_START):
        step = step_of(call)
        if step is None:
            continue
        if step.known and call.completed_ns is not None:
            known.append(Known(call.invoked_ns, call.completed_ns, step, call))
        else:
            unknown.append(Unknown(call.invoked_ns, step))
    return known, unknown


def step_of(call: Call) -> Step | None:
    """Convert a call to a step, or return None if it says nothing about the register.

    That is so for a stale read, a read without a result, and a write that has neither an effect nor a result.
    """
    op, args, effect = call.op, call.args, call.effect
    outcome = None if call.completed_ns is None or effect == "unknown" else call.outcome
    expects = 0 if op is Verb.PUT_IF_ABSENT else args.version
    if outcome is not None:
        if op is Verb.GET and call.stale_ms is not None:
            return None
        failed = outcome.failed
        writes = op is not Verb.GET and not failed
        by, seen = args.by or 0, outcome.value
        return Step(op, args.value, by, expects, failed, True, seen, outcome.found, outcome.version, writes)
    if op is Verb.GET or effect == "none":
        return None
    done = effect == "done" and call.completed_ns is not None and expects is None
    return Step(op, args.value, args.by or 0, expects, False, done, None, None, None, True)


def reveals_state(step: Step) -> bool:
    """Whether the step can reveal a version, or leave a value that no reply has returned."""
    learns = step.version is not None and not step.writes
    return learns or bool(step.expects) or (step.verb is Verb.INCREMENT and step.writes and step.seen is None)


def applied(step: Step, state: State) -> State | None:
    """Return the state after the step, or None if the step's result is impossible in this state."""
    if step.failed:
        return _rejected(step, state)
    match step.verb:
        case Verb.PUT:
            return _written(step.value, step.version, state)
        case Verb.GET:
            return _read(step, state)
        case Verb.INCREMENT:
            return _incremented(step, state)
        case Verb.DELETE:
            return _deleted(step, state)
        case _:
            matching = _if_condition_holds(step.expects, state)
            return matching and _written(step.value, step.version, matching)


def is_past(step: Step, state: State) -> bool:
    """Whether the state is already past the step's version, so that the step cannot follow here or later."""
    version = step.version
    if not version:
        return False
    return version <= state[1] if step.writes else version < state[1]


def may_leave(step: Step, value: str | None) -> bool:
    """Whether the write `step` can leave this value in the row. An increment can leave any 64-bit integer."""
    if step.verb is Verb.INCREMENT:
        return value is not None and _integer(value) is not None
    return step.value == value


def _written(value: str | None, version: int | None, state: State) -> State | None:
    if version is None:
        return value, state[1] + 1, value is None
    return (value, version, True) if version > state[1] else None


def _read(step: Step, state: State) -> State | None:
    if step.seen != state[0]:
        return None
    return state if step.version is None else _with_version(state, step.version)


def _with_version(state: State, version: int) -> State | None:
    """Refine the state with the fact that its row has this version. Return None if that is impossible."""
    value, bound, exact = state
    if value is None:
        return state if version == 0 else None
    if exact:
        return state if version == bound else None
    return (value, version, True) if version >= bound else None


def _if_condition_holds(expects: int | None, state: State) -> State | None:
    """Refine the state with the fact that the condition holds. Return None if that is impossible."""
    return state if expects is None else _with_version(state, expects)


def _rejected(step: Step, state: State) -> State | None:
    """Return the state after a rejected write, or None if the write could not have been rejected in `state`.

    A write is rejected if its condition fails, or if an increment finds no integer or would overflow. A rejection
    without a version is always accepted if the row's exact version is unknown.
    """
    found = state if step.version is None else _with_version(state, step.version)
    if found is None:
        return None
    if step.verb is Verb.INCREMENT:
        number = _integer(state[0])
        rejects = number is None or not _INT64_MIN <= number + step.by <= _INT64_MAX
        return found if rejects else None
    if step.expects is None:
        return None
    if found[0] is None:
        return None if step.expects == 0 else found
    return None if found[2] and found[1] == step.expects else found


def _deleted(step: Step, state: State) -> State | None:
    matching = _if_condition_holds(step.expects, state)
    if matching is None or (step.found is not None and step.found != (matching[0] is not None)):
        return None
    if not step.known and matching[0] is None:
        return None
    return _written(None, step.version, matching)


def _incremented(step: Step, state: State) -> State | None:
    number = _integer(state[0])
    if number is None or not _INT64_MIN <= number + step.by <= _INT64_MAX:
        return None
    value = str(number + step.by)
    return None if step.seen is not None and step.seen != value else _written(value, step.version, state)


def _integer(value: str | None) -> int | None:
    """Return the number that an increment finds in `value`, or None if it is no integer. No row counts as 0."""
    if value is None:
        return 0
    if len(value) > _DIGITS_MAX or not _INTEGER.fullmatch(value):
        return None
    number = int(value)
    return number if _INT64_MIN <= number <= _INT64_MAX else None
