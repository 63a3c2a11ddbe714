"""A restore takes the backup's age from each TTL, except from those that go with the time of a queue."""

import pytest

from zkv.backup.ageing import Ageing, saved_ms
from zkv.backup.format import ArchivedRow, ArchivedTable, Header, LargePart, Origin, Rows
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.formats import apps, queues, tasks
from zkv.core.shardmap.messages import Partitioner

TABLE = ArchivedTable("documents", Partitioner.RANGE, 0, b"/", 0, ())
JOB, TENANT = "a" * 32, "b" * 16


def test_rows_lose_the_age_or_end() -> None:
    ageing = Ageing(lambda: 500)
    rows = tuple(ArchivedRow(b"k%d" % ttl_ms, b"v", 7, ttl_ms) for ttl_ms in (0, 1, 500, 501))
    assert ageing.piece(TABLE, Rows(3, rows)) == Rows(3, (rows[0], ArchivedRow(b"k501", b"v", 7, 1)))
    assert ageing.ended == 2
    assert Ageing(lambda: -500).piece(TABLE, Rows(3, rows)) == Rows(3, rows)  # the clock was set back


def test_large_value_stays_or_ends_whole() -> None:
    ages_ms = iter([400, 600])
    ageing = Ageing(lambda: next(ages_ms))
    parts = [LargePart(0, ArchivedRow(b"k", b"ab", 1, 500), start, 4) for start in (0, 2)]
    assert [ageing.piece(TABLE, part).row.ttl_ms for part in parts] == [100, 100]
    assert [ageing.piece(TABLE, part) for part in parts] == [Rows(0, ())] * 2
    assert ageing.ended == 1


@pytest.mark.parametrize(("partition", "job"), [("", JOB), (apps.partition("shop", 3), TENANT + JOB)])
def test_only_the_time_of_a_queue_stands_still(partition: str, job: str) -> None:
    rows = TaskRows("shop", "mail", partition)
    kept = [b"plain/clock", rows.key(queues.CLOCK, ""), rows.key(tasks.WHEN, job), rows.key(tasks.WINDOW, job)]
    ended = [rows.key(kind, job) for kind in (tasks.VALUE, tasks.CANCELLED, tasks.WORKER, tasks.LAST_DEAD)]
    saved = [ArchivedRow(key, b"", 1, 10) for key in [*kept, *ended, b"plain/window/1"]]
    saved.append(ArchivedRow(b"wall/clock", b"of a user", 1, 10))
    assert Ageing(lambda: 20).piece(TABLE, Rows(0, tuple(saved))).rows == tuple(saved[: len(kept)])


def test_the_clusters_clock_overrules_that_of_the_saving_machine() -> None:
    assert saved_ms(Header(5, 0, (), origin=Origin(1, 90_500))) == 90_500
    assert saved_ms(Header(5, 0, ())) == 6_000
