"""Applies a user's rights on single tenants to the rows of a request, and to a page of changes (rule 123)."""

from collections.abc import Callable
from itertools import compress

from msgspec.structs import replace

from zkv.core.access.rules import Right
from zkv.core.access.tenant_rights import Stored, TenantRights
from zkv.core.formats import apps
from zkv.core.node.app_rights.row_needs import Forbidden, RowNeeds
from zkv.core.node.changefeeds.timed_page import wanted_by
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.changefeed.timed_messages import TimedChanges
from zkv.core.shardmap.partitioner import after_prefix


class TenantNeeds(RowNeeds):
    """Leaves out the reads that the `rights` permit. All else is forbidden, unless the user also `has_databases`."""

    def __init__(
        self, stored: Callable[[bytes], bytes], rights: TenantRights, served: Stored, *, has_databases: bool
    ) -> None:
        super().__init__(stored)
        self._rights = rights
        self._served = served
        self._has_databases = has_databases

    def key(self, right: Right, key: bytes) -> None:
        """See `RowNeeds`."""
        if right is not Right.READ or not self._rights.has_key(key, self._served):
            self._require_databases()
            super().key(right, key)

    def range(self, start: bytes, end: bytes) -> None:
        """See `RowNeeds`."""
        prefix = self._rights.prefix_of_range(start, self._served)
        if not prefix or not b"" < end <= after_prefix(prefix):
            self._require_databases()
            super().range(start, end)

    def changes(self, prefix: bytes) -> None:
        """See `RowNeeds`."""
        if not self._rights.may_follow(prefix, self._served):
            self._require_databases()
            super().changes(prefix)

    def _require_databases(self) -> None:
        if not self._has_databases:
            raise Forbidden(
                "read anything but the documents of its tenants (such a right ends with a drop or a restore)"
            )


def shown_page(group: ReadChanges, page: Changes, rights: TenantRights, may_read_app: Callable[[str], bool]) -> Changes:
    """Leave out the changes in apps that the user may read neither whole nor by its `rights`."""
    followed = set(wanted.prefixes) if (wanted := wanted_by(group)) else {group.prefix}
    shown = [
        not (app := apps.app_of(key)) or rights.shows(key, value, followed) or may_read_app(app)
        for key, _, value in page.changes
    ]
    if all(shown):
        return page
    assert isinstance(page, TimedChanges), "such a user gets no other page with changes"
    return replace(page, changes=tuple(compress(page.changes, shown)), times=tuple(compress(page.times, shown)))
