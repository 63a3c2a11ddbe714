"""Tests of the selection and order of faults."""

from itertools import islice
from random import Random

import pytest

from zkv.errors import InvalidRequest
from zkv.lab.chaos.fault_kinds import FAULTS, Needs
from zkv.lab.chaos.fault_schedule import fault_sequence, select_kinds


def test_sequence_repeats_no_kind_before_all_occurred() -> None:
    kinds = list(FAULTS)
    sequence = list(islice(fault_sequence(kinds, Random(1)), 2 * len(kinds)))
    assert sorted(sequence[: len(kinds)]) == sorted(sequence[len(kinds) :]) == sorted(kinds)
    assert sequence == list(islice(fault_sequence(kinds, Random(1)), 2 * len(kinds)))
    assert sequence != list(islice(fault_sequence(kinds, Random(2)), 2 * len(kinds)))


def test_impossible_kinds_are_skipped_with_the_reason() -> None:
    assert select_kinds((), set(Needs), {}) == (list(FAULTS), {})
    absent = {Needs.NETWORK: "no network", Needs.DISK: "no disk", Needs.PROCESSES: "not ours"}
    absent[Needs.GATEWAYS] = "no gateways"
    kinds, skipped = select_kinds((), {Needs.ADDRESS}, absent)
    assert kinds == ["split-and-merge", "garbage"]
    assert skipped["full-disk"] == "no disk"
    assert skipped["kill-all"] == "not ours"
    assert len(skipped) == len(FAULTS) - len(kinds)


def test_named_kinds_are_refused_if_none_is_possible() -> None:
    absent = {Needs.PROCESSES: "not ours"}
    with pytest.raises(InvalidRequest, match=r"kill-leader: not ours.*split-and-merge, garbage"):
        select_kinds(("kill-leader",), {Needs.ADDRESS}, absent)
    assert select_kinds(("kill-leader", "garbage"), {Needs.ADDRESS}, absent)[0] == ["garbage"]


def test_unknown_kind_is_rejected_with_the_valid_ones() -> None:
    with pytest.raises(InvalidRequest, match=r"kill-unknown.*kill-node"):
        select_kinds(("kill-unknown", "kill-node"), set(Needs), {})
