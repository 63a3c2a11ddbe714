"""What an app does before its first request: it waits for the cluster, and creates its table if that is missing."""

import re
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Final

from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.request import AdminRequest
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.formats import apps
from zkv.errors import InvalidRequest, NoSuchTable, NotPossible, TableExists, ZkvError

_PAUSE_S: Final = 0.1
_FIRST_TABLE_MS: Final = 4_000  # longer than a new cluster waits for further nodes before it creates its first table


def require_app_name(name: str) -> None:
    """Raise InvalidRequest unless an app can have this name."""
    if not isinstance(name, str) or not re.fullmatch(apps.NAME_PATTERN, name):
        raise InvalidRequest(f'the name of an app has 1 to 63 ASCII letters, digits, "_" or "-", not {name!r}')


def create_documents_table(random: Callable[[], float]) -> AdminRequest[None]:
    """Build the request that creates the table of all apps and collections. It can fail with TableExists."""
    nonce = int(random() * 2**31) << 31 | int(random() * 2**31)
    return admin.create_table(apps.TABLE, nonce, partitioner="range", splits=apps.SPLITS, delimiter="/")


class AppStart:
    """The start of one app. Any number of callers can run `steps` at the same time."""

    def __init__(self, name: str, wait_s: Duration, clock: Callable[[], int], random: Callable[[], float]) -> None:
        require_app_name(name)
        self._wait_ms = seconds(wait_s, "wait_s") * 1_000
        if self._wait_ms < 0:
            raise InvalidRequest(f"wait_s must be at least 0, not {wait_s!r}")
        self._key = apps.result_key(name, b"")  # no row has it
        self._clock = clock
        self._random = random

    def steps(self) -> Steps[None]:
        """Return when the app's shard answers. After `wait_s`, raise the error of the last attempt."""
        began_ms = self._clock()
        end_ms = began_ms + self._wait_ms
        while True:
            try:
                return (yield from self._attempt(end_ms))
            except ZkvError as error:
                can_end = is_temporary(error) or isinstance(error, NoSuchTable | NotPossible)
                failure = error.with_effect("none")  # the caller's own request was not sent
                if not can_end:
                    raise failure from None
                if self._clock() >= end_ms:
                    waited_s = (self._clock() - began_ms) / 1_000
                    failure.what = f"the app has waited {waited_s:.1f} s for its cluster; last attempt: {error.what}"
                    failure.args = (failure.what,)
                    raise failure from None
            yield Pause(_PAUSE_S)

    def _attempt(self, end_ms: float) -> Steps[None]:
        with suppress(NoSuchTable):
            yield ops.get(self._key, table=apps.TABLE)
            return
        yield from self._await_first_nodes(end_ms)
        with suppress(TableExists):
            yield create_documents_table(self._random)
        yield ops.get(self._key, table=apps.TABLE)

    def _await_first_nodes(self, end_ms: float) -> Steps[None]:
        """Wait for the first table of a new cluster. An earlier one would begin with a single copy of its rows."""
        first_node_ms = inf
        while self._clock() < min(end_ms, first_node_ms + _FIRST_TABLE_MS):
            shard_map = yield from result_of(admin.shard_map())
            if shard_map.tables:
                return
            if shard_map.nodes:
                first_node_ms = min(first_node_ms, self._clock())
            yield Pause(_PAUSE_S)
