"""The settings file of each process on a host.

The top-level keys follow from the bundle, and each installation rewrites them. The table below them, such as [node],
is written once and then belongs to the operator. Its keys have precedence.
"""

import json
import tomllib
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from zkv.deploy import bundle as b
from zkv.errors import StartError
from zkv.net.keys import ADMIN_FILE, NODE_FILE

CERTIFICATE_FILE: Final = "gateway.pem"
COUNT_KEYS: Final = {"node": "nodes", "gateway": "workers"}  # by role: the setting for the number of processes


def settings_text(path: Path, bundle: b.Bundle, data: Path, count: int) -> str:
    """Return the new text of the file ROLE.toml. `count` is the number of processes for a new file.

    Raises StartError if that would drop a change of the operator.
    """
    role = path.stem
    derived, initial = _settings(role, bundle, data)
    if role in COUNT_KEYS:
        initial[COUNT_KEYS[role]] = count
    table = _table_of(path) if path.exists() else _lines(initial)
    head = _lines(derived)
    return f"{_heading(role, head)}\n{head}\n[{role}]\n{table}"


def effective_settings(path: Path, text: str) -> dict[str, Any]:
    """Return the settings that the process reads from this text of its file. Raises StartError."""
    try:
        settings = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise StartError(f"{path} is not TOML: {error}", advice="correct the file") from None
    table: dict[str, Any] = settings.pop(path.stem)
    if "data" in table:
        advice = "remove that line, and give the directory to `zkv install --data`"
        raise StartError(f"[{path.stem}] in {path} sets `data`, where the unit may not write", advice=advice)
    return settings | table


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


def _table_of(path: Path) -> str:
    role = path.stem
    heading, _, rest = path.read_text(encoding="utf-8").partition("\n")
    head, _, table = rest.partition(f"\n[{role}]\n")
    if not heading.endswith(_checksum(head)):
        advice = f"make your change below [{role}] instead, or move the file away"
        raise StartError(f"{path} was changed above [{role}], where `zkv install` rewrites it", advice=advice)
    return table


def _heading(role: str, head: str) -> str:
    return f"# `zkv install` rewrites these lines. Put your settings below [{role}]. Checksum: {_checksum(head)}"


def _checksum(head: str) -> str:
    return f"{zlib.crc32(head.strip().encode()):08x}"


def _lines(settings: Mapping[str, object]) -> str:
    """Format strings, numbers, booleans and lists, which TOML writes as JSON does."""
    return "".join(f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in settings.items())
