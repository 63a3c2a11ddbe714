"""The systemd units of a host, filled in from the files in `templates`."""

from importlib.resources import files
from pathlib import Path
from typing import Final

from zkv.errors import StartError
from zkv.exit_codes import FINAL, Exit

SERVER_USER: Final = "zkv-server"
GATEWAY_USER: Final = "zkv-gateway"
KEYS_GROUP: Final = "zkv-keys"  # may read admin.keys
USERS: Final = {"coordinator": SERVER_USER, "node": SERVER_USER, "gateway": GATEWAY_USER}  # by role, in starting order
BACKUPS: Final = "backups"  # a process that runs only where the operator enables it
STANDBY: Final = "standby"  # likewise
_UNSAFE: Final = "\"'\\$"  # the settings of a unit differ in how they escape these


def unit_name(role: str) -> str:
    """Return the name of the unit that runs a role."""
    return f"zkv-{role}.service"


def units(roles: list[str], python: Path, data: Path, mount: Path) -> dict[str, str]:
    """Return the text of each unit by its name. Raises StartError for a path that no unit can name."""
    paths = {"python": _escaped(python), "data": _escaped(data), "mount": _escaped(mount)}
    found = {unit_name(name): _template(name).format(**paths) for name in ("first-user", BACKUPS, STANDBY)}
    for index, role in enumerate(roles):
        found[unit_name(role)] = _template("process").format(
            role=role,
            user=USERS[role],
            groups=KEYS_GROUP if role == "gateway" else "",
            after=" ".join(["network-online.target", *map(unit_name, roles[:index])]),
            final_statuses=" ".join(map(str, sorted(FINAL - {Exit.OK}))),
            **paths,
        )
    return found


def _template(name: str) -> str:
    return (files("zkv.deploy") / "templates" / f"{name}.service").read_text()


def _escaped(path: Path) -> str:
    text = str(path)
    if not text.isprintable() or text.endswith(" ") or any(one in text for one in _UNSAFE):
        advice = "choose a path without quotes, backslashes, dollar signs, control characters and a final space"
        raise StartError(f"a systemd unit cannot name the path {text!r}", advice=advice)
    return text.replace("%", "%%")
