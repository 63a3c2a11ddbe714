"""Cost follows the work: no count grows with what a cluster stores or has served, unless a reason is stated here.

The test counts reads, messages and memory in the simulator, and again with ten times the data, shards and clients.
"""

from functools import cache
from typing import NamedTuple

import pytest

from tests.growth.life import Sizes, measure
from tests.growth.meters import BYTES_READ, BYTES_SENT, MEMORY, MESSAGES, ROWS, TOMBSTONES

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]

# Each run multiplies two sizes. To find the cause of a failure, name only one.
STORED, LAYOUT, PAST = "rows+rows_with_ttl", "shards+tables", "closed_clients+finished_jobs"
# Timers and elections differ between two runs. So a count may be higher by a share, and by one of these amounts.
NOISE_SHARE = 0.2
NOISE = {ROWS: 10, TOMBSTONES: 30, BYTES_READ: 2_000, MESSAGES: 4, BYTES_SENT: 500, MEMORY: 0}
STARTS = ("absence of a node", "restart")
EVENTS = ("idle minute", "few writes", "change of leader", *STARTS)


class Growth(NamedTuple):
    """In these `steps`, counts may rise by the amounts in `each` for every further shard, row, client or job."""

    sizes: str
    steps: tuple[str, ...]
    each: dict[str, float]
    reason: str


CLEANER = "While a node stores changes for any changefeed, it can read the record of each replica every 5 s."
SESSIONS = "A replica passes its deleted sessions when it starts, until a compaction removes them."
EXPECTED = (
    Growth(LAYOUT, EVENTS, {MEMORY: 50_000}, "A shard has three replicas, and an entry in each shard map."),
    Growth(
        LAYOUT,
        ("change of leader", *STARTS),
        {ROWS: 50, BYTES_READ: 3_000, MESSAGES: 8, BYTES_SENT: 5_000},
        "Each replica loads its state, and each shard elects a leader and reports it.",
    ),
    Growth(LAYOUT, ("new client",), {BYTES_SENT: 100}, "A client fetches the shard map."),
    Growth(LAYOUT, ("idle minute",), {ROWS: 36, BYTES_READ: 3_600}, CLEANER),
    Growth(LAYOUT, ("few writes",), {ROWS: 9, BYTES_READ: 900}, CLEANER),
    Growth(LAYOUT, STARTS, {TOMBSTONES: 6}, SESSIONS),
    Growth(PAST, STARTS, {TOMBSTONES: 6}, SESSIONS),
    Growth(
        PAST,
        ("change of leader", "restart"),
        {TOMBSTONES: 1},
        "A new leader passes the deleted leases in the expiry index, which forgets them only after SCAN_TOMBSTONES.",
    ),
    Growth(
        PAST,
        ("idle minute",),
        {TOMBSTONES: 0.5},
        "The floor of the expiry index passes the deleted leases of the latest jobs once, when their time has come.",
    ),
    Growth(STORED, STARTS, {ROWS: 0.03}, "A replica loads its sample, which has one of several hundred rows."),
)

measure_once = cache(measure)


@pytest.mark.parametrize("sizes", [STORED, LAYOUT, PAST])
def test_no_count_grows_without_a_reason(sizes: str) -> None:
    small = Sizes()
    large = small._replace(**{name: 10 * getattr(small, name) for name in sizes.split("+")})
    before, grown = measure_once(small), []
    for step, counts in measure(large).items():
        for name, count in counts.items():
            each = sum(one.each.get(name, 0) for one in EXPECTED if sizes in one.sizes and step in one.steps)
            most = int(before[step][name] * (1 + NOISE_SHARE) + NOISE[name] + each * (sum(large) - sum(small)))
            grown += [f"{step}: {name} rose from {before[step][name]} to {count}, above {most}"] * (count > most)
    if grown:
        pytest.fail("\n".join(grown), pytrace=False)
