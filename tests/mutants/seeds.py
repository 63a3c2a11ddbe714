"""`python -m tests.mutants.seeds FIRST COUNT [elastic] [quiet] [cache] [crossed] [lone] [KIND...]`

Finds a failure in a copy. Prints one line of JSON: the failed seed with its first failure, or null.
"""

import json
import sys
from collections.abc import Sequence

from msgspec.structs import replace

from zkv.lab.loads.kinds import LOADS
from zkv.lab.sim.plan import Plan, for_caches
from zkv.lab.sim.run import simulate


def first_failure(first: int, count: int, plan: Plan) -> dict[str, object] | None:
    """Return the first seed that fails and its first failure, or None."""
    for seed in range(first, first + count):
        report = simulate(seed, plan)
        if report.result == "failed":
            return {"seed": seed, "failure": report.failures[0]}
    return None


def plan_of(given: Sequence[str]) -> Plan:
    """Return the plan for the `kinds` of a mutant."""
    kinds = tuple(kind for kind in given if kind not in ("elastic", "quiet", "cache", "crossed", "lone"))
    gateways = 2 if any(kind in LOADS for kind in kinds) else 0
    chosen = Plan(gateways=gateways, elastic="elastic" in given, quiet="quiet" in given, include=kinds)
    chosen = Plan(crossed=True, include=kinds) if "crossed" in given else chosen
    chosen = for_caches(chosen) if "cache" in given else chosen
    return replace(chosen, lone=True, twins=True) if "lone" in given else chosen


if __name__ == "__main__":
    sys.stdout.write(json.dumps(first_failure(int(sys.argv[1]), int(sys.argv[2]), plan_of(sys.argv[3:]))))
