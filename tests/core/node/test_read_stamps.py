"""The stamps of a leader's replies, on three nodes (rule 88)."""

from collections.abc import Callable
from itertools import count
from typing import Any

import pytest
from msgspec.structs import replace

from tests.core.node.merges import begin_merge, info_of
from tests.core.node.shard_clocks import batch, transfer_to
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import as_part
from zkv import limits
from zkv.core.node.transactions.read_stamps import stamped_page, stamped_reservation, stamped_values
from zkv.core.raft.messages import Entry, EntryKind
from zkv.core.shard.atomic_batch import AtomicOperation, DeleteOnward, PutWithTtl
from zkv.core.shard.commands import Delete, Page, Put, Written
from zkv.core.shard.grants.reservations import EndReservation, Reserved
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedRead, StampedReserve, StampedScan
from zkv.core.shard.transactions.records import CommitShard
from zkv.ids import TableId

pytestmark = pytest.mark.rule(88)

Form = Callable[[bytes], Group]


def read(key: bytes) -> StampedRead:
    return StampedRead(900, SHARD, 1, 5_000, False, (key,), True)


def scan(key: bytes) -> StampedScan:
    return StampedScan(900, SHARD, 1, 5_000, False, key, key + b"\xff", b"", 10, False, True)


def reserve(key: bytes) -> StampedReserve:
    return StampedReserve(900, SHARD, 1, 5_000, 1, 1, (key,), (), (), ())


def unreserved(key: bytes) -> StampedReserve:
    return replace(reserve(b"a"), unreserved=(key,))


each_form = pytest.mark.parametrize("form", [read, scan, reserve, unreserved])


class Shard:
    """A shard with the rows a, k1, k2 and z. `first` is the stamp of a transaction's first read."""

    def __init__(self) -> None:
        self.trio, self._numbers = Trio(), count(1, 10)
        self.write(*[Put(key, b"value") for key in (b"a", b"k1", b"k2", b"z")])
        self.first = self.ask(read(b"a")).stamp

    def ask(self, group: Group) -> Any:
        leader = self.trio.leader()
        range_version = info_of(self.trio, leader, SHARD).range_version
        (reply,) = self.trio.answer(leader, replace(group, range_version=range_version))
        if isinstance(reply, Reserved):
            self.trio.ask(leader, EndReservation(0, SHARD, range_version, 0, 1, b"", 0))
        return reply

    def write(self, *operations: AtomicOperation) -> None:
        assert isinstance(self.ask(batch(next(self._numbers), *operations)), Written)

    def was_absent(self, group: Group) -> bool:
        """Whether the reply proves that its gaps were there at the first read."""
        stamp = self.ask(group).stamp
        return stamp.epoch == self.first.epoch and stamp.absent_since <= self.first.version


@pytest.fixture
def shard() -> Shard:
    return Shard()


@each_form
def test_deletion_changes_only_its_own_gap(shard: Shard, form: Form) -> None:
    shard.write(Delete(b"k1"), Put(b"came", b""))
    shard.write(Delete(b"came"))
    assert [shard.was_absent(form(key)) for key in (b"k1", b"came", b"never")] == [False, False, True]
    shard.first = shard.ask(form(b"a")).stamp
    assert shard.was_absent(form(b"k1"))


