"""Counts the bytecodes that each role runs for each load, and compares them with the stored table.

    python -m tools.costs                    # print the counts; fail if one is 3 % above the table
    python -m tools.costs --rewrite          # store them
    python -m tools.costs --functions LPUSH  # list the functions that cost most in this load

The roles are an asyncio client, a gateway, three nodes and a coordinator. The node `leader` leads all shards, and
`follower` and `third` follow it. The table also has the nodes' replies to clients and gateways as round trips, and the
log entries of all shards. The counts do not depend on the speed or the load of the machine.
"""

import argparse
import sys
from collections import Counter

from tools.costs import table


def print_functions(roles: dict[str, dict[str, float]], most: int) -> None:
    """Print the most expensive functions of each role that has work."""
    for role in filter(roles.get, table.ROLES):
        print(f"{sum(roles[role].values()):9,.0f}  {role}, in {len(roles[role])} functions")
        for name, count in Counter(roles[role]).most_common(most):
            print(f"{count:9,.0f}    {name}")


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--rewrite", action="store_true", help="store the counts in the table")
    action.add_argument("--functions", metavar="LOAD", help="list the functions of a load, as the table names it")
    parser.add_argument("--most", type=int, default=20, help="functions in the list of each role (default: 20)")
    options = parser.parse_args()
    if obstacle := table.obstacle():
        sys.exit(obstacle)
    profiles = table.measure()
    if options.functions is not None:
        if options.functions not in profiles:
            parser.error(f"the loads are {', '.join(map(repr, profiles))}")
        print_functions(profiles[options.functions], options.most)
        return
    measured = table.totals(profiles)
    print(table.formatted(measured), end="")
    if options.rewrite:
        table.PATH.write_text(table.formatted(measured))
    elif objections := table.objections(table.parsed(table.PATH.read_text()), measured):
        sys.exit(objections)


if __name__ == "__main__":
    main()
