"""Backups of several clusters in one location (rule 87). The jobs are played without clusters."""

import errno
from itertools import count
from types import SimpleNamespace

import pytest

from tests.backup.s3_mock import mock_s3  # noqa: F401
from tests.backup.saved import KEY, OTHER_KEY, TABLES
from zkv.backup.format import ArchivedRow, Header, Rows
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name, backups_in, log_prefix
from zkv.backup.owners import duties
from zkv.backup.owners.inventory import Inventory
from zkv.backup.owners.marks import Label, write_mark
from zkv.backup.restorable import Choice
from zkv.backup.retention import Policy, prune
from zkv.backup.saving import write_archive
from zkv.backup.stores import Directory
from zkv.core.shard.recovery import COUNTER_STEP
from zkv.errors import InvalidRequest

OLD, NEW, COPY = "a", "b", "c"
REAL = {"seed": 1, "order1": 5, "order2": 6}  # the version of each key
LATER = REAL | {"order2": 7, "order3": 8}
RESTORED = {key: version + 2 * COUNTER_STEP for key, version in REAL.items()}


class Place:
    """A location that gets one backup a day. `notes` has the lines of the last job or restore."""

    def __init__(self, path, keys=()):
        self.location, self.now_s, self.notes = open_location(str(path), keys), 0, []

    def unlabelled(self, rows, tables=TABLES):
        self.now_s += 86_400
        header = Header(self.now_s, max(rows.values(), default=0) + 1, tables)
        piece = Rows(0, tuple(ArchivedRow(key.encode(), b"", version, 0) for key, version in rows.items()))
        with self.location.writing(backup_name(self.now_s)) as file:
            write_archive(file, header, iter([piece]), lambda _: None)
        return backup_name(self.now_s)

    def job(self, cluster, rows, keep=1):
        label, self.notes = Label(backup_name(self.now_s + 86_400), cluster), []
        write_mark(self.location, label)
        self.unlabelled(rows)
        duties.after_backup(self.location, label, self.notes.append)
        prune(self.location, Policy(keep), self.now_s, saved=label.backup)
        return label.backup

    def restored_into(self, cluster):
        duties.after_restore(self.location, cluster, self.notes.append)

    def names(self):
        return [one.name for one in backups_in(self.location)]

    def restore(self):
        self.notes = []
        try:
            with Choice(self.location, None).backup(self.notes.append):
                return "noted" if self.notes else "silent"
        except InvalidRequest:
            return "refused"


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


