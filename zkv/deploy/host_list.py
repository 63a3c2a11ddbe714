"""Decides how the arguments of `zkv init` change the hosts of a cluster. Each function raises InvalidRequest."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.protocol.addresses import invalid_advertise_address, is_loopback
from zkv.deploy.bundle import Host
from zkv.errors import InvalidRequest

_COORDINATORS: Final = 3
_LABEL_CHARACTERS: Final = 63  # DNS allows no longer part between dots


def with_hosts(known: Sequence[Host], arguments: Sequence[str], removed: int = 0) -> list[Host]:
    """Add each new HOST[=ZONE]. Only a new cluster gets coordinators, in different zones where possible.

    `removed` counts the hosts that were ever removed. Their numbers are not used again.
    """
    hosts = {host.name: host for host in known}
    for name, zone in map(_parse, arguments):
        host = hosts.get(name, Host(name, len(hosts) + removed + 1, "", has_coordinator=False))
        hosts[name] = replace(host, zone=zone or host.zone)
    found = list(hosts.values())
    if known:
        return found
    if len(found) < _COORDINATORS:
        advice = "name more hosts, or give --dir the directory of an existing cluster; on one machine, use `zkv up`"
        raise InvalidRequest(f"a new cluster needs at least {_COORDINATORS} different hosts", advice=advice)
    zones = [host.zone or host.name for host in found]
    earlier_in_zone = {host: zones[:index].count(zones[index]) for index, host in enumerate(found)}
    chosen = sorted(found, key=earlier_in_zone.__getitem__)[:_COORDINATORS]
    return [replace(host, has_coordinator=host in chosen) for host in found]


def with_replacement(known: Sequence[Host], old: str, arguments: Sequence[str]) -> list[Host]:
    """Let the one HOST[=ZONE] of `arguments` take over the ids and the roles of the host `old`."""
    if len(arguments) != 1:
        raise InvalidRequest("--replace needs exactly one new host", advice="run `zkv init NEW --replace OLD`")
    (name, zone), old = _parse(arguments[0]), checked_name(old)
    names = [host.name for host in known]
    if old not in names or name in names:
        advice = f"name one of its hosts in --replace, and a new one before it; it has {', '.join(names) or 'none'}"
        raise InvalidRequest(f"{name} cannot replace {old} in this cluster", advice=advice)
    return [replace(host, name=name, zone=zone or host.zone) if host.name == old else host for host in known]


def without_hosts(known: Sequence[Host], arguments: Sequence[str]) -> list[Host]:
    """Remove the named hosts, which must have no coordinator."""
    hosts = {host.name: host for host in known}
    for name in dict.fromkeys(map(checked_name, arguments)):
        if name not in hosts:
            raise InvalidRequest(f"{name} is no host of this cluster", advice=f"it has {', '.join(hosts)}")
        if hosts.pop(name).has_coordinator:
            advice = f"let a new host take its place: `zkv init NEW --replace {name}`"
            raise InvalidRequest(f"{name} runs one of the {_COORDINATORS} coordinators", advice=advice)
    return list(hosts.values())


def checked_name(name: str) -> str:
    """Return the name or address of a host in lower case."""
    is_too_long = any(len(label) > _LABEL_CHARACTERS for label in name.split("."))
    if invalid_advertise_address(f"{name}:1") or ".." in name or is_too_long:
        advice = "give a name, an IPv4 address, or an IPv6 address in brackets, without a port"
        raise InvalidRequest(f"{name!r} is not a host", advice=advice)
    return name.lower()


def _parse(argument: str) -> tuple[str, str]:
    name, _, zone = argument.partition("=")
    name, most = checked_name(name), limits.TABLE_NAME_CHARACTERS_MAX
    if is_loopback(f"{name}:1"):
        raise InvalidRequest(f"other hosts cannot reach {name}", advice="on one machine, use `zkv up --secure`")
    if len(zone) > most or not zone.isprintable():
        raise InvalidRequest(f"the zone of {name} is invalid", advice=f"give at most {most} printable characters")
    return name, zone
