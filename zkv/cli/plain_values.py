"""Keeps typer from importing pydantic for values that need no conversion. That import is a quarter of `zkv get`.

Typer has no setting for this. It still parses each line, and converts and checks all other values.
This replaces a private method of its parameters, so a later typer gets all values again, and is only slower.
"""

from functools import partial
from typing import Annotated, Any, Final, get_args, get_origin

import typer

from zkv.cli.declarations import declaration_of, value_type

CHECKED_TYPER: Final = "0.37."  # raise it if `test_plain_values_give_what_typer_gives` passes with a later one
_CONSTRAINTS: Final = ("min", "max", "gt", "lt", "min_length", "max_length", "pattern")
_NOT_PLAIN: Final = object()


def pass_plain_values(command: Any) -> None:
    """Let the parameters of this command, and of each of its subcommands, take plain values without pydantic."""
    if not typer.__version__.startswith(CHECKED_TYPER):
        return
    for parameter in command.get_params(typer.Context(command)):  # they include --help
        parameter.process_value = partial(_process, command, parameter, parameter.process_value)
    for inner in getattr(command, "commands", {}).values():
        pass_plain_values(inner)


def _process(command: Any, parameter: Any, by_typer: Any, context: typer.Context, given: object) -> object:
    if given is None and parameter.required and not context.resilient_parsing:
        return by_typer(context, given)  # it reports the missing value
    value = None if given is None else _plain(declaration_of(command, parameter.name), given)
    if value is _NOT_PLAIN:
        return by_typer(context, given)
    return value if parameter.callback is None else parameter.callback(context, parameter, value)


def _plain(declaration: Any, given: object) -> object:
    """Return the value if it has its declared type already or its option has a parser, and nothing constrains it."""
    if get_origin(declaration) is not Annotated:
        return _NOT_PLAIN
    _, info, *validators = get_args(declaration)
    if validators or any(getattr(info, name, None) is not None for name in _CONSTRAINTS):
        return _NOT_PLAIN
    kind = value_type(declaration)
    if isinstance(given, list | tuple):
        is_texts = given and kind is str and info.parser is None and all(type(one) is str for one in given)
        return list(given) if is_texts else _NOT_PLAIN
    if info.parser is not None:
        return info.parser(given)
    return given if type(given) is kind and kind in (str, int, float) else _NOT_PLAIN
