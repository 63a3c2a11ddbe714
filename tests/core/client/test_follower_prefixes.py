"""A follower that stops following keys forgets the changes that it has held back for them."""

from collections.abc import Iterator
from typing import Any

import pytest

from zkv.core.client.changefeeds.changefeed import ChangePage
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.client.steps import Steps
from zkv.core.shardmap.messages import Partitioner

pytestmark = pytest.mark.rule(112)


def answered(steps: Steps[Any], rounds: Iterator[list[tuple[bytes, int]]], resolved: Iterator[int]) -> Any:
    """Answer each request with the next changes, as their keys and times."""
    answer = None
    try:
        while True:
            window = steps.send(answer).items[0]
            changes = next(rounds, [])
            rows, times = tuple((key, 1, b"") for key, _ in changes), tuple((time, 1) for _, time in changes)
            page = ChangePage(rows, b"position", window.end, 1, Partitioner.RANGE, is_timed=True, times=times)
            answer = page._replace(start=window.start, resolved=next(resolved, 1_000))
    except StopIteration as end:
        return [change.key for change in end.value or ()]


def test_a_change_after_the_cut_does_not_outlast_its_prefix() -> None:
    follower = Follower(keep_s=1)
    answered(follower.follow([b"a/", b"b/"]), iter([]), iter([]))
    rounds = [[(b"a/d1", 33)], [(b"a/d2", 65), (b"b/d1", 65)]]
    assert answered(follower.refresh(), iter(rounds), iter([0])) == [b"a/d1"]
    for prefixes in ([b"a/"], [b"a/", b"b/"]):
        answered(follower.follow(prefixes), iter([]), iter([]))
    assert answered(follower.refresh(), iter([]), iter([])) == [b"a/d2"]
