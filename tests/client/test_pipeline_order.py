"""The calls of a pipeline on one key take effect in their order, and other calls overlap."""

from collections.abc import Callable

import pytest

import zkv
from zkv.client import pipeline
from zkv.client.future import ResultFuture, WakeupChain

Call = Callable[[zkv.Pipeline], object]


class Reply(ResultFuture):
    """A reply that arrives only when its caller waits for it."""

    def wait(self) -> None:
        if not self.is_done:
            self.set_result(None)


def in_flight(*calls: Call) -> list[int]:
    """Return how many earlier requests were unanswered when each call was sent."""
    replies, counts = [], []

    def ask(request, timeout_s):
        counts.append(sum(not one.is_done for one in replies))
        replies.append(Reply(WakeupChain(lambda: None)))
        return replies[-1]

    with zkv.Pipeline(ask) as many:
        for call in calls:
            call(many)
    return counts


READS: list[Call] = [
    lambda many: many.get("k"),
    lambda many: many.get_entry(b"k"),
    lambda many: many.mget(["a", "k"]),
    lambda many: many.receipt(zkv.requests.get("k")),
]
INCREMENTS: list[Call] = [lambda many: many.increment("k"), lambda many: many.increment("k", ttl_s=5)]
WRITES: list[Call] = [
    lambda many: many.put("k", "v"),
    lambda many: many.put(b"k", "v", ttl_s=5),
    lambda many: many.delete("k"),
    lambda many: many.expire("k", 5),
    lambda many: many.mput({"b": "v", "k": "v"}),
    lambda many: many.mdelete([*map(str, range(1_000)), "k"]),
]


def test_calls_on_one_key_overlap_only_as_reads_or_as_increments() -> None:
    for first in READS + INCREMENTS + WRITES:
        for second in READS + INCREMENTS + WRITES:
            overlaps = any(first in kind and second in kind for kind in (READS, INCREMENTS))
            assert in_flight(first, second) == [0, overlaps]


def test_other_keys_and_tables_and_appends_overlap() -> None:
    others = [lambda many: many.put("j", "v"), lambda many: many.put("k", "v", table="other")]
    assert in_flight(WRITES[0], *others, *[lambda many: many.append("k", "v")] * 2) == [0, 1, 2, 3, 4]


def test_call_that_has_waited_is_awaited_in_its_turn() -> None:
    assert in_flight(WRITES[0], READS[0], READS[0], WRITES[0], WRITES[0]) == [0, 0, 1, 0, 0]


def test_pipeline_forgets_its_keys_only_after_their_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pipeline, "KEYS_MAX", 2)
    puts = [lambda many, key=key: many.put(key, "v") for key in "abcdea"]
    assert in_flight(*puts) == [0, 1, 0, 1, 0, 1]
