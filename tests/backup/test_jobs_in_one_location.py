"""No job deletes a backup that another job keeps (rule 100)."""

from pathlib import Path

import pytest

from tests.backup.saved import saved
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name, backups_in
from zkv.backup.owners.marks import Label, write_mark
from zkv.backup.retention import Policy, prune, record_policy

pytestmark = pytest.mark.rule(100)

HOUR_S = 3_600


class Jobs:
    def __init__(self, folder: Path) -> None:
        self.location = open_location(str(folder))

    def save(self, hour: int) -> str:
        name = backup_name(hour * HOUR_S)
        write_mark(self.location, Label(name, "1"))
        with self.location.writing(name) as file:
            file.write(saved())
        return name

    def run(self, hour: int, policy: Policy | None) -> None:
        record_policy(self.location, name := self.save(hour), policy)
        if policy is not None:
            prune(self.location, policy, hour * HOUR_S, saved=name)

    def hours(self) -> list[int]:
        return [one.created_s // HOUR_S for one in backups_in(self.location)]


@pytest.mark.parametrize(
    ("rare", "frequent", "left"),
    [
        (Policy(keep=3), Policy(keep=1), [4, 8, 12, 14]),
        (Policy(keep=2), Policy(keep=4), [8, 10, 11, 12, 13, 14]),
        (Policy(keep_for_s=7 * HOUR_S), Policy(keep=1), [8, 12, 14]),
        (None, Policy(keep=1), [0, 4, 8, 12, 14]),
    ],
)
def test_each_job_has_what_it_would_have_alone(
    tmp_path: Path, rare: Policy | None, frequent: Policy, left: list[int]
) -> None:
    jobs = Jobs(tmp_path)
    for hour in range(15):
        jobs.run(hour, frequent if hour % 4 else rare)
    assert jobs.hours() == left
    assert len(list(tmp_path.iterdir())) == 3 * len(left), "the marks go with their backups"


def test_backup_without_a_promise_stays_while_any_job_keeps_it(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    for hour in range(4):
        jobs.save(hour)
    jobs.run(4, Policy(keep=3))
    jobs.run(5, Policy(keep=1))
    assert jobs.hours() == [2, 3, 4, 5]
    jobs.run(6, Policy(keep=3))
    assert jobs.hours() == [3, 4, 5, 6]


def test_operator_deletes_what_a_former_retention_has_kept(tmp_path: Path) -> None:
    jobs = Jobs(tmp_path)
    for hour in range(4):
        jobs.run(hour, Policy(keep=7 if hour < 3 else 1))
    assert len(prune(jobs.location, Policy(keep=1), 0, saved=backup_name(3 * HOUR_S)).spared) == 3
    prune(jobs.location, Policy(keep=1), 0)
    assert jobs.hours() == [3]
