"""A replica's memory of deletions never hides one, and has a bounded size (rule 88)."""

from random import Random

import pytest

from zkv import limits
from zkv.core.shard.recent_deletions import RecentDeletions

KEYS = [bytes([letter]) for letter in b"abcdefghijkl"]


@pytest.mark.parametrize("size", [0, 300, 800, 100_000])
@pytest.mark.parametrize("seed", range(5))
def test_deletion_is_newer_than_all_earlier_stamps(seed: int, size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECENT_DELETION_BYTES", size)
    rng, version, deletions = Random(seed), 10, RecentDeletions(1, 10)
    deleted_at, stamps = dict.fromkeys(KEYS, version), []
    for _ in range(100):
        for _ in range(rng.randrange(3)):
            keys, version = rng.sample(KEYS, rng.randrange(4)), version + rng.randint(1, 3)
            deletions.add(keys)
            deleted_at |= dict.fromkeys(keys, version)
        keys, (start, end) = rng.sample(KEYS, 2), sorted(rng.sample(KEYS, 2))
        end = rng.choice([end, end, b""])
        inside = [key for key in KEYS if start <= key < (end or b"z")]
        stamps.append(deletions.stamp(version, 0).version)
        for since, absent in ((deletions.last_of(keys), keys), (deletions.last_in(start, end), inside)):
            last = max(map(deleted_at.get, absent))
            accepted, right = {one for one in stamps if since <= one}, {one for one in stamps if last <= one}
            assert {version} <= accepted <= right
            assert accepted == right or size < 100_000


def test_only_the_latest_deletions_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECENT_DELETION_BYTES", 10_000)
    deletions = RecentDeletions(1, 0)
    for version in range(1, 1_001):
        deletions.add([b"%0100d" % version])
        deletions.stamp(version, 0)
    assert 900 < deletions.last_of([b"%0100d" % 1]) == deletions.last_of([b"never"]) < 990
    assert deletions.last_of([b"%0100d" % 995]) == 995
