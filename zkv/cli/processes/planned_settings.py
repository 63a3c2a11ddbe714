"""Checks the settings files of an installation before they are written, by the commands that will read them."""

import re
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import typer
from typer.main import get_command

from zkv.cli.options import add_keys_option
from zkv.cli.processes.config_file import file_settings
from zkv.cli.processes.coordinator import coordinator
from zkv.cli.processes.gateway import gateway
from zkv.cli.processes.node import node
from zkv.deploy.plan import Plan
from zkv.deploy.private_files import write_file
from zkv.deploy.units import unit_name
from zkv.errors import StartError, ZkvError
from zkv.net.keys import PROCESS_KEYS

_COMMANDS: Final[dict[str, Callable[..., None]]] = {"coordinator": coordinator, "node": node, "gateway": gateway}
_ADVICE: Final = "nothing was changed; correct the file, and repeat this command"


def check_plan(plan: Plan, root: Path) -> None:
    """Raise StartError if a process would refuse its planned settings. `root` is that of the `Machine`."""
    for role in plan.settings:
        command, path = _command(role), root / f"etc/zkv/{role}.toml"
        try:
            settings = file_settings(command.context_class(command), path, plan.files[path].text)
        except typer.BadParameter as error:
            raise StartError(error.message, advice=_ADVICE) from None
        if _has_further_settings(root, role):
            continue
        if Path(str(settings.get("audit_log"))).parent in (*plan.directories, root / "var/log/zkv" / role):
            del settings["audit_log"]  # its directory may not exist yet
        try:
            _run_check(command, settings, plan)
        except typer.BadParameter as error:
            raise StartError(f"{path}: {error.format_message()}", advice=_ADVICE) from None
        except ZkvError as error:
            raise StartError(f"{path}: {error.what}", advice=f"nothing was changed; {error.advice}") from None


def _command(role: str) -> Any:
    """Return the command of a process. It reads no variables, because its unit does not get those of this shell."""
    app = typer.Typer(add_completion=False)
    app.command(role)(_COMMANDS[role])
    command = get_command(app)
    add_keys_option(command)
    for option in command.params:
        option.envvar = None
    return command


def _has_further_settings(root: Path, role: str) -> bool:
    """Whether the operator gives the unit variables or options. Then only the unit can check them all together."""
    own = root / "etc/systemd/system" / unit_name(role)
    files = [path for path in (own, *Path(f"{own}.d").glob("*.conf")) if path.is_file()]
    return any(re.search(rb"ZKV_|EnvironmentFile|ExecStart\b", path.read_bytes()) for path in files)


def _run_check(command: Any, settings: dict[str, object], plan: Plan) -> None:
    """Run the command with `--check`, and with private copies of the planned keys and certificate."""
    with TemporaryDirectory(prefix="zkv-") as directory:
        for name, value in settings.items():
            if (path := Path(str(value))) in plan.files:
                write_file(Path(directory, path.name), plan.files[path].text)
                settings[name] = str(Path(directory, path.name))
        try:
            with command.make_context(command.name, ["--check"], default_map=settings) as context:
                command.invoke(context)
        finally:
            PROCESS_KEYS.clear()
