"""The command `zkv shell`: runs the other commands, line by line, on one connection."""

import io
import os
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.main import SHELL_COMMANDS, run
from zkv.cli.render import data_input, is_terminal, note
from zkv.cli.spellings import hint_for, respelled
from zkv.cli.terminal import unescaped_output
from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

_ENDS: Final = ("exit", "quit")
OWN_COMMANDS: Final = ("help", *_ENDS)
FIXED_OPTIONS: Final = ("--address", "--keys", "--keys-file")  # they would need another connection
_ADDRESS_VARIABLE: Final = "ZKV_ADDRESS"


def shell(
    address: o.AddressOption = o.ADDRESS,
    history: Annotated[
        Path | None,
        typer.Option(metavar="FILE", envvar="ZKV_HISTORY", help="History. The default is ~/.local/state/zkv/history."),
    ] = None,
) -> None:
    """Run commands on one connection, with history and completion.

    Type them without `zkv`. Tab completes commands, options and names; Ctrl-C ends a command, and Ctrl-D the shell.
    The history file gets no line with a password in a connection string, with wrong usage, or with a space before it.

    If stdin is no terminal, its lines run until one fails. The exit code is then that of this line.

    Example: zkv shell --address zkv://ann@10.0.0.1:7400
    Example: echo "get greeting" | zkv shell
    """
    with o.connected(address) as client, _lending(client, address), redirect_stdout(unescaped_output()):
        if is_terminal(sys.stdin):
            _interact(history)
        elif status := _run_script():
            raise typer.Exit(status)


@contextmanager
def _lending(client: "zkv.Client", address: str) -> Iterator[None]:
    """During the block, make each command use this address and the connections of this client."""
    from zkv.client.borrowed import BorrowedClient  # imported here because `--help` does not need ZeroMQ

    before = os.environ.get(_ADDRESS_VARIABLE)
    os.environ[_ADDRESS_VARIABLE], o.OPEN[address] = address, partial(BorrowedClient, client)
    try:
        yield
    finally:
        del os.environ[_ADDRESS_VARIABLE], o.OPEN[address]
        os.environ.update({} if before is None else {_ADDRESS_VARIABLE: before})


def _interact(history: Path | None) -> None:
    from zkv.cli.shell.shell_prompt import Prompt  # imported here because prompt_toolkit takes long to load

    prompt = Prompt(history, OWN_COMMANDS, FIXED_OPTIONS)
    note("`help` lists the commands, Tab completes, Ctrl-D ends.")
    while (line := prompt.read()) is not None and line.strip() not in _ENDS:
        try:
            status = _run_line(line)
        except KeyboardInterrupt:
            status = o.INTERRUPTED
        if status != o.USAGE:  # such a line can be a password, typed in the wrong place
            prompt.keep(line)


def _run_script() -> int:
    """Run each line of stdin as a command, until one fails or is `exit` or `quit`. Returns its exit code, or 0.

    The commands themselves cannot read stdin meanwhile.
    """
    lines, stdin = data_input(), sys.stdin
    sys.stdin = io.TextIOWrapper(io.BufferedReader(_NoInput()))
    try:
        for line in takewhile(lambda line: line.strip() not in _ENDS, map(os.fsdecode, lines)):
            if status := _run_line(line):
                return status
        return 0
    finally:
        sys.stdin = stdin


class _NoInput(io.RawIOBase):
    """Replaces stdin for the commands of a script, which would otherwise read the following lines as their data."""

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "WriteableBuffer", /) -> int:
        raise InvalidRequest("stdin has the commands of the shell", advice="give a file, or run this without the shell")


def _run_line(line: str) -> int:
    """Run one line and return its exit code. Words are split as in a POSIX shell, but nothing is expanded."""
    try:
        words = [] if line.lstrip().startswith("#") else shlex.split(line)
    except ValueError as error:
        return _refuse(str(error).lower())
    words = words[1:] if words[:1] == ["zkv"] else words
    if not words:
        return 0
    meant = respelled(words)
    if meant.words in (["-h"], ["--help"]):
        print(f"Commands: {', '.join(SHELL_COMMANDS)}, exit.\n`help COMMAND` explains one.", flush=True)
        return 0
    if meant.name not in (*SHELL_COMMANDS, "--version"):
        hint = hint_for(meant.name, (*SHELL_COMMANDS, *OWN_COMMANDS))
        return _refuse(f"the shell has no such command{hint and f'; {hint}'} (see `help`)")
    if any(word.partition("=")[0] in FIXED_OPTIONS for word in takewhile(lambda word: word != "--", words)):
        return _refuse("the shell has one connection; for another address, user or key file, start another shell")
    try:
        return run(words)
    finally:
        sys.stdout.flush()


def _refuse(what: str) -> int:
    note(f"zkv: {what}")
    return o.USAGE
