"""A model of the Redis commands that the use "Redis trees" sends.

The use stores each hash field with itself as its value, and gives all members the score 0. So the model can treat both
a hash and a sorted set as a sorted list of elements.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from zkv.gateway.redis.model.tables import table_name
from zkv.lab.loads.driver import ErrorReply
from zkv.testing.checkers.model_order import State

READS: Final = ("HGETALL", "LRANGE", "ZRANGE")
WRONG_TYPE: Final = ErrorReply("WRONGTYPE Operation against a key holding the wrong kind of value")
NO_KEY: Final = ErrorReply("ERR no such key")


class Command(NamedTuple):
    """A Redis command on one key, with the number of the database in which it runs."""

    database: int
    name: str
    key: str
    arguments: tuple[str, ...] = ()

    @property
    def address(self) -> tuple[str, str]:
        """The table and key under which the model stores the value of this command's key."""
        return table_name(self.database), self.key

    def __str__(self) -> str:
        return f"{' '.join([self.name, self.key, *self.arguments])} in database {self.database}"


class Value(NamedTuple):
    """The value of a Redis key in the model. `elements` is None if the value is a string."""

    elements: tuple[str, ...] | None
    has_ttl: bool = False


def execute(state: State, command: Command) -> Any:
    """Apply the command to the state of the model, and return the reply that a gateway must give."""
    value: Value | None = state.get(command.address)
    if command.name in _ON_KEYS:
        return _ON_KEYS[command.name](state, command, value)
    value = value or Value(())
    if value.elements is None:
        return WRONG_TYPE
    elements, reply = _on_elements(command, value.elements)
    state[command.address] = value._replace(elements=tuple(elements))
    if not elements:
        del state[command.address]
    return reply


def comparable(command: Command, reply: Any) -> Any:
    """Return a gateway's reply in the form of the model, which has the fields of a hash sorted."""
    if command.name == "HGETALL" and isinstance(reply, list):
        return [word for pair in sorted(zip(reply[::2], reply[1::2], strict=True)) for word in pair]
    return reply


def _on_elements(command: Command, old: Sequence[str]) -> tuple[Sequence[str], Any]:
    """Apply a command to the elements of a list, hash or sorted set. Return the new elements and the reply."""
    name, arguments = command.name, command.arguments
    if name in READS:
        return old, [element for element in old for _ in range(2 if name == "HGETALL" else 1)]
    if name == "RPUSH":
        return [*old, *arguments], len(old) + len(arguments)
    if name == "LTRIM":
        return old[int(arguments[0]) :], "OK"
    if name in ("HSET", "ZADD"):
        new = sorted({*old, *arguments[1::2]})
    elif name == "HDEL":
        new = [element for element in old if element not in arguments]
    else:
        assert name == "ZREMRANGEBYRANK", name
        new = list(old[int(arguments[1]) + 1 :])
    return new, abs(len(new) - len(old))


def _rename(state: State, command: Command, value: Value | None) -> Any:
    if value is None:
        return NO_KEY
    state[command._replace(key=command.arguments[0]).address] = state.pop(command.address)
    return "OK"


def _move(state: State, command: Command, value: Value | None) -> Any:
    target = command._replace(database=int(command.arguments[0])).address
    if value is None or target in state:
        return 0
    state[target] = state.pop(command.address)
    return 1


def _expire(state: State, command: Command, value: Value | None) -> Any:
    if value is not None:
        state[command.address] = value._replace(has_ttl=True)
    return int(value is not None)


def _set(state: State, command: Command, value: Value | None) -> Any:
    del value
    state[command.address] = Value(None)
    return "OK"


def _delete(state: State, command: Command, value: Value | None) -> Any:
    state.pop(command.address, None)
    return int(value is not None)


_ON_KEYS: Final[dict[str, Callable[[State, Command, Value | None], Any]]] = {
    "RENAME": _rename,
    "MOVE": _move,
    "EXPIRE": _expire,
    "SET": _set,
    "DEL": _delete,
}
