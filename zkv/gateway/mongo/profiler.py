"""Records finished commands for `top`, `getLog` and `system.profile`, and decides which of them are slow."""

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

from zkv.gateway.mongo.activity import Activity
from zkv.gateway.mongo.call import Call
from zkv.gateway.mongo.command_descriptions import namespace_of
from zkv.gateway.mongo.profile_records import command_record, is_in_profile, statement_records
from zkv.net import machine

PROFILE_SLOW: Final = 1
PROFILE_ALL: Final = 2


def record_command(activity: Activity, call: Call, reply: Mapping[str, Any]) -> None:
    """Record a finished command if it is being profiled, or was slow and is sampled.

    A successful command on collections also counts in the totals of `top`.
    """
    seconds = machine.monotonic_s() - call.began_s
    if call.declared.is_on_data and reply["ok"]:
        activity.add_time((namespace_of(call), call.name), seconds)
    is_slow = seconds * 1_000 >= activity.slow_ms and not _waits(call) and activity.is_sampled()
    if is_slow or activity.levels:
        _record(activity, call, reply, seconds, is_slow=is_slow)


def _record(activity: Activity, call: Call, reply: Mapping[str, Any], seconds: float, *, is_slow: bool) -> None:
    level = activity.levels.get(call.database, 0) if is_in_profile(call) else 0
    is_profiled = level >= (PROFILE_SLOW if is_slow else PROFILE_ALL)
    if not is_slow and not is_profiled:
        return
    record = command_record(call, reply)
    record |= {"millis": int(seconds * 1_000), "ts": datetime.fromtimestamp(machine.wall_s(), UTC)}
    record["user"] = "" if call.peer.login is None else call.peer.login.user
    if is_slow:
        activity.slow.append(record)
        activity.logged += 1
    if is_profiled:
        activity.profiled.extend((call.database, entry) for entry in statement_records(call, reply, record))


def _waits(call: Call) -> bool:
    """Return whether the client has asked the command to wait for a change. Such a command is not slow."""
    return "maxAwaitTimeMS" in call.command or (call.name == "getMore" and "maxTimeMS" in call.command)
