"""Finds the tenants that a request to the table `documents` can read or change."""

import re
from operator import itemgetter
from typing import Final

from zkv.core.access.rules import Right
from zkv.core.formats import apps, tenants
from zkv.core.node.app_rights.request_needs import GROUPS, OPERATIONS
from zkv.core.node.app_rights.row_needs import Forbidden, RowNeeds
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import ReadGroup
from zkv.core.shard.request_groups import Group
from zkv.core.shardmap.partitioner import after_prefix

EVERY: Final = b"*"
_PREFIX_BYTES_MAX: Final = 100  # above the size of any `data_prefix`
_ROW_PATTERN: Final = tenants.CATALOGUE_PATTERN + tenants.TENANT_ROW + b".*"
_OF_TENANT: Final = re.compile(tenants.PREFIX_PATTERN + b"|" + _ROW_PATTERN, re.DOTALL)
_WHOLE: Final = itemgetter(0)
# What a `data_prefix` can begin with, before and after the end of its app's name.
BEFORE_APP: Final = re.compile(rb"[0-9a-f]{0,%d}(?:\.(?:%b)?)?" % (apps.DIGITS, apps.NAME_PATTERN.encode()))
_IN_APP: Final = re.compile(rb"([0-9a-f]{%d}\.[^.]+\.)(?:t(?:\.[0-9a-f]*)?)?" % apps.DIGITS)


class Reach(RowNeeds):
    """Collects `subjects` by the rules of `request_needs`, so that no kind of request is left out.

    A subject is the `data_prefix` of a tenant, the key of a tenant row, or EVERY, followed by the name of an app if the
    request stays within one. A listing of the tenant rows has no subject. `has_changes`: a tenant row can change.
    """

    def __init__(self) -> None:
        self.subjects: set[bytes] = set()
        self.has_changes = False

    def add_group(self, group: Group) -> None:
        """Add the rows of a request group. One that no right on an app permits, such as a backup, can reach all."""
        if isinstance(group, ReadGroup):  # as `key` for each of its keys, but faster
            self.subjects.update(map(_WHOLE, filter(None, map(_OF_TENANT.match, group.keys))))
            return
        try:
            GROUPS[type(group)](self, group)
        except Forbidden:
            self.subjects.add(EVERY)
            self.has_changes = True

    def add_operation(self, operation: AtomicOperation) -> None:
        """As `add_group`, for one operation of a write."""
        try:
            OPERATIONS[type(operation)](self, operation)
        except Forbidden:
            self.subjects.add(EVERY)

    def key(self, right: Right, key: bytes) -> None:
        if found := _OF_TENANT.match(key):
            self.subjects.add(found[0])

    def put(self, key: bytes, value: bytes | None = None) -> None:
        if found := _OF_TENANT.match(key):
            self.subjects.add(found[0])
            self.has_changes = self.has_changes or b"/" in found[0]

    def delete(self, key: bytes) -> None:
        self.put(key)

    def append(self, prefix: bytes) -> None:
        self.put(prefix)

    def prefix(self, right: Right, prefix: bytes) -> bytes:
        if own := tenants.data_prefix_of(prefix):
            self.subjects.add(own)
        elif BEFORE_APP.fullmatch(prefix):
            self.subjects.add(EVERY)
        elif (found := _IN_APP.fullmatch(prefix)) and (partition := apps.partition_of(found[1] + b"t.")):
            self.subjects.add(EVERY + apps.app_in(partition).encode())
        if right is Right.WRITE:
            self.has_changes = True
        return prefix

    def range(self, start: bytes, end: bytes) -> None:
        prefix = start.partition(b"/")[0][:_PREFIX_BYTES_MAX]
        while prefix and not end.startswith(prefix) and not b"" < end <= after_prefix(prefix):
            prefix = prefix[:-1]
        self.prefix(Right.READ, prefix)
