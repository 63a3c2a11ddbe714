"""The MongoDB commands, stages and operators."""

import inspect
import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from types import ModuleType

from tools.reference.markdown import link, names, sentence, table
from zkv.documents.aggregation import accumulators, pipeline
from zkv.documents.aggregation.stages import windowing
from zkv.documents.expressions import compiler
from zkv.documents.geo.near import NEAR_OPERATORS
from zkv.documents.geo.regions import REGION_OPERATORS
from zkv.documents.query import conditions, projection_spec
from zkv.documents.query import filter as filters
from zkv.documents.query.json_schema import compiler as schemas
from zkv.documents.updates import update
from zkv.gateway.mongo.command_table import Command
from zkv.gateway.mongo.dispatch import COMMANDS
from zkv.gateway.mongo.handlers import HANDLERS


def _operators_in(*modules: ModuleType) -> set[str]:
    """The operators that these modules name. They choose by conditions and have no table."""
    return {name for module in modules for name in re.findall(r'"(\$\w+)"', inspect.getsource(module))}


# A test demands a scenario for each of these names, in which it gives a result.
OPERATORS: dict[str, Collection[str]] = {
    "Query operators": {*_operators_in(conditions, filters), *REGION_OPERATORS, *NEAR_OPERATORS} - filters._UNSUPPORTED,
    "Schema keywords": {*schemas._RULES, *schemas._NESTED},
    "Projection operators": _operators_in(projection_spec),
    "Update operators": {*_operators_in(update), *update._OPERATORS},
    "Stages": {*pipeline.STAGES, *pipeline.SOURCES, *pipeline._OUTPUTS},
    "Expressions": compiler.OPERATORS,
    "Accumulators": accumulators.ACCUMULATORS,
    "Window functions": {*windowing._RANKS, *windowing._ORDERED, *accumulators.ACCUMULATORS},
}
_NOT_SHOWN = {"$currentOp", "$listSessions", "$sampleRate", "$ref"}  # refused, or no operator
_TITLES = {  # by module
    "reads": "Reads",
    "writes": "Writes",
    "aggregation": "Analysis",
    "collections_and_indexes": "Collections and indexes",
    "sharding": "Sharding",
    "transactions": "Transactions",
    "sessions": "Sessions",
    "handshake": "Handshake",
    "logins": "Logins",
    "users": "Users",
    "current_op_and_profile": "Operations",
    "diagnostics": "Diagnostics",
}


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    groups: dict[str, dict[tuple[str, ...], list[str]]] = defaultdict(lambda: defaultdict(list))
    for name, command in sorted(COMMANDS.items()):
        groups[_TITLES[HANDLERS[name].__module__.rpartition(".")[2]]][_cells(command)].append(name)
    yield "MongoDB commands and operators"
    yield (
        "The gateway has these commands, with the fields of MongoDB 7.0. The operators also work in "
        "[`client.documents`](../guides/documents.md). See the [guide](../guides/mongodb.md) and the "
        "[differences](compatibility.md)."
    )
    yield " · ".join(map(link, ["Commands", *OPERATORS]))
    yield "## Commands"
    yield (
        "Rights apply once the cluster has [users](../operate/security.md). Read, write and admin are the least rights "
        "on each database and collection that the command opens."
    )
    for title in _TITLES.values():
        yield f"### {title}"
        rows = [(names(some), *cells) for cells, some in groups[title].items()]
        yield table(("command", "purpose", "right", "in a transaction"), rows)
    for title, operators in OPERATORS.items():
        yield f"## {title}"
        yield names(sorted({*operators, *(["$changeStream"] if title == "Stages" else [])} - _NOT_SHOWN))


def _cells(command: Command) -> tuple[str, ...]:
    purpose = sentence(command.help) + (" Only in the database `admin`." if command.is_for_admin else "")
    return purpose, command.right.value, "yes" if command.is_in_transactions or command.ends_transaction else "no"
