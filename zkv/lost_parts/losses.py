"""The ranges of keys in which rows may be missing or outdated."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from zkv.core.shard.large_values.rows import PADDED_BYTES
from zkv.errors import Conflict
from zkv.ids import TableId

Report = Callable[[str], None]  # gets one sentence for each deletion or repair
_ATTEMPTS_MAX: Final = 200


class Loss(NamedTuple):
    """The partition keys [start, end) of a table, any of whose rows may be missing. An `end` of b"" means no end.

    If the range `is_outdated`, it is a whole shard as of an earlier moment. Its rows then fit each other, but perhaps
    not those of other shards.
    """

    table: TableId
    start: bytes
    end: bytes
    is_outdated: bool = False

    def overlaps(self, start: bytes, end: bytes) -> bool:
        """Whether the range has any of the keys [start, end)."""
        return self.start < end and (not self.end or start < self.end)

    def covers(self, start: bytes, end: bytes) -> bool:
        """Whether the range has all keys [start, end)."""
        return self.start <= start and (not self.end or end <= self.end)

    def with_headers(self) -> "Loss":
        """Extend the range to the rows before it that can have pieces in it. Such a row is lost with its pieces."""
        return self if self.is_outdated else self._replace(start=self.start[:PADDED_BYTES].rstrip(b"\0"))


def has_key(losses: Iterable[Loss], key: bytes) -> bool:
    """Whether this row may be missing or outdated."""
    return any(loss.overlaps(key, key + b"\0") for loss in losses)


def can_break(losses: Iterable[Loss], *spans: tuple[bytes, bytes]) -> bool:
    """Whether the rows in these spans of keys may no longer fit each other."""
    for loss in losses:
        is_of_one_moment = loss.is_outdated and all(loss.covers(*span) for span in spans)
        if not is_of_one_moment and any(loss.overlaps(*span) for span in spans):
            return True
    return False


def attempts(subject: str) -> Iterator[int]:
    """Count the attempts of a conditional repair. Raises Conflict after the last one."""
    yield from range(_ATTEMPTS_MAX)
    raise Conflict(f"clients have changed {subject} during each attempt to repair it", advice="stop them for a moment")
