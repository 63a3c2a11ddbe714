"""A share of a restore counts only when all its rows are acknowledged, and its held rows outlast the process."""

import msgspec
import pytest

from tests.backup.saved import CREATED_S, save_in_parts
from zkv.backup.ageing import Ageing
from zkv.backup.archives import stored_archive
from zkv.backup.format import ArchivedRow, ArchivedTable, Header, Rows
from zkv.backup.locations import open_location
from zkv.backup.piece_writer import PieceWriter, Written
from zkv.backup.queues import QueueChanges
from zkv.backup.row_writer import RowWriter
from zkv.backup.shared_writing import Load, Shared, SharedWriting
from zkv.backup.shares import sharing_of
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.layout.keys import CATALOGUE_NAMES, COLLECTION_ID_BYTES, DOCUMENT
from zkv.errors import Timeout
from zkv.gateway.redis.model import rows as r

pytestmark = pytest.mark.rule(122)

TABLES = (
    ArchivedTable("redis-0", Partitioner.HASH, 0, b"", 1, ()),
    ArchivedTable("documents", Partitioner.RANGE, 0, b"/", 0, ()),
)
HEAD = ArchivedRow(r.metadata_key(b"a"), b"head", 1, 0)
PAGE = ArchivedRow(r.page_key(r.pages_prefix(HEAD.key, b"12345678"), 0, 0, 1), b"page", 1, 0)
NAME = ArchivedRow(CATALOGUE_NAMES + b"shop\0users", b"", 1, 0)
LARGE = ArchivedRow(b"c" * COLLECTION_ID_BYTES + b"/" + DOCUMENT, bytes(16), 1, 0)


class Cluster:
    """Replies only while the writer waits, and fails the write of `failing`. It has the journal too."""

    known_map, outstanding = None, 0

    def __init__(self):
        self.stored, self.journal, self.failing, self._waiting = [], {}, None, []

    def submit(self, request, done):
        self._waiting.append(([operation.key for operation in request.items], done))

    def drain(self):
        while self._waiting:
            keys, done = self._waiting.pop()
            self.stored += [] if self.failing in keys else keys
            done(Timeout("no reply", effect="unknown") if self.failing in keys else None)

    def turn(self, most_ms):
        pass

    def record(self, step, number, written):
        self.journal.setdefault(step, {})[number] = msgspec.msgpack.encode(written)

    def recorded(self, step):
        return {number: msgspec.msgpack.decode(one, type=Written) for number, one in self.journal.get(step, {}).items()}


def test_second_attempt_writes_only_what_the_first_has_not_stored(tmp_path):
    location, cluster = open_location(str(tmp_path)), Cluster()
    parts = [
        [Rows(1, (NAME, LARGE)), Rows(1, (ArchivedRow(b"row", b"", 1, 0),))],
        [Rows(0, (PAGE,))],
        [Rows(0, (HEAD,))],
    ]
    save_in_parts(location, "a.zkv", header=Header(CREATED_S, 1, TABLES), parts=parts)

    def attempt():
        load, written = Load(dict(enumerate(TABLES)), QueueChanges({}, {}), Ageing()), Written()
        writer = RowWriter(cluster, bool)
        with stored_archive(location, "a.zkv") as archive:
            writing = SharedWriting(Shared(sharing_of(archive, 1), None, None), cluster, load, writer)
            writing.write_early(written, lambda rows: None)
            PieceWriter(writer, load.queues, load.ageing, written).write_second({one.name: one for one in TABLES})
            writing.write_late(written)
        return written

    cluster.failing = HEAD.key
    with pytest.raises(Timeout):
        attempt()
    assert (cluster.stored, list(cluster.recorded("early"))) == ([b"row"], [0, 1])
    cluster.failing = None
    written = attempt()
    assert cluster.stored == [b"row", HEAD.key, LARGE.key, PAGE.key]
    assert (written.rows, written.catalogue) == (5, [NAME])
