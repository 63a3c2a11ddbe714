"""Joins the texts of INFO from two workers of a gateway, so that its counters do not depend on the connection."""

from typing import Final

from zkv.gateway.redis.protocol.replies import Verbatim

_ADDED: Final = (
    *("connected_clients", "maxclients", "blocked_clients", "total_", "keyspace_", "pubsub", "used_cpu_"),
    *("cmdstat_", "errorstat_"),
)
_END: Final = "\r\n"


def joined_info(own: str, other: str) -> Verbatim:
    """Return `own` with the counters of `other` added. Both have the same sections."""
    sections = _sections(own)
    for title, fields in _sections(other).items():
        for name in [name for name in fields if name.startswith(_ADDED)]:
            known = sections[title].get(name)
            sections[title][name] = fields[name] if known is None else _sum(known, fields[name])
    return Verbatim(
        _END.join([_END.join([title, *map(":".join, some.items()), ""]) for title, some in sections.items()])
    )


def _sections(text: str) -> dict[str, dict[str, str]]:
    blocks = [block.strip().split(_END) for block in text.split(_END * 2) if block]
    return {title: dict([line.rpartition(":")[::2] for line in lines]) for title, *lines in blocks}


def _sum(own: str, other: str) -> str:
    """Add two numbers, or two lists such as `calls=1,usec=2`."""
    if "=" not in own:
        return f"{float(own) + float(other):.6f}" if "." in own else str(int(own) + int(other))
    first, second = [dict([part.split("=") for part in text.split(",")]) for text in (own, other)]
    parts = {name: _sum(value, second[name]) for name, value in first.items()}
    if "usec_per_call" in parts:
        parts["usec_per_call"] = f"{int(parts['usec']) / max(int(parts['calls']), 1):.2f}"
    return ",".join(map("=".join, parts.items()))
