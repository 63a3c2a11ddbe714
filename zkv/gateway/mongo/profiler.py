"""Records finished commands for `top`, `getLog` and `system.profile`, and decides which of them are slow."""

from collections import deque
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from zkv.documents.store.catalogue.index_usage import IndexUses
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.command_descriptions import namespace_of
from zkv.gateway.mongo.profile_records import command_record, is_in_profile, statement_records
from zkv.net import machine

if TYPE_CHECKING:
    from zkv.gateway.mongo.call import Call

PROFILE_SLOW: Final = 1
PROFILE_ALL: Final = 2


class Activity:
    """The records of the commands that this gateway has finished. They are bounded, and only in memory.

    Fields:

    - `slow_ms`, `sample_rate`: the duration from which a command is slow, and the share of slow ones to record.
    - `levels`: the profiling level of each database that is profiled.
    - `times`: `[count, seconds]` for each pair of a namespace and a command name.
    - `slow`: the records of the latest slow commands. `logged` counts all so far.
    - `profiled`: the latest entries of `system.profile`, each with its database.
    - `index_uses`: how often queries have used each index.
    """

    def __init__(self) -> None:
        self.slow_ms = limits.SLOW_MS
        self.sample_rate = 1.0
        self.levels: dict[str, int] = {}
        self.times: dict[tuple[str, str], list[float]] = {}
        self.slow: deque[dict[str, Any]] = deque(maxlen=limits.RECORDED_COMMANDS_MAX)
        self.logged = 0
        self.profiled: deque[tuple[str, dict[str, Any]]] = deque(maxlen=limits.RECORDED_COMMANDS_MAX)
        self.index_uses = IndexUses(lambda: machine.wall_s())

    def add(self, call: "Call", reply: Mapping[str, Any]) -> None:
        """Record a finished command if it is being profiled, or was slow and is sampled.

        A successful command on collections also counts in the totals of `top`.
        """
        seconds = machine.monotonic_s() - call.began_s
        if call.declared.is_on_data and reply["ok"]:
            self._add_time((namespace_of(call), call.name), seconds)
        is_slow = seconds * 1_000 >= self.slow_ms and not _waits(call) and self._is_sampled()
        if is_slow or self.levels:
            self._record(call, reply, seconds, is_slow=is_slow)

    def forget_profile(self, database: str) -> None:
        """Delete the profiled commands of a database."""
        self.profiled = deque((entry for entry in self.profiled if entry[0] != database), self.profiled.maxlen)

    def _add_time(self, key: tuple[str, str], seconds: float) -> None:
        total = self.times.get(key)
        if total is None:
            if len(self.times) >= limits.TOP_ROWS_MAX:
                del self.times[next(iter(self.times))]
            total = self.times[key] = [0, 0.0]
        total[0] += 1
        total[1] += seconds

    def _is_sampled(self) -> bool:
        return self.sample_rate >= 1 or machine.random() < self.sample_rate

    def _record(self, call: "Call", reply: Mapping[str, Any], seconds: float, *, is_slow: bool) -> None:
        level = self.levels.get(call.database, 0) if is_in_profile(call) else 0
        is_profiled = level >= (PROFILE_SLOW if is_slow else PROFILE_ALL)
        if not is_slow and not is_profiled:
            return
        record = command_record(call, reply)
        record |= {"millis": int(seconds * 1_000), "ts": datetime.fromtimestamp(machine.wall_s(), UTC)}
        record["user"] = "" if call.peer.login is None else call.peer.login.user
        if is_slow:
            self.slow.append(record)
            self.logged += 1
        if is_profiled:
            self.profiled.extend((call.database, entry) for entry in statement_records(call, reply, record))


def _waits(call: "Call") -> bool:
    """Return whether the client has asked the command to wait for a change. Such a command is not slow."""
    return "maxAwaitTimeMS" in call.command or (call.name == "getMore" and "maxTimeMS" in call.command)