@pytest.mark.parametrize("keys", [(), (KEY,)], ids=["plain", "encrypted"])
@pytest.mark.parametrize("is_labelled", [True, False])
@pytest.mark.parametrize("in_s3", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_rebuilt_cluster_owns_the_location_only_after_a_restore(request, tmp_path, in_s3, is_labelled, keys):
    if in_s3:
        request.getfixturevalue("mock_s3")
    place = Place("s3://bucket/zkv/" if in_s3 else tmp_path, keys)
    real = place.job(OLD, REAL) if is_labelled else place.unlabelled(REAL)
    place.job(NEW, {})
    assert [real, place.job(NEW, {})] == place.names()
    assert "--adopt" in place.notes[0]
    assert place.restore() == "refused"
    place.restored_into(NEW)
    assert place.restore() == "refused"  # the newest backup is still empty
    assert [real, place.job(NEW, RESTORED)] == place.names()
    assert place.notes == []
    assert place.restore() == "noted"


@pytest.mark.rule(87)
def test_prune_counts_each_cluster_apart(place):
    names = [place.job(cluster, REAL, keep=9) for cluster in (OLD, OLD, NEW, NEW)]
    assert prune(place.location, Policy(1), place.now_s).deleted == names[::2]


def test_restore_to_a_laptop_changes_nothing_for_the_owner(place):
    place.job(OLD, REAL)
    place.restored_into(COPY)
    assert Inventory(place.location).owner() == OLD
    place.job(OLD, LATER)
    assert (place.notes, place.restore(), len(place.location.list())) == ([], "silent", 2)


@pytest.mark.rule(87)
def test_copy_neither_keeps_the_location_nor_deletes_from_it(place):
    real = place.job(OLD, REAL)
    for _ in range(2):
        place.restored_into(COPY)
        place.job(COPY, RESTORED, keep=2)
        assert real in place.names()
        real = place.job(OLD, REAL)
        assert place.notes == []
    place.restored_into(COPY)
    place.job(COPY, RESTORED, keep=2)
    assert place.restore() == "refused"


def test_two_clusters_hand_the_location_back_and_forth(place):
    place.job(OLD, REAL)
    for cluster in (NEW, OLD, NEW, OLD, NEW):
        place.restored_into(cluster)
        place.job(cluster, RESTORED, keep=7)
        assert (place.notes, place.restore()) == ([], "noted")


def test_job_tells_of_backups_that_pile_up_if_its_cluster_is_recreated_each_day(place):
    place.job(OLD, REAL)
    for cluster in "123":
        place.restored_into(cluster)
        place.job(cluster, RESTORED)
    assert "3 backups of other clusters" in "".join(place.notes)
    assert place.restore() == "noted"


def test_refusal_does_not_recommend_the_oldest_of_several_clusters(place):
    place.unlabelled(REAL)
    place.unlabelled(RESTORED)
    place.job(NEW, {})
    with pytest.raises(InvalidRequest) as raised, Choice(place.location, None).backup(place.notes.append):
        pass
    assert "--cluster ID" in raised.value.advice


def test_option_adopts_for_good_and_deletes_nothing(place):
    place.job(OLD, REAL)
    duties.adopt(place.location, NEW, place.now_s + 1)
    place.job(NEW, {})
    assert [place.job(OLD, REAL), place.job(NEW, {})] == place.names()
    assert (place.notes, place.restore()) == ([], "noted")


def test_cluster_that_was_restored_without_the_right_to_write_goes_on(place, monkeypatch):
    def refuse(store, name):
        raise OSError(errno.EROFS, "read-only")

    place.job(OLD, REAL)
    with monkeypatch.context() as patch:
        patch.setattr(Directory, "create", refuse)
        place.restored_into(NEW)
    assert "is not adopted: read-only" in place.notes[0]
    place.job(NEW, RESTORED)
    assert place.restore() == "noted"


@pytest.mark.parametrize("rows", [LATER, LATER | {"order2": 2 * COUNTER_STEP}], ids=["later", "recovered"])
def test_own_unlabelled_backups_expire(place, rows):
    names = [place.unlabelled(one) for one in ({}, REAL, LATER)]
    place.location.keys = (KEY,)
    assert [names[-1], place.job(OLD, rows, keep=2)] == place.names()
    assert (place.notes, place.restore()) == ([], "silent")


@pytest.mark.parametrize("rows", [{"seed": 1}, {"seed": 1, "x": 99}, REAL | {"order1": 2, "x": 99}, RESTORED])
def test_unlabelled_backup_outlasts_another_cluster_with_rows(place, rows):
    assert [place.unlabelled(REAL), place.job(NEW, rows)] == place.names()
    assert place.restore() != "silent"


@pytest.mark.parametrize("products", [10, 2_000])
def test_unlabelled_backup_outlasts_a_cluster_that_has_loaded_the_same_first_data(place, products):
    catalogue = {f"product{number}": number for number in range(products)}
    orders = {f"order{number}": number for number in range(products // 5)}
    assert [place.unlabelled(catalogue | orders), place.job(NEW, catalogue)] == place.names()
    assert place.restore() != "silent"
    assert [place.job(OLD, catalogue | orders)] == place.names()[1:]


def test_unlabelled_backup_outlasts_a_cluster_with_another_key(tmp_path):
    place = Place(tmp_path, [KEY])
    real = place.unlabelled(REAL)
    place.location.keys = [OTHER_KEY]
    assert [real, place.job(NEW, {})] == place.names()
    assert place.restore() == "refused"


def test_real_backup_is_found_among_unlabelled_empty_ones(place):
    real, first, _ = [place.unlabelled(rows) for rows in (REAL, {}, {})]
    assert place.restore() == "refused"
    assert prune(place.location, Policy(1), place.now_s).deleted == [first]
    assert [real, place.job(NEW, {})] == place.names()


@pytest.mark.parametrize(("rows", "result"), [({"seed": 1}, "noted"), ({"other": 1}, "refused")])
def test_dropped_table_explains_lower_versions_if_other_rows_have_stayed(place, rows, result):
    place.unlabelled(REAL)
    place.unlabelled(rows, TABLES[:1])
    assert place.restore() == result


def test_empty_backup_with_a_log_of_an_unknown_cluster_stays(place):
    real = place.unlabelled({})
    with place.location.writing(f"{log_prefix(real)}1") as file:
        file.write(b"changes")
    place.job(NEW, {})
    assert real in Inventory(place.location).of_others(NEW)


def test_two_clusters_do_not_take_one_name(place, monkeypatch):
    times = iter([5, 5, 6])
    monkeypatch.setattr(duties, "time", SimpleNamespace(time=lambda: next(times), sleep=lambda _: None))
    assert [duties.reserve_name(place.location, cluster, ()) for cluster in (OLD, NEW)] == [5, 6]
    assert len(Inventory(place.location).labels) == 2


@pytest.mark.parametrize("step", range(5))
def test_job_that_dies_before_any_change_of_a_file_leaves_the_owner_its_backup(place, monkeypatch, step):
    def dying(method):
        def call(store, name):
            if next(steps) == step:
                raise SystemExit
            return method(store, name)

        return call

    real, steps = place.job(OLD, REAL), count()
    log = log_prefix(place.job(NEW, {}))
    with place.location.writing(f"{log}1") as file:
        file.write(b"changes")
    with place.location.writing(f"{log_prefix(backup_name(place.now_s + 86_400))}1") as file:
        file.write(b"changes")
    with monkeypatch.context() as patch:
        patch.setattr(Directory, "create", dying(Directory.create))
        patch.setattr(Directory, "delete", dying(Directory.delete))
        with pytest.raises(SystemExit):
            place.job(NEW, {})
    assert place.restore() == "refused"
    place.job(NEW, {})
    assert real in place.names()
    assert step < 2 or place.location.list(log) == []
