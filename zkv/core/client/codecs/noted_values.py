"""The stored form of a value with `notes`, which waits for the end of an upgrade (rule 28).

The notes follow the encoded value, as a line of JSON. A decoder that knows no notes refuses those further bytes.
"""

from typing import Final, Self

from zkv.core.client import admin
from zkv.core.client.steps import Steps, result_of
from zkv.core.protocol.new_forms import FINISH_ADVICE, NOTED_VALUES
from zkv.core.shardmap.messages import finished_in
from zkv.errors import CodecError, ZkvError

END: Final = rb',"\u0024zkv"]'  # no encoder escapes the dollar sign, so no other JSON ends like this


class Noted(bytes):
    """An encoded value with notes. It must pass through `storable`.

    `old` is the form without notes, or else what refuses the value until the upgrade is finished.
    """

    old: bytes | CodecError

    @classmethod
    def of(cls, data: bytes, old: bytes | CodecError) -> Self:
        """Mark `data` as a form that needs the finished upgrade."""
        noted = cls(data)
        noted.old = old
        return noted

    def form_for(self, finished: int) -> bytes:
        """Return what a cluster with this finished protocol may store. Raises CodecError."""
        if NOTED_VALUES.is_allowed(finished):
            return bytes(self)
        if isinstance(self.old, CodecError):
            what = f"{self.old.what} until the upgrade to protocol {NOTED_VALUES.since} is finished"
            raise CodecError(what, table=self.old.table, key=self.old.key, advice=FINISH_ADVICE)
        return self.old


def storable(data: bytes, finished: int | None) -> Steps[bytes]:
    """Return the form of an encoded value that the cluster may store. `finished` is None before the first shard map."""
    if type(data) is not Noted:
        return data
    return data.form_for((yield from finished_protocol(finished)))


def finished_protocol(known: int | None) -> Steps[int]:
    """Return the finished protocol. Unless it is `known`, this waits for the client's first shard map."""
    try:
        return finished_in((yield from result_of(admin.shard_map()))) if known is None else known
    except ZkvError as error:
        raise error.with_effect("none") from None


def joined(data: bytes, notes: bytes) -> bytes:
    """Append notes, which are JSON, to an encoded value."""
    return b"%b\n[%b%b" % (data, notes, END) if notes else data


def split(data: bytes) -> tuple[bytes, bytes]:
    """Undo `joined` for JSON."""
    if not data.endswith(END):
        return data, b""
    value, _, line = data.rpartition(b"\n")
    return value, line[1 : -len(END)]
