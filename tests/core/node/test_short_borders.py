"""An automatic split puts no whole key into the shard map, which each user can read."""

from random import Random

import pytest

from tests.core.node.sampled_loads import SHARD
from zkv.core.node.stats.load_split import READ
from zkv.core.node.stats.request_sampler import RequestSampler
from zkv.core.node.stats.short_borders import shortened
from zkv.core.node.stats.size_histogram import SizeHistogram


def by_load(keys: list[bytes], table: str, delimiter: bytes, cut: tuple[bytes, ...]) -> bytes:
    asked = RequestSampler()
    for key in keys * 2:
        asked.samples.lot(SHARD).add(key, key, key, READ, READ)
    asked.look({SHARD: 1})
    return asked.split_key(SHARD, table, delimiter, cut)[1]


def by_size(keys: list[bytes], table: str, delimiter: bytes, cut: tuple[bytes, ...]) -> bytes:
    histogram = SizeHistogram()
    for key in keys:
        histogram.add(key, 100)
    return histogram.middle(delimiter, cut, table)


@pytest.mark.parametrize("choose", [by_load, by_size])
@pytest.mark.parametrize(
    ("table", "prefix", "suffix", "delimiter", "cut"),
    [
        ("sessions", b"", b"", b"", ()),
        ("sessions", b"session:", b"", b"", ()),
        ("carts", b"", b"/item", b"/", ()),
        ("redis-0", b"01ab/h", b"", b"/", (b"01ab/",)),
        ("documents", b"1111000000000000/d", b"", b"/", (b"1111000000000000/",)),
    ],
)
def test_a_border_has_only_the_beginning_of_a_secret(choose, table, prefix, suffix, delimiter, cut) -> None:
    rng = Random(1)
    keys = [prefix + rng.randbytes(6).hex().encode() + suffix for _ in range(60)]
    border = choose(keys, table, delimiter, cut)
    assert len(prefix) < len(border) <= len(prefix) + 3
    assert 25 <= sum(key < border for key in keys) <= 35


@pytest.mark.parametrize(
    ("table", "previous", "key", "expected"),
    [
        ("t", b"ada@x.org", b"adam@x.org", b"adam"),
        ("t", b"ada", b"ada\0\0secret", b"ada\0\0s"),
        ("t", b"", b"secret", b"se"),
        ("t", b"\x11\xffa", b"\x12\x34secret", b"\x12\x34"),
        ("redis-0", b"00ff/ha", b"01ab/hsecret", b"01ab/"),
        ("documents", b"1111.a.q.mail/", b"1111.a.r.page/", b"1111.a.r.page/"),
    ],
)
def test_a_border_keeps_what_its_readers_need(table: str, previous: bytes, key: bytes, expected: bytes) -> None:
    assert shortened(key, previous, table) == expected