@each_form
def test_forgotten_deletion_counts_for_every_gap(shard: Shard, form: Form, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECENT_DELETION_BYTES", 200)
    shard.write(Delete(b"k1"), Delete(b"k2"), Delete(b"z"))
    assert not any(shard.was_absent(form(key)) for key in (b"k1", b"k2", b"z", b"never"))


@pytest.mark.parametrize(("reverse", "deleted"), [(False, b"k2"), (True, b"k1")])
def test_page_is_stamped_for_the_range_that_it_covers(shard: Shard, reverse: bool, deleted: bytes) -> None:
    shard.write(Delete(deleted))
    whole = replace(scan(b""), reverse=reverse)
    assert shard.was_absent(replace(whole, limit=2))
    assert not shard.was_absent(whole)


@pytest.mark.parametrize("form", [read, scan])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_expired_row_is_a_new_gap(shard: Shard, form: Form, is_deleted: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not is_deleted:
        monkeypatch.setattr(limits, "EXPIRE_READ_BYTES", -1)
    shard.write(PutWithTtl(b"k1", b"", 200))
    shard.first = shard.ask(read(b"k1")).stamp
    shard.trio.pass_ms(2_000, step_ms=20)
    reply = shard.ask(form(b"k1"))
    assert not any(reply.rows)
    assert (reply.stamp.version > shard.first.version) == is_deleted
    assert not shard.was_absent(form(b"k1"))


@each_form
def test_deletion_of_a_range_is_a_new_gap(shard: Shard, form: Form, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RANGE_DELETION_BYTES_MIN", 0)
    shard.write(DeleteOnward(b"k1", prefix_bytes=1))
    assert shard.ask(read(b"k2")).rows == (None,)
    assert not shard.was_absent(form(b"k2"))


def test_split_and_merge_each_begin_an_epoch(shard: Shard) -> None:
    trio, leader = shard.trio, shard.trio.leader()
    trio.split(b"m")
    after_split = shard.ask(read(b"a")).stamp
    trio.pass_ms(100)
    begin_merge(trio, leader)
    trio.run(lambda: not info_of(trio, leader, SHARD).end)
    assert len({shard.first.epoch, after_split.epoch, shard.ask(read(b"z")).stamp.epoch}) == 3


@each_form
def test_deletion_under_another_leader_is_not_missed(shard: Shard, form: Form) -> None:
    leader = shard.trio.leader()
    transfer_to(shard.trio, shard.trio.others(leader)[0])
    shard.write(Delete(b"k1"))
    assert not shard.was_absent(form(b"k1"))
    transfer_to(shard.trio, leader)
    assert not shard.was_absent(form(b"k1"))


@each_form
def test_prepared_write_of_unknown_outcome_prevents_a_stamp(shard: Shard, form: Form) -> None:
    shard.ask(as_part(batch(50, Delete(b"k1")), commit_shard=CommitShard(TableId(9), b"", 60, 1)))
    assert shard.was_absent(form(b"never"))
    reply = shard.ask(replace(form(b"k1"), budget_ms=300))
    assert not getattr(reply, "rows", ())
    assert not hasattr(reply, "stamp")


@pytest.mark.parametrize("lease_reads", [True, False])
@each_form
def test_stamp_agrees_with_its_rows_in_each_turn_of_a_deletion(form: Form, lease_reads: bool) -> None:
    trio = Trio(lease_reads=lease_reads)
    leader = trio.leader()
    trio.answer(leader, batch(1, Put(b"k", b"value")))
    first = trio.answer(leader, read(b"k"))[0].stamp
    trio.queue(leader, batch(2, Delete(b"k")))
    for _ in range(12):
        trio.queue(leader, form(b"k"), read(b"k"))
        trio.turn()
    stamped = [reply for reply in trio.answers[leader] if getattr(reply, "stamp", None)]
    seen = {("value" in repr(one.rows), one.stamp.version, one.stamp.absent_since > first.version) for one in stamped}
    assert seen == {(True, first.version, False), (False, first.version + 1, True)}


def test_check_gets_versions_without_values(shard: Shard) -> None:
    version = unpack_row(shard.ask(read(b"a")).rows[0]).version
    assert unpack_row(shard.ask(replace(read(b"a"), has_values=False)).rows[0]) == (version, b"")
    assert shard.ask(replace(scan(b"a"), has_values=False)).rows == ((b"a", version, b""),)


def test_no_stamp_is_given_between_an_applied_deletion_and_the_end_of_its_turn(shard: Shard) -> None:
    host = shard.trio.machines[shard.trio.leader()].node.host
    machine = host.hosted[SHARD].machine
    entry = Entry(index=machine.applied.index + 1, term=machine.applied.term, kind=EntryKind.BATCH, payload=b"")
    machine.apply(entry, {}, (batch(50, Delete(b"k1")),))
    rows, page = machine.read((b"k1",)), Page(900, ((b"k1", 2, b"value"),), False, b"")
    assert rows != [None]
    assert stamped_values(host, machine, read(b"k1"), rows, hides_expired=False).stamp is None
    assert stamped_page(host, machine, scan(b"k1"), page, hides_expired=False).stamp is None
    assert type(stamped_reservation(host, machine, Reserved(900, True, ((b"k1", None),)))) is Reserved
