"""Compares the linearizability checker with a brute-force check on small random histories, correct and altered.

python -m tests.checkers.agreement                     # 2,000 histories of each profile, each correct and altered
python -m tests.checkers.agreement --histories 20000
"""

import argparse
import random
import sys
from collections import Counter

from tests.checkers.register_histories import (
    altered,
    is_linearizable_by_brute_force,
    random_history,
    without_some_versions,
)
from zkv.testing.checkers import version_order
from zkv.testing.checkers.history import Call, Verb
from zkv.testing.checkers.linearizability import check, search
from zkv.testing.checkers.register_model import steps_of
from zkv.testing.checkers.verdict import Status

PROFILES: dict[str, dict[str, object]] = {
    "all verbs": {},
    "registers": {"verbs": (Verb.PUT, Verb.GET, Verb.GET, Verb.DELETE), "values": 2},
    "counters": {"verbs": (Verb.INCREMENT, Verb.INCREMENT, Verb.GET, Verb.DELETE)},
    "conditions": {"verbs": (Verb.PUT_IF_VERSION, Verb.PUT_IF_ABSENT, Verb.GET, Verb.DELETE, Verb.PUT), "values": 1},
}


def small_history(profile: str, seed: int) -> tuple[list[Call], list[Call]]:
    """A correct history, and a copy with randomly changed results or times."""
    rng = random.Random(f"{profile} {seed}")
    right = random_history(
        rng,
        calls=rng.randint(2, 7),
        clients=rng.randint(1, 4),
        lost=rng.choice([0.0, 0.2, 0.5]),
        **PROFILES[profile],
    )
    if rng.random() < 0.6:
        right = without_some_versions(rng, right)
    changed = right
    for _ in range(rng.randint(1, 3)):
        changed = altered(rng, changed)
    return right, changed


def compare(profile: str, histories: int) -> Counter[str]:
    """Compare the checker, and the search without version order, with the brute-force check.

    Counts altered histories that are still right or wrong, decisions by version order, and disagreements.
    """
    counts: Counter[str] = Counter()
    for seed in range(histories):
        right, changed = small_history(profile, seed)
        still_right = is_linearizable_by_brute_force(changed)
        counts["still right" if still_right else "wrong"] += 1
        for history, expected in ((right, True), (changed, still_right)):
            known, unknown = steps_of(history)
            by_versions = version_order.version_order_is_linearizable(known, unknown)
            by_search = search("k", known, unknown) is None
            checker_agrees = check(history).status is (Status.PASSED if expected else Status.VIOLATION)
            contradicts = version_order.find_contradiction("k", known) is not None
            counts["by versions"] += by_versions or contradicts
            counts["disagreements"] += by_search is not expected or not checker_agrees
            counts["disagreements"] += (by_versions and not expected) or (contradicts and expected)
    return counts


COLUMNS = ("still right", "wrong", "by versions", "disagreements")


def main() -> int:
    """Print a line for each profile. Returns 0 only without disagreements."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--histories", type=int, default=2_000)
    args = parser.parse_args()
    print(f"{'profile':12} {'right':>8} {'altered':>8}", *(f"{name:>14}" for name in COLUMNS))
    disagreements = 0
    for profile in PROFILES:
        found = compare(profile, args.histories)
        disagreements += found["disagreements"]
        shown = [f"{found[name]:14}" for name in COLUMNS]
        print(f"{profile:12} {args.histories:8} {args.histories:8}", *shown, flush=True)
    return 1 if disagreements else 0


if __name__ == "__main__":
    sys.exit(main())
