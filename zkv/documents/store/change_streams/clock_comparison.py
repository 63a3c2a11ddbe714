"""Compares the clocks of the gateways, so that no stream begins at a time at which they differed too much.

While changes are kept, each gateway adds a reading of its clock to one shared row every 10 seconds. A gateway that
finds a reading in its own future has proof that a clock is wrong. A stored reading is up to 10 seconds old, so clocks
that pass this test differ by less than `SKEW_MS_MAX`, which the other rules about times allow for.

A gateway that is ahead finds only old readings. They prove nothing, because an outage has the same effect. The later
times are then refused for a short while, in which a gateway that lags can find the proof. A gateway can also end before
it reports a jump of its clock, so its times count only up to `SKEW_MS_MAX` after its last reading.

The readings also have the tags of the gateways, so that no two of them keep the same one.
"""

from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.change_streams.options import history_lost
from zkv.documents.store.changes.cluster_time import SKEW_MS_MAX, gateway_of, wall_ms
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.keys import CATALOGUE_CLOCKS, CATALOGUE_LAST_READINGS, CATALOGUE_WRONG_CLOCK
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import NoSuchTable

_DIFFERENCE_MS_MAX: Final = SKEW_MS_MAX // 2  # between a clock and the latest reading
_READING_KEPT_MS: Final = 600_000  # in the shared row
_TTL_MS: Final = round(KEEP_CHANGES_S * 1_000)


class _Reading(NamedTuple):
    process: int
    tag: int
    at_ms: int


class _Comparison(NamedTuple):
    """What a gateway has found, and the writes that tell the others.

    - `wrong_until_ms`: clocks have differed, so no time up to this one is reliable. It is 0 if they have not.
    - `unsure_after_ms`: later times are not reliable yet. It is 0 if they are.
    - `is_alone`: no other gateway runs, or has lately given out times.
    """

    wrong_until_ms: int
    unsure_after_ms: int
    is_alone: bool
    writes: list[PutWithTtl]


def compare_clocks(state: StoreState) -> Steps[bool]:
    """Store a reading of this process's clock and what it proves. Return whether it is the only clock in use."""
    with suppress(NoSuchTable):
        while True:
            comparison = yield from _compare(state)
            if (yield requests.write(comparison.writes)).failed is None:  # otherwise another gateway was first
                return comparison.is_alone
    return False


def require_reliable_time(state: StoreState, time: int) -> Steps[None]:
    """Raise DocumentError if the clocks of the gateways can have differed too much at this time or since."""
    comparison, time_ms = (yield from _compare(state)), wall_ms(time)
    if 0 < time_ms <= comparison.wrong_until_ms:
        raise history_lost(
            f"the clocks of the gateways have differed by more than {_DIFFERENCE_MS_MAX // 1_000} s; "
            "synchronize them, restart a gateway that was ahead, and use a resume token"
        )
    if 0 < comparison.unsure_after_ms < time_ms:
        raise history_lost("the clocks of the gateways have not been compared since that time; try again in a minute")
    if (tag := gateway_of(time)) and tag != state.catalogue.clock.plain_tag():
        (last,) = (yield from read_rows([_last_reading_key(tag)])).values()
        if last is None or time_ms > int(last.value) + SKEW_MS_MAX:
            raise history_lost(
                "the clocks of the gateways were not compared at that time, or no gateway has given out its increment; "
                "try again in a minute, or use a resume token"
            )


def _last_reading_key(tag: int) -> bytes:
    return CATALOGUE_LAST_READINGS + b"%d" % tag


def _compare(state: StoreState) -> Steps[_Comparison]:
    rows = yield from read_rows([CATALOGUE_CLOCKS, CATALOGUE_WRONG_CLOCK])
    shared, wrong, clock = rows[CATALOGUE_CLOCKS], rows[CATALOGUE_WRONG_CLOCK], state.catalogue.clock
    stored: dict[str, Any] = decode(shared.value) if shared else {"readings": [], "gap": [0, 0]}
    readings = [_Reading(*map(int, one)) for one in stored["readings"]]
    now_ms = clock.reading_ms(state.environment().now_ms)  # taken after the read, so it is later than all of these
    latest_ms = max([one.at_ms for one in readings], default=now_ms)

    wrong_until_ms = known_ms = int(wrong.value) if wrong else 0
    if latest_ms > now_ms + _DIFFERENCE_MS_MAX:
        wrong_until_ms = max(wrong_until_ms, latest_ms + SKEW_MS_MAX)
    if latest_ms < clock.unwatched_ms - _DIFFERENCE_MS_MAX:  # the first stream seems older than it can be
        wrong_until_ms = max(wrong_until_ms, now_ms - 1)
    writes = [PutWithTtl(CATALOGUE_WRONG_CLOCK, b"%d" % wrong_until_ms, _TTL_MS)] if wrong_until_ms > known_ms else []

    # A gap is a time without readings. It counts until the others have had time to see the reading that ends it.
    gap_start_ms, gap_end_ms = stored["gap"] if abs(now_ms - stored["gap"][1]) < SKEW_MS_MAX else (0, 0)
    if clock.has_others and latest_ms < now_ms - _DIFFERENCE_MS_MAX:
        gap_start_ms, gap_end_ms = gap_start_ms or latest_ms + _DIFFERENCE_MS_MAX, now_ms

    others = [one for one in readings if one.process != clock.process]
    own = _Reading(clock.process, clock.avoid_tags({one.tag for one in others}), now_ms)
    if own.tag != clock.unused_tag:  # a write of an earlier process with this tag can still commit
        (earlier,) = (yield from read_rows([_last_reading_key(own.tag)])).values()
        if earlier is None:
            clock.unused_tag = own.tag
    # A reading from the future is dropped too, so that it is proof only once.
    kept = [one for one in others if -_READING_KEPT_MS < one.at_ms - now_ms <= _DIFFERENCE_MS_MAX]
    value = encode({"readings": [list(one) for one in (own, *kept)], "gap": [gap_start_ms, gap_end_ms]})
    writes.append(PutWithTtl(CATALOGUE_CLOCKS, value, _TTL_MS, shared.version if shared else 0))
    writes.append(PutWithTtl(_last_reading_key(own.tag), b"%d" % now_ms, _TTL_MS))
    is_alone = not clock.has_others and all(one.at_ms < now_ms - SKEW_MS_MAX for one in others)
    return _Comparison(wrong_until_ms, gap_start_ms, is_alone, writes)
