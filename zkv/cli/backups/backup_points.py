"""The command `zkv backups follow`, and what the other commands about backups need for points in time."""

import re
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta
from functools import partial
from typing import Annotated, Any, Final

import typer

import zkv
from zkv import limits
from zkv.backup.encryption import Keys, load_keys
from zkv.backup.interruptions import interrupted_when
from zkv.backup.last_success import reporting_failure
from zkv.backup.locations import Location, locate
from zkv.backup.points.chain_scrubber import BYTES_PER_S
from zkv.backup.points.follower import Follower, Settings
from zkv.backup.points.segment import Point
from zkv.backup.points.stored import timeline_of
from zkv.backup.points.timeline import NO_PARENT, Timeline, shown_time
from zkv.cli import options as o
from zkv.cli.backups import backup_options as b
from zkv.cli.render import note, print_json
from zkv.cli.units import Duration, duration_option, size_option
from zkv.core.protocol.backups import FAILED
from zkv.errors import InvalidRequest
from zkv.server.logs import is_stderr_the_journal

_COORDINATOR_S: Final = 5.0  # points need no coordinator, so they do not wait long for one
_EVERY_S_MIN: Final = 0.1


def follow(
    path: Annotated[str, typer.Argument(metavar="LOCATION", help="A directory, or s3://BUCKET/PREFIX/.")],
    every: Annotated[float, duration_option(help="The time between two points.")] = 5,
    full_every: Annotated[float, duration_option(help="The time between two full backups.")] = 86_400,
    keep_changes: Annotated[
        float, duration_option(help="How long shards keep changes. A longer pause needs a full backup.")
    ] = 3_600,
    scrub: Annotated[
        int, size_option(takes_off=True, help="Bytes per second at which it reads its files back, to find damage.")
    ] = BYTES_PER_S,
    keep: b.KeepOption = None,
    keep_for: b.KeepForOption = None,
    adopt: b.AdoptOption = False,
    processes: b.ProcessesOption = None,
    users: b.UsersOption = None,
    encryption_key: b.KeyOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = b.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Save all tables, and then their changes, until SIGTERM or Ctrl-C. `zkv restore --to` restores each point.

    After a restart, it continues with the changes since its last point. --json prints a line for each point.

    Example: zkv backups follow backups/ --keep-for 7d
    """
    if not _EVERY_S_MIN <= every <= full_every:
        raise InvalidRequest(f"--every must be at least {_EVERY_S_MIN:g}s, and at most --full-every")
    if not max(1, 2 * every) <= keep_changes <= limits.KEEP_CHANGES_MS_MAX / 1_000:
        most = limits.KEEP_CHANGES_MS_MAX // 86_400_000
        raise InvalidRequest(f"--keep-changes must be from 1s to {most}d, and at least twice --every")
    settings = Settings(
        every, full_every, keep_changes, b.policy_of(keep, keep_for), users is not False, timeout, adopt, scrub
    )._replace(connect=partial(zkv.connect, address, timeout_s=timeout), processes=processes)
    with reporting_failure(address, FAILED):
        _follow(_location(path, load_keys(encryption_key)), settings, address, as_json=as_json)


def _follow(location: Location, settings: Settings, address: str, *, as_json: bool) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    stopped = threading.Event()
    with suppress(KeyboardInterrupt), interrupted_when(stopped.is_set), ThreadPoolExecutor(1) as thread:
        try:
            with o.connected(address, _COORDINATOR_S) as client:
                Follower(client, location, settings, log_line, _print_point if as_json else lambda _: None).run(thread)
        finally:
            stopped.set()  # ends the thread's wait for the storage; closing the client ends its other waits


def log_line(line: str) -> None:
    """Print a message. Only problems begin with `zkv:`, so the journal gets the others with the priority `info`."""
    is_info = is_stderr_the_journal() and not line.startswith("zkv:")
    note(f"<6>{line}" if is_info else line)


def _print_point(point: Point) -> None:
    whole = sum([one.is_whole for _, shards in point.tables for one in shards])
    name = point.name
    print_json(
        {"point": shown_time(name.time_ms), "file": name.file, "full": name.parent == NO_PARENT, "whole_shards": whole}
    )
    sys.stdout.flush()


def show_ranges(timeline: Timeline) -> None:
    """Print the spans of time that continuous backups cover, the gaps between them, and the first missing file."""
    ranges = timeline.ranges()
    for place, one in enumerate(ranges):
        if place:
            print(f"gap of {(one.first_ms - ranges[place - 1].last_ms) / 1_000:,.0f} s")
        print(f"{b.counted(one.points, 'point')} from {one}")
    if missing := timeline.missing():
        print(f"some points cannot be restored: {missing}")


def described_log(location: Location, base: str) -> dict[str, Any]:
    """Return the fields of `zkv backups list --json` that describe the log of the backup `base`."""
    timeline = timeline_of(location, base)
    ranges = [
        {"from": shown_time(one.first_ms), "to": shown_time(one.last_ms), "points": one.points}
        for one in timeline.ranges()
    ]
    return {"ranges": ranges, "log_problem": timeline.missing()}


def parse_time(text: str, now: datetime) -> int:
    """Parse a time of day, an ISO time or `DURATION ago`, and return it in milliseconds since 1970.

    A time without a zone is local time, and a time without a date is on the day of `now`. Raises InvalidRequest if the
    text is no time, or if a change of the local clock repeats or skips it.
    """
    try:
        if found := re.fullmatch(r"(\S+) +ago", text):
            moment = now.astimezone(UTC) - timedelta(seconds=Duration(needs_unit=True)(found[1]))
        elif found := re.match(r"([0-9]{1,2}):", text):
            clock = time.fromisoformat(found[1].zfill(2) + text[found.end(1) :])
            moment = datetime.combine(now.astimezone(clock.tzinfo).date(), clock)
        else:
            moment = datetime.fromisoformat(text)
        epoch, unit = datetime.fromtimestamp(0, UTC), timedelta(milliseconds=1)
        first_ms, last_ms = sorted([(moment.replace(fold=fold).astimezone() - epoch) // unit for fold in (0, 1)])
    except (ValueError, OverflowError, typer.BadParameter) as error:
        advice = 'give one such as 14:05, 14:05:30 or 2026-12-26T14:05:00+01:00, "10m ago", or `latest`'
        raise InvalidRequest(f"{text!r} is not a time", advice=advice) from error
    if first_ms != last_ms:
        what = f"{text!r} is repeated or skipped by a change of the local clock"
        raise InvalidRequest(what, advice=f"give it with its zone: {shown_time(first_ms)} or {shown_time(last_ms)}")
    return first_ms


def _location(path: str, keys: Keys) -> Location:
    location, name = (None, path) if path == "-" else locate(path, keys)
    if location is None or name:
        raise not_a_location(path)
    return location


def not_a_location(path: str) -> InvalidRequest:
    """Return the error for a file or stdin in place of the location of a continuous backup."""
    advice = "give a directory that exists, or s3://BUCKET/PREFIX/"
    return InvalidRequest(f"{path} cannot have a continuous backup", advice=advice)
