"""Forms the events about tenants, and decides which access is the first in its hour. Nodes and gateways share it."""

import re
from collections.abc import Callable, Hashable
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from zkv.core.formats import apps, tenants
from zkv.core.node.audit.reach import BEFORE_APP, EVERY
from zkv.core.protocol.audit_events import Outcome
from zkv.core.shard.atomic_batch import CHANGING_ROWS, AtomicOperation, DeleteOnward
from zkv.core.shard.commands import Delete

HOUR_S: Final = 3_600
KEPT_MAX: Final = 50_000  # accesses. A forgotten one is logged again, so the limit loses no event.
_BEFORE_ROWS: Final = re.compile(rb"[0-9a-f]{%d}\.[^.]+\.(?:c(?:\./?)?)?" % apps.DIGITS)


class Write(Protocol):
    """Writes an event to the audit log."""

    def __call__(self, event: str, user: str, source: str, **fields: object) -> None: ...


class Actor(NamedTuple):
    """Who sends a request. `purpose` is the client's claim, and `via` the node that has forwarded the request."""

    user: str
    host: str
    purpose: str = ""
    via: str = ""


class Target(NamedTuple):
    """A tenant. An empty field is unknown, and a target without `name` and `id` stands for all tenants."""

    app: str = ""
    name: str = ""
    id: str = ""


class Change(NamedTuple):
    """An operation on the tenant row `key`. `wanted` is the ID that the row has afterwards, or ""."""

    key: bytes
    action: str
    target: Target
    wanted: str


class TenantLog:
    """Passes events to `write`. `clock` returns seconds."""

    def __init__(self, write: Write, clock: Callable[[], float]) -> None:
        self._write = write
        self._clock = clock
        self._due_s: dict[Hashable, float] = {}  # when each access is logged again, the earliest first

    def is_due(self, access: Hashable) -> bool:
        """Whether `remember` has not had this access within the last hour."""
        return access not in self._due_s or self._due_s[access] <= self._clock()

    def remember(self, access: Hashable) -> None:
        """Begin the hour of an access."""
        self._due_s.pop(access, None)
        if len(self._due_s) >= KEPT_MAX:
            self._due_s = dict(list(self._due_s.items())[KEPT_MAX // 2 :])
        self._due_s[access] = self._clock() + HOUR_S

    def access(
        self, actor: Actor, subject: bytes, outcome: Outcome, name: Callable[[bytes], str] | None = None
    ) -> None:
        """Log an access to a subject of `Reach`, if it is due. `name` finds the name for a `data_prefix`."""
        if self.is_due(access := (actor, subject, outcome)):
            self.remember(access)
            target = target_of(subject)
            self.write(actor, "access", target._replace(name=name(subject)) if name and target.id else target, outcome)

    def write(self, actor: Actor, action: str, target: Target, outcome: Outcome) -> None:
        """Log an event."""
        known = {"app": target.app, "tenant": target.name, "tenant_id": target.id}
        known |= {"claimed_purpose": actor.purpose, "via": actor.via}
        fields: dict[str, object] = {} if target.name or target.id else {"all_tenants": True}
        fields |= {field: value for field, value in known.items() if value}
        self._write("tenant", actor.user, actor.host, action=action, outcome=outcome, **fields)


def target_of(subject: bytes) -> Target:
    """Return what a subject of `Reach` itself shows of its tenant."""
    if subject.startswith(EVERY):
        return Target(subject.removeprefix(EVERY).decode())
    name = tenants.in_catalogue(subject).removeprefix(tenants.TENANT_ROW).decode(errors="backslashreplace")
    return Target(apps.app_of(subject), name, tenants.id_in(subject))


def id_of(row: bytes) -> str:
    """Return the ID in the value of a tenant row, or "" for any other value."""
    with suppress(ValueError):
        return tenants.decode_record(row).id
    return ""


def change_in(operation: AtomicOperation, present_id: Callable[[bytes], str | None]) -> Change | None:
    """Return what an operation does to tenant rows, if anything.

    `present_id` returns the ID in a tenant row, "" if there is none, and None if the process cannot read it.
    """
    if type(operation) not in CHANGING_ROWS:
        return None
    key: bytes = getattr(operation, "key")  # noqa: B009  only a condition can lack it
    if isinstance(operation, DeleteOnward) and _can_begin_row(operation.prefix):
        return Change(key, "drop", Target(apps.app_of(operation.prefix)), "")
    if not tenants.is_row_key(key):
        return None
    present, value = present_id(key), getattr(operation, "value", None)
    target, wanted = target_of(key)._replace(id=present or ""), id_of(value) if type(value) is bytes else ""
    if isinstance(operation, Delete):
        return Change(key, "drop", target, "")
    if wanted and (present == "" or getattr(operation, "version", None) == 0):
        return Change(key, "create", target, wanted)
    return Change(key, "replace" if wanted and present and wanted != present else "change", target, wanted)


def _can_begin_row(prefix: bytes) -> bool:
    """Whether the key of a tenant row can begin with these bytes."""
    return tenants.is_row_key(prefix) or bool(BEFORE_APP.fullmatch(prefix) or _BEFORE_ROWS.fullmatch(prefix))
