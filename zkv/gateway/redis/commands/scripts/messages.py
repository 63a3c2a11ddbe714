"""The messages between a gateway and a worker.

The gateway sends a request. The worker asks questions, each of which gets an answer, and then sends an outcome. Only a
Statement gets no answer, and is sent together with the next other message. A worker runs the code of clients, so the
gateway checks the size and the types of its messages.
"""

import struct
from collections.abc import Callable
from typing import Any, Final, Literal

import msgspec

HEADER: Final = struct.Struct("<If")  # bytes of the message; seconds of CPU time that it grants or reports
ITEM_BYTES: Final = 64  # what a word of a command or an item of a result counts besides its text
# The size of successive statements, with ITEM_BYTES for each statement and word; then a Command follows.
STATEMENTS_BYTES_MAX: Final = 16 * 1024
DEPTH_MAX: Final = 100  # of the tables of a result; an error stands for a deeper one
OUT_OF_MEMORY_STATUS: Final = 12  # the exit status of a worker whose script has used too much memory


class Settings(msgspec.Struct, array_like=True):
    """The limits that the gateway gives a worker: of Lua's memory, the address space, a message, and kept states."""

    memory_bytes: int
    address_bytes: int
    message_bytes: int
    state_bytes: int
    states: int


class _Message(msgspec.Struct, array_like=True, gc=False):
    pass


class Run(_Message, tag=1):
    """Request: run a script, or the function `name` of a library. `digest`: the SHA-1 of the source."""

    user: str
    digest: bytes
    name: bytes | None
    keys: list[bytes]
    arguments: list[bytes]
    seed: int


class Load(_Message, tag=2):
    """Request: compile a script, or load a library and list its functions."""

    user: str
    digest: bytes
    is_library: bool


class Command(_Message, tag=3):
    """Question: run a command for redis.call. `version` is the version of the protocol for its reply."""

    words: list[bytes]
    version: int


class Statement(Command, tag=12):
    """A redis.call whose reply the script discards, and whose error it cannot catch.

    The script goes on at once. After an error, the gateway runs no further command, and the error is the result.
    """


class NeedSource(_Message, tag=4):
    """Question: send the source of the request's script or library, which the worker has not compiled yet."""


class Permits(_Message, tag=10):
    """Question: may the client run the command `words`? It serves redis.acl_check_cmd, and runs nothing."""

    words: list[bytes]


class Log(_Message, tag=11):
    """Question: write `text` to the gateway's log, for redis.log."""

    text: bytes


class Answer(_Message, tag=5):
    """The answer to a question. `value` is the source, or a reply in the form of Lua.

    With `is_aborted`, the script must end, and its outcome is not used.
    """

    value: Any
    is_aborted: bool = False


class Returned(_Message, tag=6):
    """Outcome: the items of the result in prefix order. `kinds`: the type of each, as its first byte in RESP3.

    The value of an array, a set or a map is the number of its items.
    """

    kinds: bytes
    values: list[bytes | int | float]


class NotLoaded(_Message, tag=7):
    """Outcome: the source has an error."""

    error: bytes


class Function(_Message):
    """A function that a library has registered."""

    name: bytes
    description: bytes | None
    flags: list[bytes]


class Loaded(_Message, tag=8):
    """Outcome of Load. A script has no functions. `objection`: why Redis would refuse the library."""

    functions: list[Function]
    objection: bytes | None = None


class Exceeded(_Message, tag=9):
    """Outcome: the script was ended because it exceeded this limit."""

    limit: Literal["time", "memory", "message"]


Request = Run | Load
Question = Command | Statement | NeedSource | Permits | Log
Outcome = Returned | NotLoaded | Loaded | Exceeded
Ask = Callable[[Question], Answer]

NO_ANSWER: Final = Answer(None)  # for a Statement
encode: Final = msgspec.msgpack.Encoder().encode
decode_in_worker: Final = msgspec.msgpack.Decoder(Request | Answer).decode
decode_in_gateway: Final = msgspec.msgpack.Decoder(Question | Outcome).decode
