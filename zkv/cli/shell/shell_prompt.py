"""The prompt of `zkv shell` on a terminal: its history and its completion."""

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.history import InMemoryHistory
from typer.main import get_command

from zkv.cli.main import SHELL_COMMANDS, app_for
from zkv.cli.render import note

_LINES_MAX: Final = 1_000  # a shell loads this many lines of the history
_PASSWORD: Final = re.compile(
    r":[^\s@]*@|://\S*@|://[^\s/:]*:(?!\d+(?:[,/?\s'\"]|\Z))|(?:password|secret|token)\w*=", re.IGNORECASE
)


class History:
    """The history file, with one command on each line. Only its owner can read it."""

    def __init__(self, path: Path | None) -> None:
        state = Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"))
        self._path = path or state / "zkv" / "history"
        self._has_failed = False

    def lines(self) -> list[str]:
        """Read the last _LINES_MAX commands of the history file, the oldest first. An unreadable file gives none."""
        try:
            return self._path.read_text("utf-8", errors="replace").split("\n")[:-1][-_LINES_MAX:]
        except OSError:  # `add` reports it
            return []

    def add(self, line: str) -> None:
        """Append a command to the history file, unless it is empty, begins with a space or can have a password.

        Commands of several lines are skipped too. After a failed write, it prints one note and saves nothing more.
        """
        if not line[:1].strip() or "\n" in line or _PASSWORD.search(line) or self._has_failed:
            return
        try:
            self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
            with open(self._path, "a", encoding="utf-8", errors="replace", opener=_open_private) as file:
                file.write(line + "\n")
        except OSError as error:
            self._has_failed = True
            note(f"zkv: the history is not kept: {self._path}: {error.strerror}")


def _open_private(path: str, flags: int) -> int:
    descriptor = os.open(path, flags, 0o600)
    if os.path.isfile(path):  # not /dev/null
        os.fchmod(descriptor, 0o600)
    return descriptor


class Words(Completer):
    """Completes commands, their options, and values such as tables.

    `own` has the shell's own commands, such as `exit`. The options in `hidden` are never offered.
    """

    def __init__(self, own: Sequence[str], hidden: Sequence[str]) -> None:
        self._own = own
        self._hidden = hidden

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        """Yield the commands, options or values that can complete the word at the cursor."""
        before, _, begun = document.text_before_cursor.rpartition(" ")
        try:
            words = shlex.split(before)
        except ValueError:  # within quotes
            return
        words = words[1:] if words[:1] in (["help"], ["zkv"]) else words
        for word, meaning in sorted(self._candidates(words, begun).items()):
            if word.startswith(begun):
                yield Completion(word, -len(begun), display_meta=meaning)

    def _candidates(self, words: list[str], begun: str) -> dict[str, str]:
        if not words:
            return dict.fromkeys([*SHELL_COMMANDS, *self._own], "")
        if words[0] not in SHELL_COMMANDS or "--" in words:
            return {}
        command, rest = _command(words[0]), words[1:]
        while rest and rest[0] in getattr(command, "commands", ()):
            command, rest = command.commands[rest[0]], rest[1:]
        if hasattr(command, "commands") and not begun.startswith("-"):
            return {name: (inner.help or "").partition("\n")[0] for name, inner in command.commands.items()}
        options = {name: one for one in command.params for name in one.opts if name.startswith("-")}
        if begun.startswith("-"):
            shown = [name for name in options if name.startswith("--") and name not in self._hidden]
            return {name: options[name].help or "" for name in shown} | {"--help": ""}
        if rest and rest[-1] in options and not options[rest[-1]].is_flag:
            wanted = [options[rest[-1]]]
        else:
            place = len(list(takewhile(lambda word: not word.startswith("-"), rest)))
            wanted = [one for one in command.params if not one.opts[0].startswith("-")][place : place + 1]
        context = command.make_context(command.name, [], resilient_parsing=True)  # it has the shell's address
        return {item.value: "" for one in wanted for item in one.shell_complete(context, begun)}


@cache
def _command(name: str) -> Any:
    group: Any = get_command(app_for(name))  # its type is private to typer
    return group.commands[name]


class Prompt:
    """Reads command lines from a terminal.

    The arrow keys recall every line of this shell. Later shells recall only the lines that `keep` has saved.
    """

    def __init__(self, history: Path | None, own: Sequence[str], hidden: Sequence[str]) -> None:
        self._history = History(history)
        self._session: PromptSession[str] = PromptSession(
            "zkv> ",
            history=InMemoryHistory(self._history.lines()),
            completer=Words(own, hidden),
            complete_while_typing=False,
            enable_history_search=True,
        )

    def read(self) -> str | None:
        """Prompt for a line and return it. Returns "" after Ctrl-C, and None at the end of the input (Ctrl-D)."""
        try:
            return self._session.prompt()
        except KeyboardInterrupt:
            return ""
        except EOFError:
            return None

    def keep(self, line: str) -> None:
        """Save a line in the history file for later shells, unless `History.add` skips it, as for a password."""
        self._history.add(line)
