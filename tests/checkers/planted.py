"""Plants faults within and after large histories, and counts how many the checkers detect.

python -m tests.checkers.planted               # a table, 20 histories for each row
python -m tests.checkers.planted --histories 5
"""

import argparse
import random
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

import msgspec

from tests.checkers.planted_tails import PLANTED, after_noise
from tests.checkers.register_histories import random_history, without_some_versions
from tests.checkers.set_histories import busy_set, without_element
from tests.checkers.stale_histories import lagging
from zkv.testing.checkers import counter, growing_set, linearizability, stale_reads
from zkv.testing.checkers.history import Args, Call, Outcome, Verb, ended_ns
from zkv.testing.checkers.verdict import Status, Verdict

CALLS, KEYS, CLIENTS = 2_000, 10, 20
CLIENTS_WITHOUT_VERSIONS = 5  # with more clients and half of the versions hidden, the search exceeds its limit

Pair = tuple[list[Call], list[Call]]  # with the fault, without it
Plant = Callable[[random.Random, list[Call]], list[Call]]  # raises LookupError if the history has no suitable place


@dataclass(frozen=True)
class Row:
    """One kind of fault, its checker, and a function that makes a pair from a seed."""

    fault: str
    where: str
    check: Callable[[list[Call]], Verdict]
    make: Callable[[int], Pair]


def with_outcome(call: Call, **changes: object) -> Call:
    """The call with another result."""
    assert call.outcome is not None
    return msgspec.structs.replace(call, outcome=msgspec.structs.replace(call.outcome, **changes))


def successful(history: list[Call], *verbs: Verb) -> list[Call]:
    """The successful calls of these kinds, sorted by version."""
    found = [call for call in history if call.op in verbs and call.outcome is not None and not call.outcome.failed]
    return sorted(found, key=version_of)


def version_of(call: Call) -> int:
    """The version that the client received."""
    assert call.outcome is not None
    return call.outcome.version or 0


def overwritten(rng: random.Random, history: list[Call]) -> tuple[Call, Call]:
    """Two puts of which the second begins after the first has ended."""
    puts = successful(history, Verb.PUT)
    pairs = [(old, new) for old, new in pairwise(puts) if ended_ns(old) < new.invoked_ns]
    return rng.choice(pairs)


def stale_read(rng: random.Random, history: list[Call]) -> list[Call]:
    """A read returns a value that was overwritten before it began."""
    old, new = overwritten(rng, history)
    read = rng.choice([call for call in successful(history, Verb.GET) if call.invoked_ns > ended_ns(new)])
    return [
        with_outcome(call, value=old.args.value, version=version_of(old), found=True) if call is read else call
        for call in history
    ]


def lost_update(rng: random.Random, history: list[Call]) -> list[Call]:
    """Two conditional writes replace the same version."""
    write = rng.choice([call for call in successful(history, Verb.PUT_IF_VERSION) if call.args.version])
    copy = msgspec.structs.replace(write, client="twin", args=Args("twin", version=write.args.version))
    return [*history, with_outcome(copy, version=version_of(write) + 1)]


def lost_write(rng: random.Random, history: list[Call]) -> list[Call]:
    """Reads after an acknowledged write return the previous value."""
    pairs = []
    puts = successful(history, Verb.PUT)
    reads = successful(history, Verb.GET)
    for old, new in pairwise(puts):
        later = [read for read in reads if version_of(read) == version_of(new) and read.invoked_ns > ended_ns(new)]
        if later and ended_ns(old) < new.invoked_ns:
            pairs.append((old, new))
    old, new = rng.choice(pairs)
    return [
        with_outcome(call, value=old.args.value, version=version_of(old))
        if call in reads and version_of(call) == version_of(new)
        else call
        for call in history
    ]


def doubled_increment(rng: random.Random, history: list[Call]) -> list[Call]:
    """An increment is applied twice, so all later results are too high."""
    increments = successful(history, Verb.INCREMENT)
    doubled = rng.choice(increments[:-1])
    by = doubled.args.by or 0
    return [
        with_outcome(call, value=str(int(call.outcome.value) + by))
        if call.outcome is not None and call.outcome.value is not None and version_of(call) > version_of(doubled)
        else call
        for call in history
    ]


def dirty_read(rng: random.Random, history: list[Call]) -> list[Call]:
    """A read returns the value of a rejected put."""
    failed = [call for call in history if call.outcome is not None and call.outcome.failed]
    rejected = rng.choice([call for call in failed if call.op is Verb.PUT_IF_VERSION])
    read = rng.choice([call for call in successful(history, Verb.GET) if call.invoked_ns > rejected.invoked_ns])
    return [with_outcome(call, value=rejected.args.value, found=True) if call is read else call for call in history]


