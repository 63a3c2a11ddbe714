"""Rows and operations as JSON. Bytes that are no UTF-8 are in `key_base64` and `value_base64`, as in exported files."""

import msgspec

from zkv.core.shard.large_values.messages import LargeValue, StoredValue
from zkv.errors import InvalidRequest, TooLarge
from zkv.gateway.http.reply_budget import Budget

Row = dict[str, object]
_encode = msgspec.json.Encoder().encode


def row_of(key: bytes, value: StoredValue | None, version: int = 0) -> Row:
    """Return the JSON object of a row. A missing row has the value null, and a large value is shown by its size."""
    row = named("key", key)
    if isinstance(value, LargeValue):
        row["value_bytes"] = value.size
    else:
        row |= {"value": None} if value is None else named("value", value)
    return row | {"version": version} if version else row


async def encoded(row: Row, budget: Budget) -> bytes:
    """Encode a row for a response, and count its size in the budget. Escapes can make a value six times as large."""
    size = sum([len(one) for one in row.values() if isinstance(one, str | bytes)])
    return await encoded_together([row], size, budget)


async def encoded_together(rows: list[Row], size: int, budget: Budget) -> bytes:
    """As `encoded`, for rows whose keys and values have `size` bytes. The result has commas, but no brackets."""
    await budget.before_work(size)
    data = _encode(rows)[1:-1]
    budget.add(len(data))
    return data


def named(name: str, data: bytes) -> Row:
    """Return the JSON field `name` with the bytes as text, or `name`_base64 if they are not UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": data}  # the encoder makes it base64


class Keyed(msgspec.Struct, tag_field="op", forbid_unknown_fields=True, kw_only=True):
    """The base class of the operations in a batch or transaction: a table, and a key as text or base64."""

    table: str = "default"
    key: str | None = None
    key_base64: bytes | None = None

    def name(self) -> bytes:
        """Return the key as bytes. Raises InvalidRequest unless exactly one of `key` and `key_base64` is set."""
        return _either(self.key, self.key_base64, "key")


class Get(Keyed, tag="get"):
    """The operation of a batch or transaction that reads the value under a key."""


class Put(Keyed, tag="put"):
    """The operation of a batch or transaction that stores a value, given as text or base64, under a key."""

    value: str | None = None
    value_base64: bytes | None = None

    def content(self) -> bytes:
        """Return the value as bytes. Raises InvalidRequest unless exactly one of its two forms is set."""
        return _either(self.value, self.value_base64, "value")


class Delete(Keyed, tag="delete"):
    """The operation of a batch or transaction that deletes a key."""


class Increment(Keyed, tag="increment"):
    """Add `by` to the decimal integer under the key."""

    by: int = 1


Operation = Get | Put | Delete | Increment


class Condition(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """A condition of a transaction: the version of a row (0: there is none), whether there is one, or its value."""

    table: str = "default"
    key: str | None = None
    key_base64: bytes | None = None
    version: int | None = None
    exists: bool | None = None
    value: str | None = None

    def name(self) -> bytes:
        """Return the key as bytes. Raises InvalidRequest unless exactly one of `key` and `key_base64` is set."""
        return _either(self.key, self.key_base64, "key")

    def holds(self, version: int, value: StoredValue | None) -> bool:
        """Whether a row with this version and value meets all parts of the condition that are set.

        Raises InvalidRequest if no part is set, and TooLarge if the row has a large value of the same size as the
        condition's `value`.
        """
        if (self.version, self.exists, self.value) == (None, None, None):
            raise InvalidRequest("a condition needs `version`, `exists` or `value`")
        if isinstance(value, LargeValue) and self.value is not None and len(self.value.encode()) == value.size:
            raise TooLarge("a condition cannot compare a value above 1 MiB", advice="compare the version")
        return (
            self.version in (None, version)
            and self.exists in (None, value is not None)
            and (self.value is None or self.value.encode() == value)
        )


def _either(text: str | None, data: bytes | None, what: str) -> bytes:
    if (text is None) == (data is None):
        raise InvalidRequest(f"give either `{what}` or `{what}_base64`")
    return data if text is None else text.encode()  # type: ignore[return-value]  # one of them is given
