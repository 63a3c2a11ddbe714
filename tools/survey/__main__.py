"""Times about ninety features of zkv, each beside a peer, and lists the worst first.

    python -m tools.survey
    python -m tools.survey --rows 'count by|^redis: (KEYS|SCAN)'
    python -m tools.survey --rows 'under a text index' --sides client --source OLD --source .

A row's name begins with its group. `documents`, `typed` and `asyncio` stand beside a MongoDB replica set, `search`
beside PostgreSQL with GIN, `redis` beside a Redis that flushes each write, `http` beside the Python client, and
`command` beside redis-cli and the tools of MongoDB. All servers run on loopback ports. Only the servers and the data
that the chosen rows need are set up.

The sides of a row take turns, and their answers must agree. A time is the median in ms, and in brackets a multiple of
the peer's. With several sources, a second list has the time of the last one as a multiple of the first one's. A source
that lacks a method is left out of its row. The last line of the output is JSON.

It needs the packages pydantic, psutil, redis and psycopg, and the programs of the peers on the PATH.
"""

import argparse
import json
import re
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from statistics import median
from typing import Any, Final

from tools.application.agents import ROOT, Agent, add_sources, checked_sources
from tools.survey.agent import all_rows
from tools.survey.stores import PEERS
from zkv.lab.bench.rounds import alternating

Times = dict[str, float]  # ms by side; with several sources, a side of zkv is SIDE@SOURCE
_ROUNDS_MAX: Final = 100


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--rows", type=re.compile, default="", metavar="PATTERN", help="a regular expression for the names of rows")
    add("--sides", type=lambda text: text.split(","), help="such as client,gateway, which starts no peer; default: all")
    add("--size", type=int, default=20_000, help="documents, keys, and members of a large value; at least 200")
    add("--rounds", type=int, default=3, help="the least number of rounds of a row")
    add("--seconds", type=float, default=0.5, help="a quick row has more rounds, for about this time")
    add("--cpu", action="store_true", help="measure the CPU time of the caller and its servers, for a busy machine")
    add("--list", action="store_true", help="print the rows and their sides, and measure nothing")
    add_sources(parser)
    options = parser.parse_args()
    options.source = checked_sources(parser, options.source)
    if options.size < 200 or options.rounds < 1:
        parser.error("--size must be at least 200, and --rounds at least 1")
    return options


def _measure(row: str, sides: dict[str, tuple[Agent, str]], options: argparse.Namespace) -> Times:
    """The first turn of each side does not count: it starts the servers and fills them, in all agents at once."""
    turns = {name: partial(agent.ask, row, side) for name, (agent, side) in sides.items()}

    def first_turns(agent: Agent) -> dict[str, Any]:
        return {name: turn() for name, turn in turns.items() if sides[name][0] is agent}

    with ThreadPoolExecutor() as pool:
        replies = [*pool.map(first_turns, {agent for agent, _ in sides.values()})]
    turns = {name: turn for name, turn in turns.items() if any(reply.get(name) for reply in replies)}
    began_s = time.monotonic()
    rounds = alternating(turns, 1)
    wanted = max(options.rounds, min(int(options.seconds / (time.monotonic() - began_s)), _ROUNDS_MAX))
    for name, later in alternating(dict(reversed(turns.items())), wanted - 1).items():
        rounds[name] += later
    for one in zip(*rounds.values(), strict=True):
        if len({turn["answer"] for turn in one}) > 1:
            answers = [f"{name}: {turn['answer']}" for name, turn in zip(rounds, one, strict=True)]
            sys.exit("\n".join([f"the stores differ in the row `{row}`", *answers]))
    return {name: round(1_000 * median(turn["seconds"] for turn in some), 3) for name, some in rounds.items()}


def _line(row: str, times: Times) -> str:
    cells = [f"{name} {ms:.2f}" for name, ms in times.items()]
    cells[1:] = [f"{cell} ({ratio:.2f})" for cell, ratio in zip(cells[1:], _ratios(times), strict=True)]
    return f"{row:46} " + "".join(f"{cell:24}  " for cell in cells).rstrip()


def _ratios(times: Times) -> list[float]:
    values = [*times.values()]
    return [ms / values[0] for ms in values[1:]]


def _changes(times: Times, old: Path, new: Path) -> dict[str, float]:
    """Return for each side that both sources have the time of `new` as a multiple of that of `old`."""
    pairs = {side: (f"{side}@{old.name}", f"{side}@{new.name}") for side, _, _ in (n.partition("@") for n in times)}
    return {side: times[later] / times[first] for side, (first, later) in pairs.items() if {first, later} <= {*times}}


def _print_worst_first(results: dict[str, Times], sources: list[Path]) -> None:
    print("\nthe worst first, by the multiple of the first side's time")
    for row in sorted(results, key=lambda row: -max(_ratios(results[row]), default=0)):
        print(_line(row, results[row]))
    if sources[1:]:
        old, new = sources[0], sources[-1]
        print(f"\nthe worst first, by the time of {new.name} as a multiple of that of {old.name}")
        changes = [(by, row, side) for row, times in results.items() for side, by in _changes(times, old, new).items()]
        for by, row, side in sorted(changes, reverse=True):
            print(f"{row:46} {side:8} {by:.2f}")


def _sides(names: list[str], sources: list[Path], agent: Callable[[str, Path], Agent]) -> dict[str, tuple[Agent, str]]:
    sides = {side: (agent(side, ROOT), side) for side in names if side in PEERS}
    for source in sources:
        own = [side for side in names if side not in PEERS]
        sides |= {f"{side}@{source.name}" if sources[1:] else side: (agent("zkv", source), side) for side in own}
    return sides


def main() -> None:
    """Run the command. It fails if two sides give different answers."""
    options, results = _options(), {}
    rows = {name: row for name, row in all_rows(options.size).items() if options.rows.search(name)}
    chosen = {name: [side for side in row if side in (options.sides or row)] for name, row in rows.items()}
    if not any(chosen.values()):
        sys.exit("no row has such a name and such a side; `--list` prints them")
    if options.list:
        print(*[f"{row:46} {', '.join(sides)}" for row, sides in chosen.items()], sep="\n")
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the stack waits for the agents
    with ExitStack() as stack:

        @cache
        def agent(store: str, source: Path) -> Agent:
            started = Agent(stack, "tools.survey.agent", source)
            started.ask(store, options.size, options.cpu)
            return started

        for row, names in chosen.items():
            if names and (times := _measure(row, _sides(names, options.source, agent), options)):
                results[row] = times
                print(_line(row, times), flush=True)
    _print_worst_first(results, options.source)
    print(json.dumps(results))


if __name__ == "__main__":
    main()
