"""Blocking pops on job lists, which keep a copy of their elements until the client has acknowledged them.

The commit of the pop moves the elements to a hash in the slot of the list. Each field of that hash begins with the time
at which its element is due for redelivery. A later pop returns the due elements to the list. So redelivery works even
if the first gateway has crashed.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple, cast

from zkv.gateway.redis.commands.hashes import hdel
from zkv.gateway.redis.commands.lists import numbered_keys
from zkv.gateway.redis.commands.registry import COMMANDS, Command, Context, first_key
from zkv.gateway.redis.commands.required_rights import WRITE
from zkv.gateway.redis.model.collections import HashValue, ListValue
from zkv.gateway.redis.model.rows import hash_tag
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import Reply

IsJobList = Callable[[bytes], bool]
_POPS: Final = ("blpop", "brpop", "blmpop")


class Held(NamedTuple):
    """The copies that one pop has made: `fields` of the hash `key`. The pop stores it as `Context.memory[Held]`."""

    database: int
    key: bytes
    fields: Sequence[bytes]


def held_key(key: bytes) -> bytes:
    """Return the name of the hash that holds the copies of a list's elements. Each list has its own."""
    return b"{%b}zkv-held" % key if hash_tag(key) is None else key + b":zkv-held"


def holding_pops(is_job_list: IsJobList) -> dict[str, Command]:
    """Return, by name, variants of BLPOP, BRPOP and BLMPOP that keep a copy of what they pop from job lists.

    They replace the blocking pops outside transactions and scripts.
    """
    return {
        pop.name: replace(pop, keys=partial(_keys, pop, is_job_list), run=partial(_pop, pop, is_job_list))
        for pop in [COMMANDS[name] for name in _POPS]
    }


def _keys(pop: Command, is_job_list: IsJobList, arguments: Sequence[bytes]) -> Sequence[bytes]:
    keys = pop.keys(arguments)
    return [*keys, *map(held_key, filter(is_job_list, keys))]


def _pop(pop: Command, is_job_list: IsJobList, c: Context, *arguments: bytes) -> Reply:
    with c.without_events():
        for key in filter(is_job_list, pop.keys(arguments)):
            if _return_due(c, key):  # the pop does not reach a later list, and the commit stays small
                break
    reply = pop.run(c, *arguments)
    if isinstance(reply, list):
        key, popped = cast(tuple[bytes, Any], reply)
        if is_job_list(key):
            with c.without_events():
                c.memory[Held] = _hold(c, key, *_taken(pop.name, arguments, popped))
    return reply


def _taken(name: str, arguments: Sequence[bytes], popped: Any) -> tuple[bytes, Sequence[bytes]]:
    """Return the end from which a pop has taken elements, L or R, and those elements in the order of their pops."""
    if name == "blmpop":
        return numbered_keys(arguments[1:])[1].value()[:1].upper(), popped
    return b"L" if name == "blpop" else b"R", [popped]


def _hold(c: Context, key: bytes, end: bytes, elements: Sequence[bytes]) -> Held:
    held_s = limits.HELD_S + sum(map(len, elements)) // limits.HELD_BYTES_PER_S
    prefix = b"%b:%012x" % (_time(c.now_ms + int(held_s * 1_000)), int(c.random() * 2**48))
    held = Held(c.database, held_key(key), [b"%b:%07d%b" % (prefix, place, end) for place in range(len(elements))])
    copies = c.open(held.key, HashValue)
    for field, element in zip(held.fields, elements, strict=True):
        copies.put(field, element)
    return held


def _return_due(c: Context, key: bytes) -> bool:
    """Put due elements back at the end from which they were taken. Returns whether it has put any back.

    It takes at most RETURNED_ELEMENTS_MAX and about RETURNED_BYTES_MAX, and none if the key now has another type.
    Raises RedisError before any change.
    """
    copies = c.read(held_key(key), HashValue)
    if copies is None or not isinstance(c.find(key), ListValue | None):
        return False
    items, due, size = copies.lists[0], list[tuple[bytes, bytes]](), 0
    for place in range(min(items.find(_time(c.now_ms + 1))[0], limits.RETURNED_ELEMENTS_MAX)):
        field, element, *_ = items[place]  # one by one, because the next ones can be large
        if due and size + len(element) > limits.RETURNED_BYTES_MAX:
            break
        due.append((field, element))
        size += len(element)
    live = [(field, element) for field, element in due if copies.remove(field)]  # a client can have set a TTL
    for field, element in reversed(live):
        elements = c.open(key, ListValue).elements
        elements.insert(0 if field.endswith(b"L") else len(elements), element)
    return bool(live)


def _time(at_ms: int) -> bytes:
    return b"%014d" % at_ms


def _release(c: Context, key: bytes, *fields: bytes) -> Reply:
    with c.without_events():
        return hdel(c, key, *fields)


RELEASE: Final = Command("hdel", -3, first_key, "Delete the copies of acknowledged elements", WRITE, 0, _release)
