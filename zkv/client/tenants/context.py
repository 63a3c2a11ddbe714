"""The tenant of the running code. Each part that is `per_tenant` gets it from `current_tenant`.

A context variable has the open blocks, so a task has those in which it was created, and a new thread has none.
A block holds until its exit. Code whose innermost block has ended has no tenant, and never that of an outer block.

A generator shares that variable with its consumer. So a block in a generator counts only while the generator's frame is
on the stack, whichever thread or task resumes it. A task that was created while such a block was open may belong to the
generator or to its consumer, and gets an error.
"""

import inspect
import sys
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from contextvars import ContextVar
from functools import wraps
from types import FrameType
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast
from uuid import UUID

from zkv import limits
from zkv.client import guards
from zkv.client.tenants.frames import frames_of_task, is_for_thread_pool, owning_generator
from zkv.client.thread_context import keep_from_threads
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats import tenants
from zkv.errors import InvalidRequest

if TYPE_CHECKING:  # bson is loaded at the first use
    from bson import ObjectId

TenantName: TypeAlias = "str | int | UUID | ObjectId"
Addresses: TypeAlias = Callable[[], Sequence[str]]
ENTRIES: Final = ContextVar[tuple["_Entry", ...]]("zkv.tenants", default=())  # the innermost is the last
_probe: Final = ContextVar[object]("zkv.tenants.probe")
_of_generators: Final[dict[FrameType, tuple["_Entry", ...]]] = {}  # their open blocks
_ALL_APPS: Final = ""
_HAS_ENDED: Final = ": the block in which this task or thread began has ended"
_NO_BLOCK: Final = nullcontext()
keep_from_threads(ENTRIES)


def name_text(name: TenantName) -> str:
    """Return the text of a tenant's name, so that 7 and "7" mean the same tenant. Raises InvalidRequest."""
    bson = sys.modules.get("bson")
    if isinstance(name, str):
        text = str.__str__(name)  # the value of a member of an enum
    elif isinstance(name, int) and not isinstance(name, bool):
        text = int.__repr__(name)
    elif isinstance(name, UUID) or (bson is not None and isinstance(name, bson.ObjectId)):
        text = str(name)
    else:
        raise InvalidRequest(f"the name of a tenant is a str, an int, a UUID or an ObjectId, not {type(name).__name__}")
    if not tenants.is_name(text):
        raise InvalidRequest(
            f"the name of a tenant has 1 to {limits.TENANT_NAME_BYTES_MAX} bytes of UTF-8: {text[:80]!r}"
        )
    return text


def is_per_tenant(option: object) -> bool:
    """Return the option `per_tenant`. Raises InvalidRequest."""
    if not isinstance(option, bool):
        raise InvalidRequest(f"per_tenant must be True or False, not {option!r}")
    return option


def current_tenant(app: str, part: str) -> Tenant:
    """Return the tenant of the running code. Raises InvalidRequest, which names the `part`, if it has none."""
    found = _resolve(app)
    if isinstance(found, Tenant):
        return found
    raise no_tenant(app, part)


def no_tenant(app: str, part: str) -> InvalidRequest:
    """The error for the use of a `part` without a tenant."""
    reason, advice = why_no_tenant(app), "use it inside `with app.tenant(name):`, in the same thread or task"
    if reason == _HAS_ENDED:
        advice = (
            "await the task inside the block, or open `with app.tenant(name):` in the task;"
            " zkv.ASGITenants covers the streams and background tasks of a request"
        )
    return InvalidRequest(f"{part} of app {app} is per_tenant, but no tenant is set{reason}", advice=advice)


def why_no_tenant(app: str) -> str:
    """Return what an error adds if a block may have been meant for the running code but does not cover it, else ""."""
    found = _resolve(app)
    return found if isinstance(found, str) else ""


def tenant_if_set(app: str) -> Tenant | None:
    """Return the tenant of the running code, if it has one."""
    found = _resolve(app)
    return found if isinstance(found, Tenant) else None


def only(tenant: Tenant | None) -> AbstractContextManager[None]:
    """Return a block with this tenant or with none, which also hides the tenants of other apps."""
    return Using(_ALL_APPS, tenant) if tenant is not None or ENTRIES.get() or _of_generators else _NO_BLOCK


