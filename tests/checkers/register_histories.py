"""Generates register histories, alters them at random, and checks them by brute force."""

import random
from dataclasses import dataclass

import msgspec

from zkv.testing.checkers.history import Args, Call, Outcome, Verb

VERBS = (Verb.PUT, Verb.PUT, Verb.GET, Verb.GET, Verb.DELETE, Verb.PUT_IF_VERSION, Verb.PUT_IF_ABSENT, Verb.INCREMENT)


@dataclass
class Register:
    """A reference register: one row and a version counter."""

    value: str | None = None
    version: int = 0
    counter: int = 0

    def apply(self, verb: Verb, args: Args, version: int | None = None) -> Outcome:
        """Apply an operation. `version` replaces the counter's next value."""
        found = self.version if self.value is not None else 0
        if verb is Verb.GET:
            return Outcome(found, self.value, self.value is not None)
        self.counter = self.counter + 1 if version is None else version
        expects = 0 if verb is Verb.PUT_IF_ABSENT else args.version
        if expects is not None and expects != found:
            return Outcome(found, failed=True)
        if verb is Verb.DELETE:
            existed, self.value = self.value is not None, None
            return Outcome(self.counter, found=existed)
        value = args.value
        if verb is Verb.INCREMENT:
            digits = self.value or "0"
            if not digits.lstrip("-").isdigit():
                return Outcome(found, failed=True)
            value = str(int(digits) + (args.by or 0))
        self.value, self.version = value, self.counter
        return Outcome(self.counter, value if verb is Verb.INCREMENT else None)


def random_args(rng: random.Random, verb: Verb, unique: str, versions: int) -> Args:
    """Random arguments for an operation."""
    match verb:
        case Verb.GET:
            return Args()
        case Verb.DELETE:
            return Args(version=rng.choice([None, None, rng.randint(1, versions)]))
        case Verb.INCREMENT:
            return Args(by=rng.choice([1, 1, 2]))
        case Verb.PUT_IF_VERSION:
            return Args(value=unique, version=rng.randint(0, versions))
        case _:
            return Args(value=unique)


def random_history(
    rng: random.Random,
    *,
    calls: int,
    clients: int,
    lost: float,
    verbs: tuple[Verb, ...] = VERBS,
    values: int = 0,
    key: str = "k",
) -> list[Call]:
    """A linearizable history: each call takes effect at one moment between its start and its end.

    `lost`: share of calls with an unknown outcome. Half of them take effect, perhaps after the client's timeout.
    `values`: number of different values; 0: each value is unique.
    """
    register = Register()
    events: list[tuple[int, int]] = []
    spans: list[tuple[int, int, int]] = []
    free = [0] * clients
    for number in range(calls):
        client = min(range(clients), key=lambda client: (free[client], rng.random()))
        start = free[client] + rng.randint(1, 10)
        moment = start + rng.randint(1, 10)
        end = moment + rng.randint(1, 10)
        free[client] = end
        spans.append((client, start * calls + number, end * calls + number))
        events.append((moment * calls + number, number))
    history: dict[int, Call] = {}
    missing = {number for number in range(calls) if rng.random() < lost}
    for _, number in sorted(
        (moment + (rng.randint(0, 40 * calls) if number in missing else 0), number) for moment, number in events
    ):
        client, start, end = spans[number]
        verb = rng.choice(verbs)
        unique = f"v{number}" if not values else rng.choice(["v", "w", "7"][:values])
        args = random_args(rng, verb, unique, register.counter + 1)
        applies = number not in missing or rng.random() < 0.5
        outcome = register.apply(verb, args) if applies else None
        call = Call(f"c{client}", key, verb, args, start)
        if number not in missing:
            call = msgspec.structs.replace(call, completed_ns=end, outcome=outcome, effect="done")
        elif rng.random() < 0.5:
            call = msgspec.structs.replace(call, completed_ns=end, effect="unknown")
        history[number] = call
    return [history[number] for number in range(calls)]


def without_some_versions(rng: random.Random, history: list[Call]) -> list[Call]:
    """The same history, but some replies have no version. Failed conditions keep theirs."""
    return [
        msgspec.structs.replace(call, outcome=msgspec.structs.replace(call.outcome, version=None))
        if call.outcome is not None and not call.outcome.failed and rng.random() < 0.5
        else call
        for call in history
    ]


def altered(rng: random.Random, history: list[Call]) -> list[Call]:
    """The same history with results, a field or the times changed at random. It may still be linearizable."""
    replied = [number for number, call in enumerate(history) if call.outcome is not None]
    if not replied:
        return history
    changed = list(history)
    one, other = rng.choice(replied), rng.choice(replied)
    outcome = history[one].outcome
    assert outcome is not None
    match rng.randrange(4):
        case 0 if history[one].op is history[other].op:
            changed[one] = msgspec.structs.replace(history[one], outcome=history[other].outcome)
        case 1 if outcome.version is not None:
            outcome = msgspec.structs.replace(outcome, version=max(0, outcome.version + rng.choice([-1, 1])))
            changed[one] = msgspec.structs.replace(history[one], outcome=outcome)
        case 2 if outcome.found is not None and history[one].op is Verb.DELETE:
            outcome = msgspec.structs.replace(outcome, found=not outcome.found)
            changed[one] = msgspec.structs.replace(history[one], outcome=outcome)
        case _:
            swapped = msgspec.structs.replace(
                history[one], invoked_ns=history[other].invoked_ns, completed_ns=history[other].completed_ns
            )
            changed[one] = swapped if history[other].completed_ns else history[one]
    return changed


def is_linearizable_by_brute_force(history: list[Call]) -> bool:
    """Whether some order of the calls explains all results, with any versions where none were returned."""
    version_max = max([0, *(call.outcome.version or 0 for call in history if call.outcome)])
    version_max = max([version_max, *(call.args.version or 0 for call in history)]) + len(history)
    return _search(history, Register(), version_max)


def _must_apply(call: Call) -> bool:
    return call.completed_ns is not None and call.effect == "done"


def _search(remaining: list[Call], register: Register, version_max: int) -> bool:
    if not any(_must_apply(call) for call in remaining):
        return True
    first_end = min(call.completed_ns for call in remaining if _must_apply(call) and call.completed_ns is not None)
    for number, call in enumerate(remaining):
        if call.invoked_ns > first_end or (call.op is Verb.GET and not _must_apply(call)):
            continue
        rest = remaining[:number] + remaining[number + 1 :]
        for version in range(register.counter + 1, version_max + 1):
            after = Register(register.value, register.version, register.counter)
            outcome = after.apply(call.op, call.args, version)
            writes = call.op is not Verb.GET and not outcome.failed
            if not writes:
                after.counter = register.counter
            if _matches(call, outcome) and _search(rest, after, version_max):
                return True
            if not writes:
                break
    return False


def _matches(call: Call, outcome: Outcome) -> bool:
    replied = call.outcome
    if not _must_apply(call) or replied is None:
        return True
    return (
        replied.failed == outcome.failed
        and (replied.version is None or replied.version == outcome.version)
        and (replied.found is None or replied.found == outcome.found)
        and (replied.value == outcome.value or (replied.value is None and call.op is not Verb.GET))
    )
