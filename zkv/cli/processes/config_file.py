"""`--config`: reads the options of a process from a TOML file. The command line and variables have precedence."""

from difflib import get_close_matches
from pathlib import Path
from typing import Any, Final

import typer

from zkv.cli.declarations import command_with, declaration_of, parser_of, value_type
from zkv.cli.units import Duration, Size
from zkv.errors import StartError
from zkv.server.settings_file import option_name, parse, read_text

_PROCESSES: Final = ("node", "coordinator", "gateway")
_ONLY_AS_OPTION: Final = ("config", "check", "new-cluster", "help")  # --new-cluster is for one start only
_LISTS_AS_TEXT: Final = ("join", "group", "address")  # these options take several values between commas
_KINDS: Final[dict[object, tuple[tuple[type, ...], str]]] = {  # by the type of an option's parser, or of its value
    bool: ((bool,), "true or false"),
    int: ((int,), "an integer"),
    float: ((int, float), "a number"),
    Duration: ((int, float, str), 'a number, or a duration such as "30s"'),
    Size: ((int, float, str), 'a number of bytes, or a size such as "200MB"'),
}
_TEXT: Final = ((str,), "a string")


def use_config_file(context: typer.Context, path: Path | None) -> Path | None:
    """Option callback that makes the file's settings the defaults of the command. Raises BadParameter.

    The error names all wrong keys, but no string that could have a password.
    """
    if path is not None:
        context.default_map = file_settings(context, path)
    return path


def file_settings(context: typer.Context, path: Path, text: str | None = None) -> dict[str, object]:
    """Return the settings in the TOML file, or in its future `text`, by the names of the command's parameters.

    They are the top-level keys and those in the command's own table, such as [node]. Raises BadParameter, which names
    all unknown keys and wrong values.
    """
    process = str(context.command.name)
    options = {name[2:]: one for one in context.command.params for name in one.opts if name.startswith("--")}
    options = {name: one for name, one in options.items() if name not in _ONLY_AS_OPTION}
    try:
        file, tables = parse(path, read_text(path) if text is None else text)
    except StartError as error:
        raise typer.BadParameter(error.what) from None
    defaults = {}
    faults = [f"[{name}] is not one of [{'], ['.join(_PROCESSES)}]" for name in tables if name not in _PROCESSES]
    for key, value in [*file.items(), *tables.get(process, {}).items()]:
        name = option_name(key)
        if name not in options:
            faults.append(_unknown(key, name, process, list(options)))
            continue
        try:
            defaults[str(options[name].name)] = _default(context.command, options[name], name, value, path.parent)
        except typer.BadParameter as error:
            faults.append(f"`{key}`: {error.message}")
    if faults:
        raise typer.BadParameter(f"{path}: {'; '.join(faults)}")
    return defaults


def _unknown(key: str, name: str, process: str, known: list[str]) -> str:
    if name in _ONLY_AS_OPTION:
        return f"`{key}` cannot be in a file: give --{name}"
    similar = "".join([f", but `{one}` is" for one in get_close_matches(name, known, n=1)])
    return f"`{key}` is not a setting of a {process}{similar}"


def _default(command: Any, option: Any, name: str, value: object, directory: Path) -> object:
    """Check a TOML value against the type of its option, and convert it into the text that the option takes.

    A repeatable option gets a list of texts. A relative path is resolved against `directory`. Raises BadParameter.
    """
    takes_list = option.multiple or name in _LISTS_AS_TEXT
    values = value if takes_list and isinstance(value, list) else [value]
    declaration = declaration_of(command, option.name)
    kind = value_type(declaration)
    parser = parser_of(declaration)
    types, described = _KINDS.get(type(parser) if parser else kind, _TEXT)
    if any(type(one) not in types for one in values):
        raise typer.BadParameter(f"give {described}{' or an array of them' if takes_list else ''}")
    is_path = kind is Path or option.metavar in ("FILE", "DIR")
    texts = [str(directory / str(one)) if is_path else str(one) for one in values]
    if texts and kind not in (None, str, bool):  # typer checks ranges and choices
        command_with(option.name, declaration).make_context(name, [f"--{name}={text}" for text in texts])
    return texts if option.multiple else ",".join(texts)
