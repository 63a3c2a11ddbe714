"""The settings file of each process on a host.

The top-level keys follow from the bundle, and each installation rewrites them. The table below them, such as [node],
is written once and then belongs to the operator. Its keys have precedence.
"""

import json
import re
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from zkv.deploy import bundle as b
from zkv.errors import StartError
from zkv.net.keys import ADMIN_FILE, NODE_FILE
from zkv.server.settings_file import option_name, parse, read_text

CERTIFICATE_FILE: Final = "gateway.pem"
COUNT_KEYS: Final = {"node": "nodes", "gateway": "workers"}  # by role: the setting for the number of processes
_WATCHDOG_S: Final = 300  # far above the longest turn of an overloaded event loop


def settings_text(path: Path, bundle: b.Bundle, data: Path, count: int) -> str:
    """Return the new text of the file ROLE.toml. `count` is the number of processes for a new file.

    Raises StartError if that would drop a change of the operator.
    """
    role = path.stem
    derived, initial = _settings(role, bundle, data)
    if role in COUNT_KEYS:
        initial[COUNT_KEYS[role]] = count
    derived["watchdog"] = _WATCHDOG_S
    heading = f"# `zkv install` rewrites these lines. Put your settings below [{role}]. Checksum: {_checksum(derived)}"
    new_head = f"{heading}\n{_lines(derived)}\n"
    if not path.exists():
        return f"{new_head}[{role}]\n{_lines(initial)}"
    text = read_text(path)
    head = re.split(r"(?m)^[ \t]*\[", text)[0]
    present = _unchanged_keys(path, head, derived)
    if present == derived and _checksum(derived) in head:
        return text
    return new_head + text.removeprefix(head)


def effective_settings(path: Path, text: str) -> dict[str, Any]:
    """Return the settings that the process reads from this text of its file. Raises StartError."""
    keys, tables = parse(path, text)
    table = tables.get(path.stem, {})
    if "data" in table:
        advice = "remove that line, and give the directory to `zkv install --data`"
        raise StartError(f"[{path.stem}] in {path} sets `data`, where the unit may not write", advice=advice)
    return {option_name(key): value for key, value in [*keys.items(), *table.items()]}


def _settings(role: str, bundle: b.Bundle, data: Path) -> tuple[dict[str, object], dict[str, object]]:
    """Return the settings that follow from the bundle, and the initial ones of the operator."""
    host, address = bundle.host, b.cluster_address(bundle.coordinators)
    wildcard = "[::]" if host.name.startswith("[") else "0.0.0.0"
    initial: dict[str, object] = {"metrics": f"{wildcard}:{b.METRICS_PORTS[role]}"}
    if role == "gateway":
        initial |= {protocol: [f"{wildcard}:{port}"] for protocol, port in b.GATEWAY_PORTS.items()}
        initial |= {"tls-cert": CERTIFICATE_FILE, "drain": 10}
        return {"id": f"g{host.number}", "address": address, "keys": ADMIN_FILE, "require-users": True}, initial
    derived: dict[str, object] = {"id": f"{role[0]}{host.number}", "data": str(data / role), "keys": NODE_FILE}
    if role == "node":
        derived |= {"join": address, "advertise": f"{host.name}:{b.NODE_PORT}", "zone": host.zone}
        initial |= {"listen": f"{wildcard}:{b.NODE_PORT}"}
    else:
        group = [f"c{one.number}={one.name}:{b.COORDINATOR_PORT}/{b.PUBLISH_PORT}" for one in bundle.coordinators]
        derived |= {"group": group, "expect-nodes": len(group)}
        initial |= {"listen": f"{wildcard}:{b.COORDINATOR_PORT}", "publish": f"{wildcard}:{b.PUBLISH_PORT}"}
    return derived, initial


def _unchanged_keys(path: Path, head: str, derived: Mapping[str, object]) -> dict[str, object]:
    """Return the keys above the first table. Raises StartError if the operator has changed more than their spelling."""
    keys, tables = parse(path, head)
    found = {option_name(key): value for key, value in (keys | tables).items()}
    present = {name: found[name] for name in derived if name in found} | found  # in the order of the checksum
    if present != derived and f"Checksum: {_checksum(present)}" not in head:
        advice = f"make your change below [{path.stem}] instead, or move the file away"
        raise StartError(f"{path} was changed above [{path.stem}], where `zkv install` rewrites it", advice=advice)
    return present


def _checksum(settings: Mapping[str, object]) -> str:
    return f"{zlib.crc32(_lines(settings).strip().encode()):08x}"


def _lines(settings: Mapping[str, object]) -> str:
    """Format strings, numbers, booleans and lists, which TOML writes as JSON does."""
    return "".join(f"{key} = {json.dumps(value, ensure_ascii=False, default=str)}\n" for key, value in settings.items())
