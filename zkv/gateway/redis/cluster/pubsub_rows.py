"""Encodes published messages and reports of subscribers as values of the row that all gateways follow.

Each value is a pair (text, messages), in one of three forms:
- Usually the text is the name of the sender, a slash, and a digit for each message: 1 for SPUBLISH, 0 for PUBLISH.
- A value that is too large is sent in parts. A part has no messages, and the text `name id number count base64`.
- A report of subscribers has no messages, and its text is `#` and base64.
"""

from base64 import b64decode, b64encode, urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from zkv.gateway.redis.cluster.other_subscribers import Report
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.protocol import limits
from zkv.net import machine

# This is how long parts are kept whose sender has not sent the others. A gateway that reads the parts too late misses
# the message, and disconnects its subscribers (rule 44).
_PARTS_S: Final = 600.0
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(tuple[str, list[tuple[bytes, bytes]]]).decode


def message_rows(sender: str, messages: Sequence[Message]) -> list[bytes]:
    """Return the values to write for these messages, in order. Only the last value publishes them."""
    kinds = "".join(["1" if message.is_sharded else "0" for message in messages])
    whole = _pack((f"{sender}/{kinds}", [message[:2] for message in messages]))
    if len(whole) <= limits.MESSAGE_BYTES_MAX:
        return [whole]
    size, name = limits.MESSAGE_BYTES_MAX * 2 // 3, machine.token_bytes(8).hex()
    parts = [b64encode(whole[start : start + size]).decode() for start in range(0, len(whole), size)]
    return [_pack((f"{sender} {name} {number} {len(parts)} {part}", ())) for number, part in enumerate(parts, 1)]


def report_row(report: Report) -> bytes:
    """Return the value to write for a report of subscribers."""
    return _pack(("#" + urlsafe_b64encode(_pack(report)).decode(), ()))


class MessageReader:
    """Decodes the values of the row, in the order of their versions. `on_report` gets the reports among them."""

    def __init__(self, on_report: Callable[[Report], None] = lambda report: None) -> None:
        self._on_report = on_report
        self._parts: dict[str, tuple[float, list[bytes]]] = {}  # by id, with the time of the first one

    def read(self, value: bytes, now_s: float) -> Sequence[Message] | None:
        """Return the messages that this value publishes, or None if it is malformed or an earlier part is missing.

        The result is empty for a report, which goes to `on_report`, and for each part but the last.
        """
        if self._parts:
            self._parts = {name: one for name, one in self._parts.items() if now_s - one[0] < _PARTS_S}
        try:
            return self._decode(value, now_s)
        except ValueError:
            return None

    def _decode(self, value: bytes, now_s: float) -> Sequence[Message] | None:
        text, messages = _unpack(value)
        if text.startswith("#"):
            self._on_report(msgspec.msgpack.decode(urlsafe_b64decode(text[1:]), type=Report))
            return ()
        if " " not in text:
            return _with_kinds(text, messages)
        _, name, number, count, part = text.split(" ")
        parts = self._parts.setdefault(name, (now_s, []))[1]
        parts.append(b64decode(part))
        if number != count:
            return ()
        del self._parts[name]
        return _with_kinds(*_unpack(b"".join(parts))) if len(parts) == int(count) else None


def _with_kinds(text: str, messages: Sequence[tuple[bytes, bytes]]) -> list[Message]:
    kinds = text.partition("/")[2]
    return [Message(*message, kind == "1") for message, kind in zip(messages, kinds, strict=True)]
