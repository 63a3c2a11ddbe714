"""The form of the chosen settings in the coordinators' rows and log entries.

A setting has a row of its own with a number, and travels in `MapCommand.chosen`. Some settings have their
own fields of MapCommand, and some of them share a row. Those of MAP_ROW are stored with the map, and not here.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

from msgspec import msgpack, structs

from zkv.core.message import Message
from zkv.core.protocol.election_time import ElectionSetting
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.protocol.settings import LONGEST_ELECTION_MS, MAP_ROW, SETTINGS, Setting

_SHARED: Final[dict[bytes, type[Message]]] = {b"cx": ScrubSettings, b"ch": ElectionSetting}
_OWN_FIELDS: Final = {
    b"cb": "split_bytes",
    b"cq": "split_requests",
    b"ce": "merge_bytes",
    b"cy": "cold_ms",
    b"cw": "hot_ms",
    b"cl": "gathers",
    b"cx": "scrub",
    b"ch": "election",
}


def settings_of_row(row: bytes) -> list[Setting]:
    """Return the settings that the row with this key stores, in their order."""
    return [one for one in (*SETTINGS.values(), LONGEST_ELECTION_MS) if one.row == row]


def decode_row(row: bytes, value: bytes) -> dict[str, int]:
    """Return the values in a row of settings, by name."""
    return _by_name(row, msgpack.decode(value, type=_SHARED[row]) if row in _SHARED else int.from_bytes(value, "big"))


def encode_rows(chosen: Mapping[str, int]) -> dict[bytes, bytes]:
    """Return the rows for the result of `chosen_in`."""
    rows = {}
    for row in _rows_of(chosen):
        content = _content(row, chosen)
        if isinstance(content, Message):
            rows[row] = msgpack.encode(content)
        else:
            rows[row] = content.to_bytes(1 if isinstance(content, bool) else 8, "big")
    return rows


def command_fields(changed: Collection[str], chosen: Mapping[str, int]) -> dict[str, Any]:
    """Return the fields of a MapCommand that stores the changed settings. `chosen` has all values after the change."""
    fields: dict[str, Any] = {}
    for row in _rows_of(changed):
        if row in _OWN_FIELDS:
            fields[_OWN_FIELDS[row]] = _content(row, chosen)
        else:
            fields.setdefault("chosen", {}).update(_by_name(row, _content(row, chosen)))
    return fields


def chosen_in(fields: Mapping[str, Any]) -> dict[str, int]:
    """Return the values that these fields of a MapCommand store, by name."""
    chosen = dict(fields["chosen"] or {})
    for row, name in _OWN_FIELDS.items():
        if fields[name] is not None:
            chosen |= _by_name(row, fields[name])
    return chosen


def heartbeat_messages(chosen: Mapping[str, int]) -> list[Message]:
    """Return the settings that follow each HeartbeatAck: those of the scrub and of elections, if they were chosen."""
    contents = [_content(row, chosen) for row in _rows_of(chosen)]
    return [content for content in contents if isinstance(content, Message)]


def _rows_of(names: Collection[str]) -> list[bytes]:
    return sorted({SETTINGS[name].row for name in names if name in SETTINGS} - {MAP_ROW})


def _content(row: bytes, chosen: Mapping[str, int]) -> int | Message:
    values = [one.of(chosen) for one in settings_of_row(row)]
    return _SHARED[row](*values) if row in _SHARED else values[0]


def _by_name(row: bytes, content: int | Message) -> dict[str, int]:
    values = structs.astuple(content) if isinstance(content, Message) else (content,)
    return {one.name: int(value) for one, value in zip(settings_of_row(row), values, strict=True)}