COUNTS = (Verb.INCREMENT, Verb.INCREMENT, Verb.GET)
ROWS = (Verb.PUT, Verb.PUT, Verb.GET, Verb.GET, Verb.DELETE, Verb.PUT_IF_VERSION)
WITHIN: dict[str, tuple[Plant, tuple[Verb, ...], float]] = {  # mix of operations, and share of unknown outcomes
    "stale read": (stale_read, ROWS, 0.02),
    "lost update": (lost_update, ROWS, 0.02),
    "lost write": (lost_write, ROWS, 0.02),
    "doubled increment": (doubled_increment, COUNTS, 0.0),  # an unknown increment would explain the fault
    "dirty read": (dirty_read, ROWS, 0.02),
}


def within(fault: str, seed: int, *, versions: bool) -> Pair:
    """Many clients use all keys at once. One key's history has the fault at a random place."""
    plant, verbs, lost = WITHIN[fault]
    clients = CLIENTS if versions else CLIENTS_WITHOUT_VERSIONS
    rng = random.Random(f"{fault} {seed}")
    own: list[Call] = []
    wrong: list[Call] | None = None
    while wrong is None:
        own = random_history(rng, calls=CALLS // KEYS, clients=clients, lost=lost, verbs=verbs, key="k0")
        try:
            wrong = plant(rng, own)
        except LookupError:  # this history has no suitable place
            continue
    rest = [
        call
        for number in range(1, KEYS)
        for call in random_history(rng, calls=CALLS // KEYS, clients=clients, lost=lost, verbs=verbs, key=f"k{number}")
    ]
    if not versions:
        # hide the same versions in both
        hide = random.Random(seed).getrandbits(64)
        wrong, own = (without_some_versions(random.Random(hide), history) for history in (wrong, own))
    return [*rest, *wrong], [*rest, *own]


def lost_element(seed: int) -> Pair:
    """An acknowledged element of a large set is missing in all reads."""
    rng = random.Random(seed)
    right = busy_set(rng)
    lost = rng.choice([call for call in right if call.op is Verb.ADD and call.effect == "done"])
    return without_element(right, lost.args.value or ""), right


def counter_fault(seed: int, *, twice: bool) -> Pair:
    """An increment is applied twice, or is lost for all later reads."""
    rng = random.Random(seed)
    right = random_history(rng, calls=CALLS, clients=CLIENTS, lost=0.0, verbs=COUNTS)
    if twice:
        return doubled_increment(rng, right), right
    last = successful(right, Verb.INCREMENT)[-1]
    read = Call(
        "last",
        "k",
        Verb.GET,
        Args(),
        ended_ns(last) + 10**9,
        ended_ns(last) + 10**9 + 1,
        Outcome(version_of(last), last.outcome.value if last.outcome else None, True),
        "done",
    )
    assert read.outcome is not None
    wrong = with_outcome(read, value=str(int(read.outcome.value or 0) - 1))
    return [*right, wrong], [*right, read]


def rows() -> list[Row]:
    """All faults: first those for the linearizability checker, in both places, then those for the other checkers."""
    found = []
    for versions, name in ((True, "versions known"), (False, "half of the versions known")):
        found += [
            Row(fault, f"within, {name}", linearizability.check, partial(within, fault, versions=versions))
            for fault in WITHIN
        ]
        found += [
            Row(fault, f"after, {name}", linearizability.check, partial(after_noise, fault, versions=versions))
            for fault in PLANTED
        ]
    return [
        *found,
        Row("lost element", "growing set", growing_set.check, lost_element),
        Row("doubled increment", "counters", counter.check, partial(counter_fault, twice=True)),
        Row("lost increment", "counters", counter.check, partial(counter_fault, twice=False)),
        Row("10 ms staler than reported", "stale reads", stale_reads.check, understated_staleness),
    ]


def understated_staleness(seed: int) -> Pair:
    """Reads from replicas that are 10 ms staler than they report."""
    return lagging(random.Random(seed), understated_ms=10), lagging(random.Random(seed), understated_ms=0)


def detected_and_passed(row: Row, histories: int) -> tuple[int, int]:
    """Number of planted faults that were detected, and of correct histories that passed."""
    detected = passed = 0
    for seed in range(histories):
        wrong, right = row.make(seed)
        detected += row.check(wrong).status is Status.VIOLATION
        passed += row.check(right).status is Status.PASSED
    return detected, passed


def main() -> int:
    """Print the table. Returns 0 only if all faults were detected and all correct histories passed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--histories", type=int, default=20)
    args = parser.parse_args()
    print(f"{'fault':38} {'where':34} {'planted':>8} {'detected':>8} {'correct and passed':>18}")
    missed = planted = 0
    for row in rows():
        detected, passed = detected_and_passed(row, args.histories)
        planted += args.histories
        missed += 2 * args.histories - detected - passed
        print(f"{row.fault:38} {row.where:34} {args.histories:8} {detected:8} {passed:18}", flush=True)
    print(f"{planted} faults planted, {missed} wrong verdicts")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
