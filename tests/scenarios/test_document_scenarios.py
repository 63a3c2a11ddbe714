"""The MongoDB gateway gives the replies that a real server gave. `--rewrite` records them again."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

import documents_script
import pytest

from tests.differential import real_servers
from tests.differential.mongo_servers import OnPorts
from tests.scenarios import recorded
from zkv.documents.aggregation import accumulators, pipeline
from zkv.documents.aggregation.stages import windowing
from zkv.documents.expressions import compiler
from zkv.documents.query import conditions, projection_spec
from zkv.documents.query import filter as filters
from zkv.documents.query.json_schema import compiler as schemas
from zkv.documents.updates import update
from zkv.gateway.mongo.dispatch import COMMANDS


def _operators_in(*modules: object) -> set[str]:
    """The operators that these modules name. They choose by conditions and have no table."""
    return {name for module in modules for name in re.findall(r'"(\$\w+)"', Path(module.__file__).read_text())}


_UNSUPPORTED = conditions._UNSUPPORTED | filters._UNSUPPORTED
# The beginning of the commands in which a name counts, and the names.
TABLES: dict[str, tuple[str, Iterable[str]]] = {
    "query operators": ("match ", _operators_in(conditions, filters) - _UNSUPPORTED),
    "schema keywords": (r"match \{\$jsonSchema", [*schemas._RULES, *schemas._NESTED]),
    "projection operators": ("project ", _operators_in(projection_spec)),
    "update operators": ("update ", _operators_in(update) | set(update._OPERATORS)),
    "expressions": ("value ", compiler.OPERATORS),
    "stages": ("aggregate ", [*pipeline.STAGES, *pipeline.SOURCES, *pipeline._OUTPUTS]),
    "accumulators": (r"aggregate .*\$group", accumulators.ACCUMULATORS),
    "window functions": (
        r"aggregate .*\$setWindowFields",
        {*windowing._RANKS, *windowing._ORDERED, *windowing.ACCUMULATORS},
    ),
}


@pytest.fixture(scope="module")
def real() -> Iterator[OnPorts]:
    with real_servers.mongod() as port:
        yield OnPorts(port)


@pytest.mark.parametrize("path", recorded.paths("documents"), ids=lambda path: path.stem)
def test_replies_equal_those_of_mongodb(path: Path, rewrite: bool, request: pytest.FixtureRequest) -> None:
    if rewrite:
        scenario = recorded.read(path)
        documents_script.record(scenario, request.getfixturevalue("real"))
        scenario.write()
    faults = list(documents_script.faults(recorded.read(path)))
    assert not faults, "\n".join(faults)


def test_each_command_has_a_scenario() -> None:
    names = {found[1] for step in recorded.all_steps("documents") if (found := re.match(r"\{(\w+):", step.command))}
    assert sorted(COMMANDS.keys() - names) == []


@pytest.mark.parametrize("table", TABLES)
def test_each_operator_has_a_scenario_in_which_it_gives_a_result(table: str) -> None:
    beginning, names = TABLES[table]
    steps = [step for step in recorded.all_steps("documents") if re.match(beginning, step.command)]
    steps = [step for step in steps if "differs" in step.marks or not step.replies[""].startswith("error")]
    used = {name for step in steps for name in re.findall(r"([$\w]+):", step.command)}
    assert names
    assert sorted(set(names) - used) == []
