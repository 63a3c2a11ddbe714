"""Options that several commands share, and the client for `--address`."""

import os
import sys
from collections.abc import Callable
from importlib.util import find_spec
from math import isfinite
from pathlib import Path
from typing import Annotated, Any, Protocol

import typer

import zkv
from zkv.cli.closed_ports import refuse_closed_ports
from zkv.cli.completion import table_names
from zkv.cli.declarations import command_with
from zkv.cli.plain_values import pass_plain_values
from zkv.cli.render import is_terminal
from zkv.cli.units import duration_option
from zkv.errors import InvalidRequest, StartError

FAILED, USAGE, NO_SUCH_KEY, UNAVAILABLE = 1, 2, 3, 4  # exit codes other than 0 (README)
INTERRUPTED = 130  # by Ctrl-C: 128 + SIGINT, as in shells


def finite(value: float | None) -> float | None:
    """Option callback that rejects `nan` and `inf`, which pass the bounds of an option. Raises BadParameter."""
    if value is not None and not isfinite(value):
        raise typer.BadParameter(f"{value} is not a finite number")
    return value


def picture(path: Path | None) -> Path | None:
    """Option callback that checks the path of a picture before the measurement starts.

    Raises BadParameter, or StartError if no picture can be drawn.
    """
    if path is not None and path.suffix.lower() not in ("", ".png", ".svg", ".pdf"):
        raise typer.BadParameter(f"{path} must end in .png, .svg or .pdf")
    if path is not None and not path.parent.is_dir():
        raise typer.BadParameter(f"directory {path.parent} does not exist")
    if path is not None:
        require_matplotlib()
    return path


def require_matplotlib() -> None:
    """Raises StartError if matplotlib is missing. It belongs to the extra `plots`, because servers do not need it."""
    if find_spec("matplotlib") is None:
        raise StartError("matplotlib, which draws the plots, is not installed", advice="run `pip install matplotlib`")


AddressOption = Annotated[
    str,
    typer.Option(
        "--address", envvar="ZKV_ADDRESS", metavar="HOST:PORT[,...]", help="Addresses of coordinators or nodes."
    ),
]
HOSTS_VARIABLE = "ZKV_ALLOW_HOST"
AllowHostOption = Annotated[
    list[str] | None,
    typer.Option(
        "--allow-host",
        envvar=HOSTS_VARIABLE,
        metavar="NAME",
        help="Accept this name in Host where HTTP needs no login or is on loopback; * for any.",
    ),
]
TableOption = Annotated[str, typer.Option("--table", "-t", metavar="NAME", help="Table.", autocompletion=table_names)]
JsonOption = Annotated[bool, typer.Option("--json", help="Print JSON.")]
TimeoutOption = Annotated[float, duration_option("--timeout", least=0.001, most=600, help="Timeout of each request.")]
YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Skip the confirmation prompt.")]
WriteOption = Annotated[
    str,
    typer.Option(
        "--w",
        metavar="LEVEL",
        help="Replicas that must flush a write before it is acknowledged: majority, 1, 2, ... or all.",
    ),
]
ReadOption = Annotated[
    str, typer.Option("--r", metavar="LEVEL", help="Consistency: linearizable, or any (can be stale).")
]

ADDRESS = "127.0.0.1:7400"
_KEYS_VARIABLE = "ZKV_KEYS"
TABLE = "default"
TIMEOUT_S = 5.0
OPEN: dict[str, Callable[[float], "zkv.Client"]] = {}  # by address: `zkv shell` lends its connection, with a timeout


def connected(address: str, timeout_s: float = TIMEOUT_S) -> "zkv.Client":
    """Connect to the cluster at `--address`, and return the client. Use it as a context manager.

    Inside `zkv shell`, the client borrows the shell's connections instead.
    """
    if address in OPEN:
        return OPEN[address](timeout_s)
    refuse_closed_ports(address)
    return zkv.connect(address, timeout_s=timeout_s)


class _Command(Protocol):
    params: list[Any]  # their type is private to typer


def add_keys_option(command: _Command) -> None:
    """Add `--keys` to this command and each of its subcommands that has `--address`.

    The key file applies to all connections of the process. A command that already has another option `--keys` gets
    `--keys-file`. This also lets `--address` take a connection string, whose user and keys become those of the process.
    """
    names = {name for parameter in command.params for name in parameter.opts}
    if "--address" in names:
        option = typer.Option(
            "--keys-file" if "--keys" in names else "--keys",
            envvar=_KEYS_VARIABLE,
            metavar="FILE",
            help="Key file of a secured cluster.",
            expose_value=False,
            callback=_use_keys,
        )
        with_option = command_with("key_file", Annotated[str | None, option])
        pass_plain_values(with_option)
        command.params += with_option.params
        for parameter in command.params:
            if "--address" in parameter.opts:
                parameter.callback = _use_target
    for inner in getattr(command, "commands", {}).values():
        add_keys_option(inner)


def _use_keys(path: str | None) -> None:
    if path:
        from zkv.net.keys import PROCESS_KEYS  # imported here because `--help` does not need ZeroMQ

        PROCESS_KEYS.use(path)


def _use_target(context: typer.Context, parameter: object, address: str) -> str:
    """Apply the login and keys of a connection string, and return only its addresses.

    The command never sees the password, so it cannot get into any output or command line.
    """
    del parameter
    if not isinstance(address, str) or not address:
        return address
    from zkv.client.arguments import parse_addresses
    from zkv.core.protocol.connection_string import parse_target, without_passwords
    from zkv.net.keys import PASSWORD_VARIABLE, PROCESS_KEYS

    try:
        target = parse_target(address)
        parse_addresses([target.addresses])  # what is left of a mistyped string can have the password
    except InvalidRequest as error:  # the string can be from a file, which `main` does not see
        raise InvalidRequest(without_passwords(error.what, [address]), advice=error.advice) from None
    if target.keys:
        PROCESS_KEYS.use(target.keys)
    if target.credentials is not None:
        password = target.credentials.password or os.environ.get(PASSWORD_VARIABLE)
        if not password and context.resilient_parsing:  # a Tab does not prompt
            return ""
        password = password or _ask_password(target.credentials.user)
        PROCESS_KEYS.log_in(target.credentials._replace(password=password))
    return target.addresses


def _ask_password(user: str) -> str:
    """Prompt for the password of a user. Raises InvalidRequest if stdin is not a terminal."""
    if not is_terminal(sys.stdin):
        raise InvalidRequest(f"there is no password for user {user}", advice="set ZKV_PASSWORD")
    password: str = typer.prompt(f"Password of {user}", hide_input=True, err=True)
    return password


def confirm(question: str, *, yes: bool, effect: str) -> None:
    """Prompt for confirmation, unless `--yes` is set. `effect` says what `--yes` would do, for the error message.

    Raises InvalidRequest if stdin is not a terminal, and typer.Abort if the answer is no.
    """
    if yes:
        return
    if not is_terminal(sys.stdin):
        raise InvalidRequest("cannot prompt for confirmation: stdin is not a terminal", advice=f"--yes {effect}")
    typer.confirm(question, abort=True)


def argument_bytes(text: str) -> bytes:
    """Return the bytes of an argument as the shell passed them, also if they are invalid UTF-8."""
    return os.fsencode(text)