def in_tenants_of_call[F: Callable[..., Coroutine[Any, Any, Any]]](method: F) -> F:
    """Decorate an async method: if it is called in blocks, it runs in their tenants, wherever it is awaited."""

    @wraps(method)
    async def run(of_call: set[Tenant], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        with ExitStack() as blocks:
            # The block of another task could end while the method runs.
            if _all_current() != of_call or not all(map(_Entry.began_here, ENTRIES.get())):
                blocks.enter_context(only(None))
                for tenant in of_call:
                    blocks.enter_context(Using(tenant.app, tenant))
            return await method(*args, **kwargs)

    @wraps(method)
    def begin(*args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        return run(_all_current(), args, kwargs) if ENTRIES.get() or _running() else method(*args, **kwargs)

    inspect.markcoroutinefunction(begin)
    return cast(F, begin)


def _all_current() -> set[Tenant]:
    """Return the tenants of the running code in all apps."""
    apps = {entry.tenant.app for entry in (*ENTRIES.get(), *_running()) if entry.tenant is not None}
    return {tenant for tenant in map(tenant_if_set, apps) if tenant is not None}


class _Entry:
    """One run of a `with` block that sets the tenant of an app.

    If the block is in a generator, `generator` is that frame, and each of its yields suspends the block. `inside` has
    the blocks of the generators that were running when this block began. This block takes precedence over them.
    `addresses` tells the cluster of the app that has made the block.
    """

    __slots__ = ("_token", "addresses", "app", "generator", "has_ended", "inside", "process", "tenant")

    def __init__(
        self, app: str, tenant: Tenant | None, generator: FrameType | None, addresses: Addresses | None = None
    ) -> None:
        self.addresses = addresses
        self.app = app
        self.tenant = tenant
        self.generator = generator
        self.inside = _running()
        self.process = guards.current_process()
        self.has_ended = False
        self._token = _probe.set(None)

    def began_here(self) -> bool:
        """Whether it began in the running context, and not in one of which this is a copy. Only a token can tell."""
        try:
            _probe.reset(self._token)
        except ValueError, RuntimeError:
            return False
        self._token = _probe.set(None)
        return True


def _running() -> Sequence[_Entry]:
    """List the blocks of the generators on the stack, from the innermost on."""
    if not _of_generators:
        return ()
    return [entry for frame in frames_of_task() for entry in reversed(_of_generators.get(frame, ()))]


def _resolve(app: str) -> Tenant | str:
    """Return the tenant, or else what an error adds about the reason."""
    running, apps = None, (app, _ALL_APPS)
    if _of_generators:
        running = next((one for one in _running() if one.app in apps), None)
    suspended: list[_Entry] = []
    for entry in reversed(ENTRIES.get()):
        if entry.app not in apps:
            continue
        if entry.generator is None:
            return _tenant_of(entry if running is None or running in entry.inside else running, app, suspended)
        if running is None:
            suspended.append(entry)
    return _tenant_of(running, app, suspended)


def _tenant_of(entry: _Entry | None, app: str, suspended: Sequence[_Entry]) -> Tenant | str:
    tenant = None if entry is None else entry.tenant
    for other in suspended:
        if tenant is None or (_database(other) != tenant.database and not other.began_here()):
            return ": a block in a generator covers neither its consumer, nor a task or thread that begins meanwhile"
    if entry is None or tenant is None or tenant.app != app:
        return ""
    if entry.process.is_forked_child:
        return ": a forked process does not inherit it"
    return _HAS_ENDED if entry.has_ended else tenant


def _database(entry: _Entry) -> str | None:
    return None if entry.tenant is None else entry.tenant.database


def tenants_in(entries: Sequence[_Entry]) -> object:
    """Return what a value of ENTRIES means for the code that runs with it. Equal blocks of two callers agree in it."""
    return [(one.app, _database(one), one.generator, one.has_ended) for one in entries]


class Using:
    """A block whose code runs in this tenant of the app, or with None in no tenant.

    Threads and tasks can be inside one block at once, and blocks can end in any order.
    """

    def __init__(self, app: str, tenant: Tenant | None, addresses: Addresses | None = None) -> None:
        self._addresses = addresses
        self._app = app
        self._tenant = tenant
        self._open: dict[_Entry, None] = {}

    def _tenant_for_entry(self) -> Tenant | None:
        return self._tenant

    def __enter__(self) -> None:
        caller = sys._getframe(1)
        if is_for_thread_pool(caller):
            what = "`with app.tenant(...)` would not cover the code after it, because a thread of a pool enters it"
            raise InvalidRequest(what, advice="with FastAPI, use a middleware or an `async def` dependency")
        entry = _Entry(self._app, self._tenant_for_entry(), owning_generator(caller), self._addresses)
        if ENTRIES.get() or entry.inside:
            _require_one_cluster(entry)
        self._open[entry] = None
        if entry.generator is not None:
            _of_generators[entry.generator] = (*_of_generators.get(entry.generator, ()), entry)
        ENTRIES.set((*_remaining(), entry))

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        generator = owning_generator(sys._getframe(1)) if _of_generators else None
        own = [one for one in _of_generators.get(generator, ()) if one in self._open] if generator else []
        own = own or [one for one in ENTRIES.get() if one in self._open and one.began_here()]
        if own:
            self._end(own[-1])
            ENTRIES.set(_remaining())
            return
        stranded = list(self._open)  # which of them was meant is unknown
        for entry in stranded:
            self._end(entry)
        if stranded and kind is None:
            what = "`with app.tenant(...)` has ended in another thread or task than the one in which it began"
            raise InvalidRequest(what, advice="enter and leave it in one function")

    def _end(self, entry: _Entry) -> None:
        entry.has_ended = True
        self._open.pop(entry, None)
        if entry.generator is not None:
            others = tuple(one for one in _of_generators.pop(entry.generator, ()) if one is not entry)
            if others:
                _of_generators[entry.generator] = others


def _require_one_cluster(entry: _Entry) -> None:
    """Parts find their block by the app's name. So the inner tenant would also replace that of the other cluster."""
    if entry.tenant is None or entry.addresses is None:
        return
    for outer in (*[one for one in ENTRIES.get() if one.generator is None], *entry.inside):
        if outer.app != entry.app or outer.has_ended or _database(outer) in (None, entry.tenant.database):
            continue
        if outer.addresses is not None and set(outer.addresses()).isdisjoint(entry.addresses()):
            what = f"two apps named {entry.app} have different addresses, and the inner block would cover both"
            raise InvalidRequest(what, advice="read in one block, and open the other one after it has ended")


def _remaining() -> tuple[_Entry, ...]:
    """Return the entries without the ended ones of this context.

    An ended one that a task has inherited stays, and replaces the earlier ones. So a chain of tasks collects none.
    """
    kept: list[_Entry] = []
    for entry in ENTRIES.get():
        if entry.has_ended and entry.began_here():
            continue
        if entry.has_ended and entry.generator is None:
            kept = [one for one in kept if one.app != entry.app]
        kept.append(entry)
    return tuple(kept)


class Resumed:
    """One block for code that runs in steps, such as a streamed response. Each `with` runs a step, until `end`.

    Between the steps, the caller has neither this block nor those that a step has left open.
    """

    def __init__(self, app: str, tenant: Tenant | None) -> None:
        self._entry = _Entry(app, tenant, None)
        self._own: tuple[_Entry, ...] = (self._entry,)
        self._outer: tuple[_Entry, ...] = ()

    def __enter__(self) -> None:
        self._outer = ENTRIES.get()
        ENTRIES.set((*self._outer, *self._own))

    def __exit__(self, *_: object) -> None:
        self._own = tuple(one for one in ENTRIES.get() if one not in self._outer)
        ENTRIES.set(self._outer)

    def end(self) -> None:
        """End the block, also for the tasks that began in it."""
        self._entry.has_ended = True


class TenantBlock(Using):
    """A block whose code runs in one tenant, or in none. `App.tenant` returns it. It can be used many times."""

    def __init__(self, app: str, name: "TenantName | None", addresses: Addresses | None = None) -> None:
        super().__init__(app, None, addresses)
        self._name = None if name is None else name_text(name)

    def _tenant_for_entry(self) -> Tenant | None:
        return None if self._name is None else Tenant(self._app, self._name)
