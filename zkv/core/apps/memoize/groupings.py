"""The rule for releases that give one function different options `group`.

A *grouping* has the parameters that form the groups of a function, and "" for the group of all its results. One row
without a TTL records the groupings of all releases. Each release stamps its results by that row, whatever its own
option, so the invalidations of the others reach them.

A hit does not read the row. A caller reads it after it has written its claim, and begins again if it has followed
another grouping. So only results and claims from before the row's last change can lack a group. A *sweep* deletes
those, and then notes that state of the row in a second one. Each invalidation of a group sweeps unless it finds that
note. The token of a generation begins with the *mark* of its parameter, so a stamp shows which groups it has.

The miss that changes the grouping sweeps at once. A migration adds to the row, and then sweeps too. A tenant has a note
of its own, which only its invalidations write.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple, TypeAlias

from zkv import limits
from zkv.core.apps.memoize.sources import is_token, read_rows, token_of, token_of_result
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps
from zkv.core.shard.key_layout import Row, unpack_row_with_ttl
from zkv.errors import ConditionFailed, OutOfDiskSpace, QuotaExceeded

Grouping: TypeAlias = tuple[str, ...]  # it is sorted, and empty for a function without groups
KEY_SUFFIX: Final = "#groups"
_NOTE_SUFFIX: Final = b"#swept"
_NOTE_TTL_S: Final = 30 * 86_400  # in a tenant, which can be dropped before the note is written
_MARK_BYTES: Final = 9  # of a token's 25; the others keep it unique
_STAMP: Final = re.compile(rb"\??(?:#[0-9a-f]{24})*")  # at the start of a claim or a result


class Groupings(NamedTuple):
    """The `key` of a function's row, the grouping of its option, and that by which a call has made its keys."""

    key: bytes
    declared: Grouping
    followed: Grouping


def is_grouping_key(key: bytes) -> bool:
    """Whether a key among the results of an app is that of a grouping."""
    return key.endswith(KEY_SUFFIX.encode() + b"/")


def mark_of(parameter: str) -> bytes:
    """Return the start of the tokens of this parameter's generations."""
    return token_of(parameter.encode())[:_MARK_BYTES]


def agreed_grouping(table: str, key: bytes, declared: Grouping) -> Steps[tuple[Grouping, bool]]:
    """Return the recorded grouping after adding the declared one to it, and whether that has changed the row."""
    while True:
        entry = yield from result_of(ops.get_entry(key, table=table))
        recorded = () if entry is None else _decoded(entry.value)
        both = tuple(sorted({*recorded, *declared}))
        if both == recorded:
            return both, False
        version = None if entry is None else entry.version
        with suppress(ConditionFailed):
            yield from result_of(ops.put(key, ",".join(both), table=table, if_version=version, if_absent=not version))
            return both, True


def record_groupings(declared: Mapping[bytes, Grouping], *, replaces: bool) -> Steps[None]:
    """Add the groupings of an app's functions to their rows, or let them replace those of other releases."""
    if replaces:
        puts = [ops.put(key, ",".join(one), table=apps.TABLE) for key, one in declared.items()]
        yield from concurrently([*map(result_of, puts)])
    else:
        yield from concurrently([agreed_grouping(apps.TABLE, key, one) for key, one in declared.items()])


def sweep(
    table: str,
    key: bytes,
    declared: Grouping,
    in_tenant: Callable[[bytes], bytes] | None = None,
    *,
    must_record: bool = False,
) -> Steps[None]:
    """Leave no result or claim that lacks a group of `declared`. Usually one read shows that none exists.

    `key` is that of the grouping, and `in_tenant` moves a key into the tenant that has the results. If a full table
    refuses the grouping, later results can lack the groups again. With `must_record`, that error is raised.
    """
    name, _, end = (key if in_tenant is None else in_tenant(key)).rpartition(KEY_SUFFIX.encode())
    note = name + _NOTE_SUFFIX + end
    while True:
        rows = yield from result_of(read_rows(table, (key, note)))
        row = _row_in(rows[key])
        if row is not None and {*declared} <= {*_decoded(row.value)}:
            break
        try:
            yield from agreed_grouping(table, key, declared)
        except QuotaExceeded, OutOfDiskSpace:
            if must_record:
                raise
            row = None
            break
    if row is None:
        yield from _drop_without_groups(table, name + b":", end, declared)
    elif (noted := _row_in(rows[note])) is None or noted.value != token_of_result(row):
        yield from _drop_without_groups(table, name + b":", end, _decoded(row.value))
        with suppress(QuotaExceeded, OutOfDiskSpace):
            yield ops.put(note, token_of_result(row), table=table, ttl_s=None if in_tenant is None else _NOTE_TTL_S)


def _drop_without_groups(table: str, prefix: bytes, end: bytes, grouping: Grouping) -> Steps[None]:
    """Each such row exists throughout the scan, so also that of a hash table finds it. A large value shows no stamp."""
    marks, of_call = [mark_of(name) for name in grouping], re.compile(re.escape(prefix) + b"[0-9a-f]{40}" + end)
    scan = Scan(table, prefix=prefix, page_size=limits.DELETED_PAGE_ROWS, headers=True)
    while (request := scan.next_request()) is not None:
        page = yield from result_of(request)
        scan.add_page(page)
        if keys := [key for key, _, value in page.rows if of_call.fullmatch(key) and _lacks_mark(value, marks)]:
            yield ops.mdelete(keys, table=table)


def _lacks_mark(row: object, marks: list[bytes]) -> bool:
    if not isinstance(row, bytes):
        return True
    stamp = _STAMP.match(row)
    return not (is_token(row) or (stamp is not None and all(mark in stamp[0] for mark in marks)))


def _row_in(stored: bytes | None) -> Row | None:
    return None if stored is None else unpack_row_with_ttl(stored)[0]


def _decoded(value: bytes) -> Grouping:
    return tuple(value.decode(errors="replace").split(","))
