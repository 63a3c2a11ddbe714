"""Decides from the stamps of replies whether all reads of a transaction show one moment (rule 88).

A reply shows rows that were unchanged from some version of their shard until the read. If the shard had reached that
version at the transaction's moment, and the request was sent after that moment, the reply shows the moment too.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from zkv.core.client.request import SCAN, STAMPED, KeyRequest, ReplyInfo
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.core.shard.stamped_reads import ReadStamp


class Unchanged(NamedTuple):
    """What a reply shows was unchanged from the version `since` of its shard to the version `until` of the read."""

    epoch: int
    since: int
    until: int


class Replies:
    """Collects what the stamps of some replies say. `unstamped` counts the replies without a stamp."""

    __slots__ = ("spans", "unstamped")

    def __init__(self) -> None:
        self.spans: list[Unchanged] = []
        self.unstamped = 0

    def to[T](self, request: KeyRequest[T], level: int = STAMPED) -> KeyRequest[T]:
        """Make a scan or a read of several keys ask for stamps, and add its replies. Returns the request."""
        assert request.keeps_headers
        convert, is_scan = request.convert, request.kind == SCAN

        def add_and_convert(found: Any, reply: ReplyInfo) -> object:
            if is_scan:
                self._add(reply.stamp, max([row[1] for row in found.rows], default=0), has_gaps=True)
            else:
                self.add_rows(found, reply.stamp)
            return convert(found, reply)

        request.level, request.convert = level, add_and_convert
        return request

    def add_rows(self, rows: Sequence[bytes | None], stamp: ReadStamp | None) -> None:
        """Add a reply with these stored rows."""
        newest = max(filter(None, rows), default=b"")  # a stored row begins with its version
        self._add(stamp, int.from_bytes(newest[:VERSION_BYTES], "big"), has_gaps=None in rows)

    @property
    def are_of_one_moment(self) -> bool:
        """Whether all replies show the moment of the earliest one. Those of several shards cannot prove that."""
        if len(self.spans) + self.unstamped <= 1:
            return True
        if self.unstamped:
            return False
        epochs, since, until = zip(*self.spans, strict=True)
        return len(set(epochs)) == 1 and bool(max(since) <= min(until))

    def _add(self, stamp: ReadStamp | None, newest: int, *, has_gaps: bool) -> None:
        if stamp is None:
            self.unstamped += 1
        else:
            since = max(newest, stamp.absent_since) if has_gaps else newest
            self.spans.append(Unchanged(stamp.epoch, since, stamp.version))


class ReadMoment:
    """The moment that the reads of one transaction show, as a version that each shard had reached by then.

    The moment only moves forward, and only while no read is in flight. The caller then checks its earlier reads.
    """

    __slots__ = ("_versions",)

    def __init__(self) -> None:
        self._versions: dict[int, int] = {}  # by epoch

    def is_shown_by(self, replies: Replies) -> bool:
        """Whether these replies, whose requests were sent after the moment, show it."""
        for epoch, since, _ in replies.spans:
            if since > self._versions.get(epoch, -1):
                return False
        return not replies.unstamped

    def move_to(self, replies: Replies) -> None:
        """Move the moment to the one that all these replies show."""
        assert replies.are_of_one_moment
        if replies.spans:
            self._versions[replies.spans[0].epoch] = min([span.until for span in replies.spans])

    def move_past(self, replies: Replies) -> None:
        """Move the moment to the present, when these replies have arrived."""
        for epoch, _, until in replies.spans:
            self._versions[epoch] = max(until, self._versions.get(epoch, 0))
