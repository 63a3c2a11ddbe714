"""The history of client operations: one line of JSON for each operation on one key.

    {"client":"c1","key":"k3","op":"put","args":{"value":"x"},"invoked_ns":17,"completed_ns":91,
     "outcome":{"version":7},"effect":"done"}

The simulator and real processes use the same format. Keys and values are bytes, written as Latin-1 text for
readability. All clients of a history use one clock. A batch has a line for each of its keys. A retried operation has
one line.
"""

from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Literal

import msgspec

from zkv.core.client.operations import Receipt
from zkv.errors import Effect

ENDLESS_NS = 1 << 62


class Verb(StrEnum):
    """The kind of an operation."""

    PUT = "put"
    GET = "get"
    DELETE = "delete"  # args.version: delete only if the row has this version
    PUT_IF_VERSION = "put_if_version"
    PUT_IF_ABSENT = "put_if_absent"
    INCREMENT = "increment"
    ADD = "add"  # add args.value to the set `key`; the storage layout of the set does not matter
    MEMBERS = "members"  # all elements of the set `key`


class Args(msgspec.Struct, frozen=True, omit_defaults=True):
    """The arguments of an operation."""

    value: str | None = None
    by: int | None = None
    version: int | None = None


class Outcome(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result that the client has received. A field is None if the reply did not have it.

    `version` is that of the row after a write, or of the row that a read has found; 0 means no row. With `failed`, it
    is the version of the row that failed the condition. `value` is the result of a get or an increment. `found` says
    whether a get or delete has found a row. `members` are the elements of a set.
    """

    version: int | None = None
    value: str | None = None
    found: bool | None = None
    failed: bool = False
    members: tuple[str, ...] | None = None


class Call(msgspec.Struct, frozen=True, omit_defaults=True):
    """One operation of a client on one key, with its times and its result.

    Without `completed_ns`, or with an unknown effect, it may take effect at any time after its start. The effect "done"
    without an `outcome` means that it was applied, but its result is unknown. `stale_ms` is the staleness bound in the
    reply to a get with `r=any`; such a get is not linearizable.
    """

    client: str
    key: str
    op: Verb
    args: Args
    invoked_ns: int
    completed_ns: int | None = None
    outcome: Outcome | None = None
    effect: Effect = "unknown"
    stale_ms: int | None = None


def ended_ns(call: Call) -> int:
    """Return when the client received the reply. Without a reply, the result is later than all other times."""
    return ENDLESS_NS if call.completed_ns is None else call.completed_ns


def by_key(calls: Iterable[Call]) -> dict[str, list[Call]]:
    """Group the calls by key. The calls of each key keep the order in which they were given."""
    found: dict[str, list[Call]] = {}
    for call in calls:
        found.setdefault(call.key, []).append(call)
    return found


_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(Call)

Token = int


def text(data: bytes) -> str:
    """Convert bytes to the Latin-1 text that a history stores."""
    return data.decode("latin-1")


def outcome_of(verb: Verb, receipt: Receipt[object]) -> Outcome:
    """Convert a receipt to an outcome for the history: the version, and the value or found flag if it has one."""
    match verb:
        case Verb.GET:
            value = receipt.result
            assert value is None or isinstance(value, bytes)
            return Outcome(receipt.version, None if value is None else value.decode("latin-1"), value is not None)
        case Verb.DELETE:
            return Outcome(receipt.version, found=bool(receipt.result))
        case Verb.INCREMENT:
            return Outcome(receipt.version, str(receipt.result))
        case _:
            return Outcome(receipt.version)


class Recorder:
    """Records the calls of a run, including calls that never complete."""

    def __init__(self) -> None:
        self._calls: list[Call] = []

    def invoke(self, client: str, key: bytes, op: Verb, args: Args, now_ns: int) -> Token:
        """Record the start of an operation, before it is sent. Returns the token for `complete`."""
        self._calls.append(Call(client, text(key), op, args, now_ns))
        return len(self._calls) - 1

    def complete(
        self,
        token: Token,
        now_ns: int,
        *,
        outcome: Outcome | None,
        effect: Literal["none", "done", "unknown"],
        stale_ms: int | None = None,
    ) -> None:
        """Record the result or error that the client received."""
        call = self._calls[token]
        assert call.completed_ns is None, f"completed twice: {call}"
        self._calls[token] = msgspec.structs.replace(
            call, completed_ns=now_ns, outcome=outcome, effect=effect, stale_ms=stale_ms
        )

    @property
    def calls(self) -> list[Call]:
        """All calls so far, in the order of their starts."""
        return self._calls

    def pending(self) -> int:
        """Number of calls that are not complete."""
        return sum(call.completed_ns is None for call in self._calls)


def to_lines(calls: Iterable[Call]) -> Iterator[bytes]:
    """Encode a history as lines of a file."""
    for call in calls:
        yield _encoder.encode(call) + b"\n"


def from_lines(lines: Iterable[bytes]) -> list[Call]:
    """Decode the lines of one or several history files. Raises ValueError for an invalid line."""
    return [_decoder.decode(line) for line in lines if line.strip()]
