"""Counts the bytecodes that each role runs for each load, and compares them with the stored table.

    python -m tools.costs                    # print the counts; fail if one is 3 % above the table
    python -m tools.costs --rewrite          # store them
    python -m tools.costs --functions LPUSH  # list the functions that cost most in this load

The roles are an asyncio client, a gateway, three nodes and a coordinator. The node `leader` leads all shards, and
`follower` and `third` follow it. The table also has the nodes' replies to clients and gateways as round trips, and the
log entries of all shards. The counts do not depend on the speed or the load of the machine.
"""

import sys
from collections import Counter
from typing import Annotated

from tools.costs import table
from tools.harness import Bench, benchmark


def print_functions(roles: dict[str, dict[str, float]], most: int) -> None:
    """Print the most expensive functions of each role that has work."""
    for role in filter(roles.get, table.ROLES):
        print(f"{sum(roles[role].values()):9,.0f}  {role}, in {len(roles[role])} functions")
        for name, count in Counter(roles[role]).most_common(most):
            print(f"{count:9,.0f}    {name}")


@benchmark
def measure(
    bench: Bench,
    rewrite: Annotated[bool, "store the counts in the table"] = False,
    functions: Annotated[str, "list the functions of this load, as the table names it"] = "",
    most: Annotated[int, "functions in the list of each role"] = 20,
) -> None:
    """Count the bytecodes of all loads."""
    if obstacle := table.obstacle():
        sys.exit(obstacle)
    profiles = table.measure()
    if functions:
        if functions not in profiles:
            sys.exit(f"the loads are {', '.join(map(repr, profiles))}")
        print_functions(profiles[functions], most)
        return
    measured = table.totals(profiles)
    print(table.formatted(measured), end="")
    if rewrite:
        table.PATH.write_text(table.formatted(measured))
    else:
        bench.none("risen counts", table.objections(table.parsed(table.PATH.read_text()), measured).splitlines())
