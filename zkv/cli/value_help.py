"""Makes `--help` say which values the options take."""

from typing import Any, Final

import typer

from zkv.cli.declarations import declaration_of, parser_of
from zkv.cli.units import DURATION_HELP, SIZE_HELP, Duration, Size

_SPELLINGS: Final = {Duration: DURATION_HELP, Size: SIZE_HELP}


def explain_values(command: Any) -> None:
    """Show flags without a value, and explain durations and sizes, in this command and each of its subcommands.

    Typer shows `--json <bool>`, which invites `zkv delete k --json true`. That would also delete the key `true`.
    """
    format_help = command.format_help

    def format_explained_help(context: typer.Context, formatter: object) -> None:
        _explain(command, context)
        format_help(context, formatter)

    command.format_help = format_explained_help
    for inner in getattr(command, "commands", {}).values():
        explain_values(inner)


def _explain(command: Any, context: typer.Context) -> None:
    kinds = set()
    for parameter in command.get_params(context):  # they include --help
        if getattr(parameter, "is_flag", False):
            parameter.metavar = ""
            continue
        parser = parser_of(declaration_of(command, parameter.name))
        kinds.add(type(parser))
        if isinstance(parser, Duration) and parameter.default is not None:
            parameter.default = parser.text(parameter.default)
    paragraphs = [command.epilog, *(text for kind, text in _SPELLINGS.items() if kind in kinds)]
    command.epilog = "\n\n".join(filter(None, paragraphs))
