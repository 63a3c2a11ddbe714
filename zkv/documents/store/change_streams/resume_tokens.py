"""Resume tokens: where a change stream continues. Drivers keep them and send them back."""

import struct
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from bson.errors import BSONError

from zkv.core.client.changefeeds.cursor import decode_cursor, encode_cursor
from zkv.core.formats import tenants
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.changes.transaction_steps import can_be_step
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.keys import SLASH
from zkv.errors import InvalidRequest

ALL_DATABASES: Final = "all databases"  # the scope of a stream of the cluster
_NOT_A_TOKEN = 40647
_PLAIN_FIELDS = ("cursor", "prefix", "scope", "returned", "key", "part", "is_end")
_TIME_FIELD = "commits"  # in `_data`; a token without a commit time lacks it
_TIME = struct.Struct(">QI?")
_ENDING = struct.Struct(">QQ")  # follows `_TIME` in the token of the event before an `invalidate`


class ResumeToken(NamedTuple):
    """A position in the events of a stream.

    - `cursor`: where the changefeed of the keys with `prefix` begins again. The prefix is the id of a collection, the
      `data_prefix` of a tenant, or empty.
    - `scope`: what the stream watches. Only a stream with the same scope accepts the token.
    - `time`, `passed`: the stream has passed all events before this time, and so many of the events with this time.
    - `counts_tenants`: that commit has rows of tenants, which count for `passed` and for the order of its events.
    - `is_end`: this is the token of an `invalidate` event, after which only a new stream can begin.
    - `ending`: if only the `invalidate` event remains, its time and the stamp of the drop or rename.
    - `is_merged`: the fields above say everything. The others then count only if a later change has no time.

    The folder `untimed` writes and reads the other fields:

    - `returned`: the cursor after the changes whose events were returned. If it is empty, that is `cursor`.
    - `key`, `part`: of the next change of `key`, the first `part` events were returned too.
    - `commits`: the number and the first row of each transaction whose steps the stream is following. Drivers get these
      in a field beside `_data`. Only the order of the events depends on them.
    """

    cursor: str
    prefix: bytes
    scope: str
    returned: str = ""
    key: bytes = b""
    part: int = 0
    is_end: bool = False
    commits: tuple[tuple[int, bytes], ...] = ()
    time: int = 0
    passed: int = 0
    is_merged: bool = False
    ending: tuple[int, int] | None = None
    counts_tenants: bool = False

    @property
    def collection(self) -> bytes:
        """The id of the only collection that the stream reads, or b"" if it reads a tenant or the whole table."""
        return collection_in(self.prefix)

    @property
    def has_tenants(self) -> bool:
        """Whether the rows of tenants count for the stream, if they have its prefix."""
        return bool(self.prefix) or self.scope == ALL_DATABASES

    def encode(self) -> dict[str, Any]:
        """Return the token as drivers get it: hexadecimal BSON in `_data`, and any `commits` in `_commits`."""
        fields: dict[str, Any] = {name: value for name, value in zip(_PLAIN_FIELDS, self, strict=False) if value}
        fields[_TIME_FIELD] = _TIME.pack(self.time, self.passed, self.is_merged)
        if self.passed and self.counts_tenants:  # a gateway that would count otherwise refuses this field
            fields["counts_tenants"] = True
        if self.ending:
            fields[_TIME_FIELD] += _ENDING.pack(*self.ending)
        commits = {"_commits": [f"{number:x}-{key.hex()}" for number, key in self.commits]} if self.commits else {}
        return {"_data": encode(fields).hex().upper(), **commits}

    def without_keys(self) -> "ResumeToken":
        """Return the same position without the keys of rows, for a user that may not read all collections.

        A cursor contains the key of the last change that a shard has passed, which can be of any collection.
        """
        return self._replace(cursor=_without_keys(self.cursor), returned=_without_keys(self.returned))


def collection_in(prefix: bytes) -> bytes:
    """Return the prefix of a stream if it is the id of a collection, and else b""."""
    return b"" if prefix == tenants.data_prefix_of(prefix) else prefix


def other_collection() -> DocumentError:
    """Build the error InvalidResumeToken for a token of another collection, or of one that is now unreadable."""
    what = "the resume token is of another collection, or of one that was renamed to a name that the user may not read"
    return DocumentError(what, Code.InvalidResumeToken)


def _without_keys(cursor: str) -> str:
    """Replace each key in a cursor by the end of its key group.

    That is the same position, because each change in a bucket has a version of its own.
    """
    if not cursor:
        return cursor
    table, ranges = decode_cursor(cursor)
    return encode_cursor(table, [one._replace(position=end_of_bucket(one.position)) for one in ranges])


def end_of_bucket(position: bytes) -> bytes:
    """Replace the key in a position by the end of its key group."""
    at = position.find(SLASH, VERSION_BYTES)
    return position if at < 0 else position[:at] + after_prefix(SLASH)


def _commit(text: object, prefix: bytes) -> tuple[int, bytes]:
    number, key = str(text).split("-")
    first = bytes.fromhex(key)
    if not first.startswith(prefix) or not can_be_step(first):
        raise ValueError("no step of the stream has this key")
    return int(number, 16), first


def parse_token(given: Mapping[str, Any]) -> ResumeToken:
    """Parse a resume token that a driver has sent back. Raises DocumentError if it is malformed."""
    data = given.get("_data")
    if not isinstance(data, str):
        what = "Bad resume token: _data of missing or of wrong type. Expected string"
        raise DocumentError(what, _NOT_A_TOKEN)
    try:
        fields = decode(bytes.fromhex(data))
        packed = fields.pop(_TIME_FIELD, bytes(_TIME.size))
        time, passed, is_merged = _TIME.unpack_from(packed)
        ending = _ENDING.unpack(packed[_TIME.size :]) if len(packed) > _TIME.size else None
        token = ResumeToken(**{"prefix": b"", **fields}, time=time, passed=passed, is_merged=is_merged, ending=ending)
        if not all(map(isinstance, token, (str, bytes, str, str, bytes, int, bool))) or token.part < 0:
            raise TypeError("a field has another type")
        for cursor in filter(None, (token.cursor, token.returned)):
            decode_cursor(cursor)
        return token._replace(commits=tuple(_commit(one, token.prefix) for one in given.get("_commits", ())))
    except (BSONError, DocumentError, InvalidRequest, TypeError, ValueError, struct.error) as error:
        raise DocumentError("the resume token is not one of this cluster", Code.InvalidResumeToken) from error
