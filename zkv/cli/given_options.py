"""Makes sure that no option of a command line is dropped silently.

Typer keeps only the last value of a repeated option, and does not pass the options of a group to its subcommand.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

# What a group runs without a subcommand. With options of its own, `keys` would read ZKV_KEYS before `init` writes it.
_DEFAULT_SUBCOMMANDS: Final = {"keys": "list"}


class _Given(NamedTuple):
    """One use of an option. A flag has the value True, and its negation False."""

    option: Any
    value: str | bool


def checked_arguments(
    root: Any, arguments: list[str], tell: Callable[[str], None], leading: Sequence[str] = ()
) -> list[str]:
    """Return the arguments with the options of a group, and the `leading` ones, moved behind the subcommand.

    The last value of a repeated option counts, because wrappers put their defaults before the options of their user.
    `tell` gets a line for each option that is overridden or has no effect. No line quotes a value, since it can have a
    password.
    """
    command, path, words = _subcommand(root, arguments, tell)
    if words in (["-h"], ["--help"]) or (words == ["help"] and hasattr(command, "commands")):
        return [*path, "--help"]  # beside other words, `-h` can be a value, or the host of redis-cli
    if path:
        words = [*leading, *words]
    elif leading and not words:
        return ["--"]  # typer then says that the command is missing
    default = _DEFAULT_SUBCOMMANDS.get(" ".join(path))
    if default and (not words or (words[0].startswith("-") and words[0] != "--help")):
        command, path = command.commands[default], [*path, default]
    values: dict[str, set[str | bool]] = {}
    unread = deque(words)
    while unread and unread[0] != "--":
        for option, value in _take_options(command, unread):
            if not option.multiple:
                values.setdefault("/".join([option.opts[0], *option.secondary_opts]), set()).add(value)
    for name in [name for name, given in values.items() if len(given) > 1]:
        tell(f"zkv: {name} is given more than once; the last one overrides the others")
    return [*path, *words]


def _subcommand(root: Any, arguments: list[str], tell: Callable[[str], None]) -> tuple[Any, list[str], list[str]]:
    """Return the command that the line runs, the words that name it, and all other words."""
    command, path, words = root, [], arguments
    while hasattr(command, "commands"):
        unread, start = deque(words), 0
        leading: list[tuple[str, list[str]]] = []  # the name and the words of each option of the group
        while command is not root and unread and (given := _take_options(command, unread)):
            end = len(words) - len(unread)
            leading.append((given[0].option.opts[0], words[start:end]))
            start = end
        place = start + 1 if words[start : start + 1] == ["--"] else start
        if place == len(words) or words[place] not in command.commands:
            break
        path.append(words[place])
        command, words = command.commands[words[place]], words[place + 1 :]
        for name, spelling in reversed(leading):
            if any(name in option.opts for option in command.params):
                words = [*spelling, *words]
            else:
                tell(f"zkv: {name} has no effect on `zkv {' '.join(path)}`")
    return command, path, words


def _take_options(command: Any, unread: deque[str]) -> list[_Given]:
    """Consume the next word, and return the command's options in it. This also consumes the value of an option."""
    word = unread.popleft()
    if not word.startswith("-"):
        return []
    options = {name: one for one in command.params for name in (*one.opts, *one.secondary_opts)}
    name, equals, text = word.partition("=")
    if name in options or word.startswith("--"):
        parts = [(name, text if equals else None)]
    else:  # short options, as in `-yt orders` or `-torders`
        parts = [(f"-{word[place]}", word[place + 1 :] or None) for place in range(1, len(word))]
    given = []
    for name, attached in parts:
        option = options.get(name)
        if option is None:
            break
        if option.is_flag:
            given.append(_Given(option, name in option.opts))
            continue
        if attached is not None:
            given.append(_Given(option, attached))
        elif unread:
            given.append(_Given(option, unread.popleft()))
        break
    return given
