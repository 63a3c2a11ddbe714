"""`bin/mutants`: apply each fault to a copy of the tree and report the seed or test that catches it.

`catches.json` records what has caught each mutant, and a run tries that first. If the record is out of date, the
search takes longer. A recorded seed is a witness, which the gate runs. With `--witnesses`, a mutant counts as caught
only by a witness of its rule. The exit status is 1 if a mutant survives or no longer fits the tree.

A test is recorded only if it fails with the bug, passes without it, and fails with it again.
"""

import json
import os
import random
import re
import tempfile
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console
from rich.markup import escape
from rich.progress import track
from rich.table import Table

from tests.mutants.catalogue import MUTANTS
from tests.mutants.hunter import Catch, Hunter
from tests.mutants.mutant import Mutant
from tests.mutants.record import add_catch, catches
from tests.suites.witnesses import all_witnesses

_CORES = os.cpu_count() or 1
_SCENARIO_TEST = re.compile(r"tests/scenarios/test_scenarios\.py::\w+")


def hunt_all(mutants: list[Mutant], seeds: int, jobs: int, *, confirms: bool, by_witnesses: bool) -> Iterator[Catch]:
    """Yield the results in the order of the mutants. Each job has its own copy of the tree."""
    recorded = catches()
    job = threading.local()

    def hunt(mutant: Mutant) -> Catch:
        if not hasattr(job, "hunter"):
            job.hunter = Hunter(Path(tempfile.mkdtemp(dir=copies)), seeds, confirms=confirms)
        return job.hunter.hunt(mutant, recorded.get(mutant.name, ""), witnesses_of(mutant) if by_witnesses else None)

    with tempfile.TemporaryDirectory() as copies, ThreadPoolExecutor(jobs) as pool:
        yield from pool.map(hunt, mutants)


def witnesses_of(mutant: Mutant) -> list[str]:
    """Return the witnesses of the mutant's rules, the slow ones last."""
    own = sorted((one for one in all_witnesses() if one.subject in mutant.rules), key=lambda one: one.is_slow)
    return list(dict.fromkeys(one.node_id for one in own))


def table_of(catches: Iterable[Catch]) -> Table:
    """Return the results as a table for the terminal."""
    table = Table("mutant", "rule", "caught by", "seconds", "detail")
    for catch in catches:
        by = escape(_SCENARIO_TEST.sub("scenario ", catch.by)) or "[bold red]not caught[/]"
        table.add_row(catch.mutant, catch.rule, by, f"{catch.seconds:.1f}", escape(catch.said[:160]))
    return table


def named(names: list[str]) -> list[Mutant]:
    """Return the mutants with these names. Raises BadParameter for an unknown one."""
    known = {mutant.name: mutant for mutant in MUTANTS}
    for name in names:
        if name not in known:
            raise typer.BadParameter(f"no mutant is named {name!r}; known names: {', '.join(map(repr, sorted(known)))}")
    return [known[name] for name in names]


def main(
    names: Annotated[list[str] | None, typer.Argument(help="Names of mutants; default: all.")] = None,
    seeds: Annotated[int, typer.Option(help="Simulate this many seeds for each mutant, and run no tests.")] = 0,
    jobs: Annotated[int, typer.Option(min=1, help="Run this many mutants at a time.")] = _CORES,
    witnesses: Annotated[bool, typer.Option("--witnesses", help="Run only the witnesses of a mutant's rule.")] = False,
    sample: Annotated[int, typer.Option(min=0, help="Add this many other mutants, which --draw chooses.")] = 0,
    draw: Annotated[int, typer.Option(help="The seed of the sample.")] = 1,
    record: Annotated[bool, typer.Option("--record", help="Write confirmed catches into catches.json.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one line of JSON for each mutant.")] = False,
) -> None:
    """Apply deliberate faults to copies of the tree and report the seed or test that catches each."""
    mutants = named(names or [])
    others = [mutant for mutant in MUTANTS if mutant not in mutants]
    mutants += random.Random(draw).sample(others, min(sample, len(others)))
    mutants = mutants or others
    found = []
    results = hunt_all(mutants, seeds, jobs, confirms=record, by_witnesses=witnesses)
    for catch in track(results, "mutants", total=len(mutants), console=Console(stderr=True), disable=as_json):
        found.append(catch)
        if record and catch.by:
            add_catch(catch.mutant, catch.by)
        if as_json:
            typer.echo(json.dumps(asdict(catch)))
    caught = sum(bool(catch.by) for catch in found)
    if not as_json:
        console = Console(width=None if Console().is_terminal else 200)
        console.print(table_of(found), f"{caught} of {len(found)} mutants are caught")
    raise typer.Exit(0 if caught == len(found) else 1)


if __name__ == "__main__":
    typer.run(main)
