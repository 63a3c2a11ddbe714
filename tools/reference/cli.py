"""All commands of `zkv`, with their arguments and options."""

import inspect
import re
from collections import defaultdict
from collections.abc import Iterator
from enum import EnumType
from typing import Any, get_args

from typer.main import get_command

from tools.reference.markdown import link, names, prose, table
from zkv.cli.declarations import declaration_of, parser_of, value_type
from zkv.cli.main import COMMANDS, app_for
from zkv.cli.options import add_keys_option
from zkv.cli.units import DURATION_HELP, SIZE_HELP, Duration

_SHARED = ("--address", "--timeout", "--json", "--keys")  # described once, wherever they are as for `zkv put`
_TITLES = ("argument or option", "meaning")


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    root: Any = get_command(app_for(""))
    add_keys_option(root)
    put = root.commands["put"]
    shared = {_row(put, one): one.opts[0] for one in put.params if one.opts[0] in _SHARED}
    panels: dict[str, list[str]] = defaultdict(list)
    for name, command in COMMANDS.items():
        panels[command.panel].append(name)

    yield "Command line"
    yield (
        "Each command prints its part of this page with `--help`, or after `zkv help`. The common options and `--table`"
        " can also stand before the command. After `zkv --install-completion`, Tab completes commands, options, faults,"
        " and the tables and nodes of the cluster."
    )
    yield (
        "Long work shows its progress on stderr. If the reader of stdout ends first, as `head` does, the exit code of"
        " `get`, `scan`, `watch`, `sql` and `shards` is 0, and that of other commands 141."
    )
    yield (
        "If an option that takes one value is given with different ones, the last value counts, and a line on stderr"
        " says so. A script can therefore put its defaults before the options of its caller."
    )
    yield (
        f"{DURATION_HELP} {SIZE_HELP} Variables and settings files take the same spellings."
        " If a plain number means something else, the option says so. A flag such as `--json` takes no value."
    )
    yield from _help(root.help.partition("\n\n")[2])
    yield "\n".join(f"- {panel}: {', '.join(link(f'zkv {one}') for one in some)}" for panel, some in panels.items())
    yield "## Common options"
    yield table(_TITLES, shared)
    yield f"Without a command, `zkv` takes {names(one.opts[0] for one in root.params)}."
    for panel, some in panels.items():
        yield f"## {panel}"
        for name in some:
            yield from _command(f"zkv {name}", root.commands[name], shared)


def _command(path: str, command: Any, shared: dict[tuple[str, str], str]) -> Iterator[str]:
    rows = [_row(command, one) for one in command.params if not getattr(one, "hidden", False)]
    common = [shared[row] for row in rows if row in shared]
    yield f"{'###' if path.count(' ') == 1 else '####'} {path}"
    yield from _help(command.help or "")
    yield table(_TITLES, [row for row in rows if row not in shared])
    yield f"[Common options](#common-options): {names(common)}." if common else ""
    yield prose(command.epilog or "")
    for name, inner in getattr(command, "commands", {}).items():
        if not inner.hidden:
            yield from _command(f"{path} {name}", inner, shared)


def _help(text: str) -> Iterator[str]:
    """The text, and its examples as code."""
    words, *examples = re.split(r"^Example ?(\([^)]*\))?: ", inspect.cleandoc(text), flags=re.MULTILINE)
    yield prose(words.strip())
    lines = [
        " ".join(code.split()) + (f"  # {note[1:-1]}" if note else "")
        for note, code in zip(examples[::2], examples[1::2], strict=True)
    ]
    yield "\n".join(["```sh", *lines, "```"]) if lines else ""


def _row(command: Any, parameter: Any) -> tuple[str, str]:
    is_option, is_flag = parameter.opts[0].startswith("-"), getattr(parameter, "is_flag", False)
    declaration = declaration_of(command, parameter.name)
    kind, parser = value_type(declaration), parser_of(declaration)
    choices = tuple(kind) if isinstance(kind, EnumType) else get_args(kind)  # of a Literal
    if is_option:
        value = "" if is_flag else f" {parameter.metavar or parameter.opts[0].lstrip('-').upper()}"
        name = names([parameter.opts[0] + value.replace("|", "/"), *parameter.opts[1:], *parameter.secondary_opts])
    else:
        name = f"`{(parameter.metavar or parameter.name.upper()).replace('|', '/')}`"
    default = parameter.default
    if isinstance(parser, Duration) and default is not None:
        default = parser.text(default)
    if is_flag:
        default = (parameter.opts if default else parameter.secondary_opts)[0] if parameter.secondary_opts else None
        default = None if parameter.default is None else default
    help_text = (parameter.help or "").lower()
    has_default = default not in (None, "") and not callable(default) and "default" not in help_text
    notes = [
        prose(" ".join((parameter.help or "").split())),
        f"One of {names(map(str, choices))}." if choices else "",
        f"Default: `{getattr(default, 'value', default)}`." if has_default else "",
        "Required." if parameter.required and is_option else "",
        "Optional." if not parameter.required and not is_option and default is None else "",
        "Can be repeated." if parameter.multiple and "repeated" not in help_text else "",
        f"Variable: `{parameter.envvar}`." if parameter.envvar else "",
    ]
    return name, " ".join(filter(None, notes))
