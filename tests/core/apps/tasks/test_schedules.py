"""Ticks of cron expressions, and their jobs."""

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from tests.core.apps.tasks.task_site import TaskSite
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.tasks.cron import last_tick_ms, next_tick_ms
from zkv.core.apps.tasks.options import task_options
from zkv.core.formats.tasks import tick_in

EACH = task_options("purge", cron="* * * * * *")
EVEN = task_options("purge", cron="*/2 * * * * *")
ODD = task_options("purge", cron="1-59/2 * * * * *")
NEVER = task_options("purge")
LEAP_DAY = task_options("purge", cron="0 3 29 2 *")


def seconds_during(site: TaskSite, time_ms: int) -> list[int]:
    site.runs.clear()
    site.pass_ms(time_ms)
    return [job.record.ready_ms // 1_000 for _, job in site.runs]


@pytest.mark.rule(82)
def test_each_tick_has_one_job_whatever_the_clocks_of_the_workers(site: TaskSite) -> None:
    for ahead_ms in (10**10, 0, 0, -(10**10), 60_000):
        site.work(site.dispatcher(EACH, ahead_ms=ahead_ms))
    seconds = seconds_during(site, 4_500)
    assert len(seconds) >= 4
    assert seconds == [*range(seconds[0], seconds[-1] + 1)]
    assert abs(seconds[-1] - site.wall_ms() // 1_000) <= 2


def test_missed_ticks_make_one_job(site: TaskSite) -> None:
    dispatcher = site.dispatcher(EVEN)
    site.do(dispatcher.tick())
    site.pass_ms(7_000 - site.wall_ms() % 2_000)
    site.finish(*[site.start(site.dispatcher(EVEN).tick()) for _ in range(3)])
    (job,) = site.claim(dispatcher)
    assert (job.data, tick_in(job.record.nonce)) == (b"", site.wall_ms() // 2_000 * 2_000)


@pytest.mark.rule(92)
@pytest.mark.parametrize("releases", [(EACH, LEAP_DAY), (LEAP_DAY, EACH, LEAP_DAY), (EACH, NEVER, EACH)])
def test_changed_or_removed_expression_does_not_fire_later(site: TaskSite, releases: tuple) -> None:
    for task in releases:
        site.pass_ms(1_100 - site.wall_ms() % 1_000)
        site.do(site.dispatcher(task).tick())
    assert not site.claim(site.dispatcher(NEVER))


def test_schedule_stays_while_a_worker_has_it_or_its_task_is_unknown(site: TaskSite) -> None:
    worker = site.work(old := site.dispatcher(LEAP_DAY))
    site.pass_ms(200)
    site.do(site.dispatcher(NEVER).tick())
    worker.kill()
    site.do(old.close())
    site.do(site.dispatcher(task_options("other")).tick())
    assert site.kinds() == {"cron"}
    site.do(site.dispatcher(NEVER).tick())
    assert not site.kinds()


@pytest.mark.parametrize("way", [Way.DONE, Way.DEAD])
def test_ticks_are_skipped_until_the_last_job_has_ended(site: TaskSite, way: Way) -> None:
    dispatcher = site.dispatcher(EACH._replace(skip_if_unfinished=True))

    def jobs_after(ticks: int) -> list:
        for _ in range(ticks):
            site.pass_ms(1_100 - site.wall_ms() % 1_000)
            site.do(dispatcher.tick())
        return site.claim(dispatcher)

    (job,) = jobs_after(3)
    assert not jobs_after(1)
    dispatcher.finish(job, Ending(way))
    assert not jobs_after(0)
    site.do(dispatcher.tick())
    assert (len(jobs_after(0)), len(jobs_after(1))) == (0, 1)


@pytest.mark.parametrize("until_ms", [0, 59_999, 60_000, 10**12 + 7])
def test_last_tick_of_an_outage(until_ms: int) -> None:
    assert last_tick_ms("* * * * *", "UTC", 0, until_ms) == until_ms // 60_000 * 60_000


@pytest.mark.rule(82)
def test_task_that_moves_to_another_queue_has_one_job_for_each_tick(site: TaskSite) -> None:
    old, _ = (site.work(site.dispatcher(task)) for task in (EACH, EACH._replace(queue="other")))
    seconds = seconds_during(site, 3_500 - site.wall_ms() % 1_000)
    old.kill()
    seconds += seconds_during(site, 2_000)
    assert seconds == [*range(seconds[0], site.wall_ms() // 1_000 + 1)]


def test_tick_that_is_missed_during_a_move_runs_in_the_new_queue(site: TaskSite) -> None:
    old, new = site.dispatcher(EACH), site.dispatcher(EACH._replace(queue="other"))
    for dispatcher in (old, old, new):
        site.pass_ms(1_500 - site.wall_ms() % 1_000)
        site.do(dispatcher.tick())
    assert len(site.claim(old)) == len(site.claim(new)) == 1


@pytest.mark.rule(92)
@pytest.mark.slow
def test_old_expression_returns_only_after_the_last_new_worker(site: TaskSite) -> None:
    for task in (EVEN, ODD, EVEN):
        site.work(site.dispatcher(task, lease_s=1))
        site.pass_ms(500)
    assert [second % 2 for second in seconds_during(site, 4_500)] in ([1] * 2, [1] * 3)
    site.workers[1].kill()
    site.pass_ms(3_500)
    assert [second % 2 for second in seconds_during(site, 4_500)] in ([0] * 2, [0] * 3)


@pytest.mark.parametrize("cron", ["30 2 * * *", "15 30 2 * * *", "0 0 * * *"])
@pytest.mark.parametrize(
    ("zone", "day"),
    [("Europe/Madrid", "2026-03-28"), ("Europe/Madrid", "2026-10-24"), ("America/Santiago", "2026-09-05")],
)
def test_daily_job_ticks_once_on_a_day_with_a_change_of_the_clocks(cron: str, zone: str, day: str) -> None:
    noon = datetime.fromisoformat(day).replace(hour=12, tzinfo=ZoneInfo(zone))
    times_ms = [int(noon.timestamp() + 60 * minutes) * 1_000 for minutes in range(0, 24 * 60, 10)]
    ticks_ms = [next_tick_ms(cron, zone, time_ms) for time_ms in times_ms]
    assert all(tick_ms > time_ms for tick_ms, time_ms in zip(ticks_ms, times_ms, strict=True))
    days = [datetime.fromtimestamp(tick_ms / 1_000, noon.tzinfo).date() for tick_ms in sorted(set(ticks_ms))]
    assert days == [noon.date() + timedelta(days=1), noon.date() + timedelta(days=2)]


@pytest.mark.parametrize(
    ("cron", "hours"), [("@hourly", 1), ("@daily", 24), ("@weekly", 72), ("@monthly", 31 * 24), ("@yearly", 365 * 24)]
)
def test_named_schedule_ticks_when_its_period_begins(cron: str, hours: int) -> None:
    assert next_tick_ms(cron, "UTC", 0) == hours * 3_600_000  # 1970 began on a Thursday
