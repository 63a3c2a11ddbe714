"""The rule for releases that give one function different options `group`.

A *grouping* has the parameters that form the groups of a function, and "" for the group of all its results. One row
without a TTL records the groupings of all releases. Each release stamps its results by that row, whatever its own
option, so the invalidations of the others reach them.

A hit does not read the row. A caller reads it after it has written its claim, and begins again if it has followed
another grouping. A migration adds to the row before it deletes all results and claims. So each result that is left
follows the new grouping.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple, TypeAlias

from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps
from zkv.errors import ConditionFailed

Grouping: TypeAlias = tuple[str, ...]  # it is sorted, and empty for a function without groups
KEY_SUFFIX: Final = "#groups"


class Groupings(NamedTuple):
    """The `key` of a function's row, the grouping of its option, and that by which a call has made its keys."""

    key: bytes
    declared: Grouping
    followed: Grouping


def is_grouping_key(key: bytes) -> bool:
    """Whether a key among the results of an app is that of a grouping."""
    return key.endswith(KEY_SUFFIX.encode() + b"/")


def agreed_grouping(table: str, key: bytes, declared: Grouping) -> Steps[Grouping]:
    """Return the recorded grouping, after adding the declared one to it."""
    while True:
        row = yield from result_of(ops.get_entry(key, table=table))
        recorded = () if row is None else tuple(row.value.decode(errors="replace").split(","))
        both = tuple(sorted({*recorded, *declared}))
        if both == recorded:
            return both
        version = None if row is None else row.version
        with suppress(ConditionFailed):
            yield from result_of(ops.put(key, ",".join(both), table=table, if_version=version, if_absent=row is None))
            return both


def record_groupings(declared: Mapping[bytes, Grouping], *, replaces: bool) -> Steps[None]:
    """Add the groupings of an app's functions to their rows, or let them replace those of other releases."""
    if replaces:
        puts = [ops.put(key, ",".join(one), table=apps.TABLE) for key, one in declared.items()]
        yield from concurrently([*map(result_of, puts)])
    else:
        yield from concurrently([agreed_grouping(apps.TABLE, key, one) for key, one in declared.items()])
