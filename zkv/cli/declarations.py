"""Reads and builds options through their annotations, because typer's own classes for them change between releases."""

from inspect import Parameter, Signature, signature
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin

import typer
from typer.main import get_command


def declaration_of(command: Any, name: str) -> Any:
    """Return the annotation of a parameter of the command's function, or None if the function lacks it."""
    parameter = signature(command.callback, eval_str=True).parameters.get(name) if command.callback else None
    return None if parameter is None else parameter.annotation


def parser_of(declaration: Any) -> Any:
    """Return what parses the text of an option, or None if typer converts it by its type."""
    return get_args(declaration)[1].parser if get_origin(declaration) is Annotated else None


def value_type(declaration: Any) -> Any:
    """Return the type of one value of an option, such as `int` for `Annotated[list[int] | None, ...]`."""
    while get_origin(declaration) in (Annotated, Union, UnionType, list):
        declaration = next(one for one in get_args(declaration) if one is not NoneType)
    return declaration


def command_with(name: str, declaration: Any) -> Any:
    """Return a command that does nothing, and has only the declared option."""

    def do_nothing(**values: object) -> None:
        del values

    function: Any = do_nothing
    function.__annotations__ = {name: declaration}
    function.__signature__ = Signature([Parameter(name, Parameter.KEYWORD_ONLY, default=None, annotation=declaration)])
    app = typer.Typer(add_completion=False)
    app.command()(function)
    return get_command(app)
