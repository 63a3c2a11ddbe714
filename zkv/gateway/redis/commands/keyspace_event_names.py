"""The keyspace events of a command. They follow from its name, and from its keys before and after it."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from zkv.documents.meter import each
from zkv.gateway.redis.model.key_entry import Entry, KeyState
from zkv.gateway.redis.model.keyspace_event_rows import EventLog
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE

Words = Sequence[bytes]
Named = tuple[str, str]  # the class and the name of an event

_ALIASES: Final = {
    "$": {
        "set": "set setnx setex psetex getset mset msetnx bitop",
        "incrby": "incr decr incrby decrby",
        "setbit": "setbit bitfield",
        "pfadd": "pfadd pfmerge",
    },
    "g": {"expire": "expire pexpire expireat pexpireat"},
    "l": {
        "lpush": "lpush lpushx",
        "rpush": "rpush rpushx",
        "lpop": "lpop blpop",
        "rpop": "rpop brpop",
        "sortstore": "sort",
    },
    "h": {"hset": "hset hmset hsetnx"},
    "z": {
        "zadd": "zadd geoadd",
        "zincr": "zincrby",
        "zpopmin": "zpopmin bzpopmin",
        "zpopmax": "zpopmax bzpopmax",
        "georadiusstore": "georadius georadiusbymember",
    },
}
_OWN_NAMES: Final = {
    "$": "incrbyfloat append setrange",
    "g": "persist restore",
    "l": "lset linsert lrem ltrim",
    "s": "sadd srem spop sunionstore sinterstore sdiffstore",
    "h": "hdel hincrby hincrbyfloat",
    "z": "zrem zremrangebyrank zremrangebyscore zremrangebylex zrangestore zunionstore zinterstore zdiffstore"
    " geosearchstore",
    "t": "xadd xtrim xdel xsetid xgroup|create xgroup|setid",
}
NAMES: Final[Mapping[str, Named]] = {
    command: (flag, name) for flag, some in _ALIASES.items() for name, own in some.items() for command in own.split()
} | {command: (flag, command.replace("|", "-")) for flag, own in _OWN_NAMES.items() for command in own.split()}
# These commands have an event even if they leave the elements unchanged.
_ALWAYS: Final = frozenset(
    ("hset", "hmset", "hincrby", "hincrbyfloat", "lset", "ltrim", "xsetid", "xgroup|create", "xgroup|setid")
)
_REMOVALS: Final = {name for name, (flag, event) in NAMES.items() if flag not in "$g" and "store" not in event}
_TRANSFERS: Final = {"rename": "rename", "renamenx": "rename", "move": "move", "copy": "copy"}
_LIST_MOVES: Final = ("lmove", "blmove", "rpoplpush", "brpoplpush")
_POPS: Final = {b"LEFT": ("l", "lpop"), b"RIGHT": ("l", "rpop"), b"MIN": ("z", "zpopmin"), b"MAX": ("z", "zpopmax")}
_COUNT_AT: Final = {"lmpop": 0, "zmpop": 0, "blmpop": 1, "bzmpop": 1}  # the number of keys, among the arguments


def add_events(
    log: EventLog, name: str, arguments: Words, used: Mapping[Entry, KeyState], database: int, own: Sequence[str]
) -> None:
    """Add the events of a command that has succeeded in `database`.

    `used` has the keys that it has used, as they were before it. `own` has the events that its handler has named
    through Context.add_event.
    """
    for entry, before in each(used.items()):
        after, address = entry.state(), entry.address
        is_changed = after != before or name in _ALWAYS or own
        if not is_changed or address.database == SYSTEM_DATABASE or not (before.exists or after.exists):
            continue
        is_first = address.database == database and bool(arguments) and entry.key == arguments[0]
        if after.exists and (not before.exists or name in _TRANSFERS or name == "restore"):
            log.add(address, "n", "new")
        if name in _TRANSFERS:
            log.add(address, "g", f"{_TRANSFERS[name]}_{'to' if after.exists else 'from'}")
            continue
        for flag, event in [("h", one) for one in own] or _events(name, arguments, before, after, is_first=is_first):
            log.add(address, flag, event)
        if not after.exists:
            log.add(address, "g", "del")


def _events(name: str, arguments: Words, before: KeyState, after: KeyState, *, is_first: bool) -> Iterator[Named]:
    """Yield a command's events for one key, except `new` and `del`. `is_first`: the key is its first argument."""
    if name in _LIST_MOVES:
        sides = [word.upper() for word in arguments[2:4]] if name.endswith("move") else [b"RIGHT", b"LEFT"]
        if not is_first or arguments[0] == arguments[1]:
            yield "l", "lpush" if sides[1] == b"LEFT" else "rpush"
        if is_first:
            yield _POPS[sides[0]]
    elif name in _COUNT_AT:
        yield _POPS[arguments[_COUNT_AT[name] + 1 + int(arguments[_COUNT_AT[name]])].upper()]
    elif name == "smove":
        yield "s", "srem" if is_first else "sadd"
    elif name.startswith("x"):
        yield from _of_stream(name, before, after)
    elif after.exists or name in _REMOVALS:  # else it has only deleted the key
        yield from _of_value(name, arguments, before, after)


def _of_value(name: str, arguments: Words, before: KeyState, after: KeyState) -> Iterator[Named]:
    if name == "zadd" and b"INCR" in _options(arguments[1:]):
        yield "z", "zincr"
    elif name in NAMES:
        yield NAMES[name]
    if name in ("setex", "psetex", "set") and after.expires_ms and b"KEEPTTL" not in map(bytes.upper, arguments[2:]):
        yield "g", "expire"
    elif name == "getex" and (after.expires_ms or before.expires_ms):
        yield "g", "expire" if after.expires_ms else "persist"


def _options(words: Words) -> Iterator[bytes]:
    """Yield in upper case the options of ZADD, such as NX and INCR, that come before its first score."""
    for word in map(bytes.upper, words):
        if word not in (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"):
            return
        yield word


def _of_stream(name: str, before: KeyState, after: KeyState) -> Iterator[Named]:
    if name in NAMES and (name not in ("xtrim", "xdel") or after.length < before.length):
        yield NAMES[name]
    if name == "xadd" and after.length <= before.length:
        yield "t", "xtrim"
    if after.groups < before.groups:
        yield "t", "xgroup-destroy"
    elif after.consumers != before.consumers:
        yield "t", "xgroup-createconsumer" if after.consumers > before.consumers else "xgroup-delconsumer"
