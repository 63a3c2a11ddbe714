"""The ticks of a cron expression. They follow from the arguments: this module reads no clock."""

from datetime import UTC, datetime
from math import inf
from typing import Final

from zkv.errors import InvalidRequest

_NAMED: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def next_tick_ms(cron: str, timezone: str, after_ms: int) -> float:
    """Return the first tick after a time of day, or infinity if there is none. Raises InvalidRequest.

    A time that daylight saving skips ticks right after the change. A time that it repeats ticks once.
    """
    from zoneinfo import ZoneInfo  # only programs with schedules load these

    from cronsim import CronSim, CronSimError

    try:
        zone = UTC if timezone == "UTC" else ZoneInfo(timezone)
    except (KeyError, ValueError, OSError) as error:
        advice = 'use a name such as "Europe/Madrid"; a system without time zones needs `pip install tzdata`'
        raise InvalidRequest(f"the time zone {timezone!r} is unknown", advice=advice) from error
    fields, second = _NAMED.get(cron, cron).split(), 0
    if len(fields) == 6 and fields[0].isdecimal() and int(fields[0]) < 60:
        second = int(fields.pop(0))  # cronsim applies the rules of daylight saving only to five fields
    try:
        ticks = CronSim(" ".join(fields), datetime.fromtimestamp(after_ms // 1_000 - second, zone))
    except CronSimError as error:
        advice = f'write five fields, such as "0 3 * * *", six with the seconds first, or one of {", ".join(_NAMED)}'
        raise InvalidRequest(f"cron={cron!r} is invalid: {error}", advice=advice) from error
    for tick in ticks:
        tick_ms = (int(tick.timestamp()) + second) * 1_000
        if tick_ms > after_ms:  # in a repeated hour, cronsim begins with the ticks of its first pass
            return tick_ms
    return inf


def last_tick_ms(cron: str, timezone: str, tick_ms: int, until_ms: int) -> int:
    """Return the last tick up to `until_ms`. It bisects from the earlier `tick_ms`, so a long outage costs little."""
    while next_tick_ms(cron, timezone, tick_ms) <= until_ms:
        middle_ms = (tick_ms + until_ms) // 2
        if (later_ms := next_tick_ms(cron, timezone, middle_ms)) <= until_ms:
            tick_ms = int(later_ms)
        else:
            until_ms = middle_ms
    return tick_ms
