"""The token for the next page of a query: the position of a page's last document, as text for a URL.

A token is not signed, so anyone can make one. That is safe because its values are only ever compared with those of
the query's matches. None becomes part of a filter. Its checksum tells a damaged token, or that of another query.

If the projection hides one of those values, the token is encrypted.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from zkv.documents.errors import DocumentError, InvalidPageToken
from zkv.documents.meter import each
from zkv.documents.query.sort import TIES
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.token_cipher import decrypted, encrypted
from zkv.documents.store.planning.page_starts import Position
from zkv.documents.store.reading.query import Query
from zkv.documents.values import MISSING, encode_key

_CHECKSUM_BYTES: Final = 12
_SCORE: Final = {"$meta": "textScore"}  # in a projection, it adds a field and hides none
_UNORDERED: Final = ("$in", "$nin", "$all")  # their values often come from a set, whose order differs by process


class Head(NamedTuple):
    """A page has ended among the reordered matches of a search, at one with this `distance`: see `close_pages`."""

    distance: int
    edge: Position


class PageEnd(NamedTuple):
    """Where a page has ended. `ties` is the direction of TIES, which all pages of the query keep."""

    ties: int
    position: Position
    head: Head | None = None


class PageTokens:
    """Writes and reads the tokens of one query, whose sort does not have TIES yet.

    Where a token `is_secret`, the methods need the collection's `uuid`.
    """

    def __init__(self, namespace: Namespace, query: Query, projection: Mapping[str, Any]) -> None:
        self._paths = [*query.sort, TIES]
        sorted_names = {path.partition(".")[0] for path, one in query.sort.items() if not isinstance(one, Mapping)}
        hiding = {name: one for name, one in projection.items() if one != _SCORE or name in (*sorted_names, "_id")}
        self.is_secret = bool(hiding) and not all(_shows(hiding, one) for one in (*query.sort, "_id"))
        conditions = dict(sorted(_comparable(query.filter).items()))
        self._query = encode_key([".".join(namespace), conditions, query.sort, repr(query.collation)])

    def write(self, end: PageEnd, uuid: bytes) -> str:
        """Return the token for the page after this end."""
        head = {} if end.head is None else {"d": end.head.distance, "e": self._values(end.head.edge)}
        return self._text(encode({"t": end.ties, "v": self._values(end.position), **head}), uuid)

    def read(self, token: object, uuid: bytes) -> PageEnd:
        """Return the end that `write` was given. Raises InvalidPageToken."""
        if not isinstance(token, str):
            raise InvalidPageToken(f"the token of a page must be a str or None, not {type(token).__name__}")
        try:
            whole = urlsafe_b64decode(token + "==")
            content = decrypted(whole, uuid, self._query) if self.is_secret else whole[_CHECKSUM_BYTES:]
            fields = decode(content) if self._text(content, uuid) == token else {}
        except ValueError, DocumentError:
            fields = {}
        ties, values, distance = fields.get("t"), fields.get("v"), fields.get("d")
        is_head_valid = distance is None or (type(distance) is int and self._are_values(fields.get("e")))
        if type(ties) is not int or ties not in (1, -1) or not self._are_values(values) or not is_head_valid:
            raise InvalidPageToken("the token is damaged, or belongs to another collection, filter, sort or collation")
        head = None if distance is None else Head(distance, self._position(fields["e"]))
        return PageEnd(ties, self._position(fields["v"]), head)

    def _values(self, position: Position) -> list[list[Any]]:
        return [[] if position[path] is MISSING else [position[path]] for path in self._paths]

    def _position(self, values: list[list[Any]]) -> Position:
        return {path: one[0] if one else MISSING for path, one in zip(self._paths, values, strict=True)}

    def _are_values(self, values: object) -> bool:
        return type(values) is list and len(values) == len(self._paths) and all(type(one) is list for one in values)

    def _text(self, content: bytes, uuid: bytes) -> str:
        if self.is_secret:
            whole = encrypted(content, uuid, self._query)
        else:
            whole = blake2b(self._query + content, digest_size=_CHECKSUM_BYTES).digest() + content
        return urlsafe_b64encode(whole).decode().rstrip("=")


def _shows(projection: Mapping[str, Any], path: str) -> bool:
    """Whether the results surely have the whole value at a path."""
    above = [one for name, one in projection.items() if f"{path}.".startswith(f"{name}.")]
    below = [one for name, one in projection.items() if name.startswith(f"{path}.")]
    if above or below:
        return not below and all(type(one) in (bool, int) and one for one in above)
    flags = [one for name, one in projection.items() if name != "_id"] or list(projection.values())
    return path.partition(".")[0] == "_id" or all(type(one) in (bool, int) and not one for one in flags)


def _comparable(value: Any, name: str = "") -> Any:
    """Return a filter, or its part with this name, with the lists of `_UNORDERED` in one order."""
    if isinstance(value, Mapping):
        return {key: _comparable(one, key) for key, one in value.items()}
    if not isinstance(value, list | tuple):
        return value
    return sorted(map(encode_key, each(value))) if name in _UNORDERED else list(map(_comparable, each(value)))
