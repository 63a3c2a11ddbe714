"""The MongoDB gateway gives the replies that a real server gave. `--rewrite` records them again."""

import re
from collections.abc import Iterator
from pathlib import Path

import documents_script
import pytest

from tests.differential import real_servers
from tests.differential.mongo_servers import OnPorts
from tests.scenarios import recorded
from tools.reference.mongodb import OPERATORS
from zkv.gateway.mongo.dispatch import COMMANDS

# For each table of operators, the beginning of the commands in which a name counts.
BEGINNINGS = {
    "Query operators": "match ",
    "Schema keywords": r"match \{\$jsonSchema",
    "Projection operators": "project ",
    "Update operators": "update ",
    "Expressions": "value ",
    "Stages": "aggregate ",
    "Accumulators": r"aggregate .*\$group",
    "Window functions": r"aggregate .*\$setWindowFields",
}


@pytest.fixture(scope="module")
def real() -> Iterator[OnPorts]:
    with real_servers.mongod() as port:
        yield OnPorts(port)


@pytest.mark.parametrize("path", recorded.paths("documents"), ids=lambda path: path.stem)
def test_replies_equal_those_of_mongodb(path: Path, rewrite: bool, request: pytest.FixtureRequest) -> None:
    if path.stem.endswith("_of_icu"):
        pytest.importorskip("icu")
    if path.stem == "geometry":
        pytest.importorskip("s2geometry")
    if rewrite:
        scenario = recorded.read(path)
        documents_script.record(scenario, request.getfixturevalue("real"))
        scenario.write()
    faults = list(documents_script.faults(recorded.read(path)))
    assert not faults, "\n".join(faults)


def test_each_command_has_a_scenario() -> None:
    names = {found[1] for step in recorded.all_steps("documents") if (found := re.match(r"\{(\w+):", step.command))}
    assert sorted(COMMANDS.keys() - names) == []


@pytest.mark.parametrize("table", OPERATORS)
def test_each_operator_has_a_scenario_in_which_it_gives_a_result(table: str) -> None:
    beginning, names = BEGINNINGS[table], OPERATORS[table]
    steps = [step for step in recorded.all_steps("documents") if re.match(beginning, step.command)]
    steps = [step for step in steps if "differs" in step.marks or not step.replies[""].startswith("error")]
    used = {name for step in steps for name in re.findall(r"([$\w]+):", step.command)}
    assert names
    assert sorted(set(names) - used) == []
