"""The channels of keyspace events."""

import re
from collections.abc import Iterator
from typing import Final

from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.model.keyspace_event_rows import Event
from zkv.gateway.redis.model.tables import DATABASES

_PREFIXES: Final = [(b"__keyspace@%d__:" % one, b"__keyevent@%d__:" % one) for one in range(DATABASES)]
_NAMED: Final = re.compile(rb"__key(?:space|event)@(1[0-5]|[0-9])__:")
_LITERAL: Final = re.compile(rb"[^*?\[\\]{0,32}")


def databases_of(kind: str, name: bytes) -> list[int]:
    """Return the databases whose events a subscription can get. A pattern counts up to its first wildcard."""
    if kind == "ssubscribe":
        return []
    if found := _NAMED.match(name):
        return [int(found[1])]
    start = found[0] if kind == "psubscribe" and (found := _LITERAL.match(name)) else name
    if start == name:
        return []
    return [database for database, both in enumerate(_PREFIXES) if any(one.startswith(start) for one in both)]


def messages_of(database: int, event: Event, flags: str) -> Iterator[Message]:
    """If `flags` has the event's class, yield its keyspace message for the flag K and its keyevent message for E."""
    keyspace, keyevent = _PREFIXES[database]
    if event.flag in flags and "K" in flags:
        yield Message(keyspace + event.key, event.name.encode())
    if event.flag in flags and "E" in flags:
        yield Message(keyevent + event.name.encode(), event.key)
