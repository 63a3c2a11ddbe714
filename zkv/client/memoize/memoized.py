"""Memoized functions of both clients. The rules are in `zkv.core.apps.memoize.entry` and `groups`."""

import inspect
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import cache, lru_cache, update_wrapper, wraps
from typing import TYPE_CHECKING, Any, Protocol, Self, TypeAlias, cast

from zkv.client.finished_protocol import known_finished
from zkv.client.locks.blocking import lock_owner
from zkv.client.memoize.enclosing import ENCLOSING, computing, may_claim, report_failure, report_result
from zkv.client.memoize.group_keys import GroupKeys
from zkv.client.memoize.keys import CallKeys
from zkv.client.memoize.labels import label_of, result_types, return_type
from zkv.client.memoize.signatures import without_local_cache
from zkv.client.renewal import AsyncRenewed, Renewed
from zkv.client.runners import run, run_async, run_to_end
from zkv.client.shared_methods import twin_of
from zkv.client.transactions.plain_writes import RUNS, outside_transaction, refuse_plain_write
from zkv.core.apps.memoize.deletion import drop_results
from zkv.core.apps.memoize.entry import Hit, MemoEntry, MemoPolicy, derived_in, hit_in, is_taken
from zkv.core.apps.memoize.groupings import Grouping, Groupings, sweep
from zkv.core.apps.memoize.groups import GroupedEntry, current_hit, stamp_in
from zkv.core.apps.memoize.sources import UNREADABLE, Keys, read_rows
from zkv.core.apps.tenants.tenant import Outdated, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.codecs.value_codec import AnyCodec, codec_for
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.tables import TableCodec
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.core.formats import apps
from zkv.core.shard.commands import Delete
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.errors import Conflict, InvalidRequest
from zkv.net.machine import now_ms

if TYPE_CHECKING:
    import asyncio

_Args: TypeAlias = tuple[object, ...]
_Kwargs: TypeAlias = dict[str, object]


class _Client(Protocol):
    """The methods of either client that a memoized function needs."""

    def ask(self, *args: Any, **options: Any) -> Any: ...
    def _prepared_read(self, *args: Any, **options: Any) -> Any: ...
    def get(self, *args: Any, **options: Any) -> Any: ...
    def delete(self, *args: Any, **options: Any) -> Any: ...


class MemoizedTransaction[**P]:
    """A memoized function in a transaction of either client. `Memoized.within` returns it."""

    def __init__(self, txn: TransactionWrites, table: str, keys: CallKeys, groups: GroupKeys | None = None) -> None:
        if not isinstance(txn, TransactionWrites):
            raise InvalidRequest(f"within needs a transaction, not {type(txn).__name__}")
        self._txn = txn
        self._table = table
        self._keys = keys
        self._groups = groups or GroupKeys(keys, None)

    def invalidate(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Drop the result for these arguments at the commit. This sends nothing, and is not awaited."""
        self._delete(*self._keys.to_invalidate(args, kwargs))

    def invalidate_group(self, value: object) -> None:
        """Drop the results of this group at the commit. See `Memoized.invalidate_group`."""
        self._delete_generation(self._groups.of_group(value))

    def invalidate_all(self) -> None:
        """Drop all results of the function at the commit. Raises InvalidRequest without the option `group`."""
        self._delete_generation(self._groups.of_all())

    def _delete_generation(self, keys: Keys) -> None:
        self._delete(*keys)
        use = b"%d %d" % (id(self._groups), self._place())  # a transaction sweeps each function once
        self._txn._buffer.write_timed(self._table, use, self._sweep, lambda *_: (), name=use, subject=None)

    def _place(self) -> int:
        return 0

    def _sweep(self) -> Steps[None]:
        own = self._groups.groupings
        return sweep(self._table, own.key, own.declared, must_record=True)

    def _delete(self, *keys: bytes) -> None:
        for key in keys:
            self._txn.delete(key, table=self._table)


class _Function[**P, R]:
    """The base of Memoized and AsyncMemoized, with all that sends no request."""

    _tenant: Tenant | None = None  # in which the function runs; a shared result must not depend on its caller's

    def __init__(
        self,
        client: _Client,
        codec: TableCodec[Any],
        policy: MemoPolicy,
        name: str | None,
        function: Callable[P, Any],
        *,
        app: str = "",
        ignore: Iterable[str] = (),
        group: str | bool | None = None,
    ) -> None:
        self._keys = CallKeys(function, name, app=app, ignore=ignore)
        self._groups = GroupKeys(self._keys, group)
        if inspect.iscoroutinefunction(function) != isinstance(self, AsyncMemoized):
            advice = "memoize an `async def` with an asyncio client, and any other function with a blocking client"
            raise InvalidRequest(f"this client cannot memoize {function!r}", advice=advice)
        self._client = client
        self._codec: TableCodec[R] = codec
        self._policy = policy
        self._function = without_local_cache(function)
        types = cache(lambda: result_types(function, codec.given))  # the module can define a type after the function
        self._label = lru_cache(256)(lambda form: label_of(types(), self._keys.state + form))
        self._old_label = lru_cache(256)(lambda form: label_of(types(), self._keys.old_state + form))
        update_wrapper(cast(Any, self), function, updated=())

    def within(self, txn: TransactionWrites) -> MemoizedTransaction[P]:
        """Return this function in a transaction: `page.within(txn).invalidate(7)`."""
        joined: MemoizedTransaction[P] = MemoizedTransaction(txn, self._codec.name, self._keys, self._groups)
        txn._admit(self._client.ask)
        return joined

    def _drop_all(self) -> Steps[None]:
        if self._groups.of_function:
            yield from self._drop_generation(self._groups.of_all())
        else:
            refuse_plain_write(self._client.ask)
            for prefix in self._keys.prefixes:
                yield from drop_results(self._codec.name, prefix, lambda key, _: self._keys.is_of_call(key))

    def _drop_generation(self, keys: Keys) -> Steps[None]:
        refuse_plain_write(self._client.ask)
        table, own = self._codec.name, self._groups.groupings
        deletions: list[Steps[Any]] = [result_of(ops.delete(key, table=table)) for key in keys]
        yield from concurrently([*deletions, sweep(table, own.key, own.declared)])

    def _keys_of(self, args: _Args, kwargs: _Kwargs, grouping: Grouping) -> tuple[Keys, Keys]:
        """Return the keys of a call, and those of its groups."""
        return self._keys.of_call(args, kwargs), self._groups.of_call(args, kwargs, grouping) if grouping else ()

    def _read(self, own: Keys, groups: Keys) -> Any:
        """Read a call's rows, or only the value of its single one. An enclosing function needs the version too."""
        keys = own + groups
        if keys[1:] or ENCLOSING.get():
            return self._client._prepared_read(read_rows(self._codec.name, keys))
        return self._client.get(keys[0], table=self._codec.name)

    def _found(self, own: Keys, groups: Keys, read: Any, form: str, taken: bytes) -> Hit[R] | MemoEntry[R] | None:
        """Return the result in what `_read` gave, or else the entry by which the call gets one.

        None: the call's row is taken. `taken` is that row, if the call has read its second one.
        """
        key, codec, policy, label = own[0], self._codec, self._policy, self._label(form)
        keys = key, *groups, *own[1:]
        if not isinstance(read, dict):
            if hit := hit_in(codec, key, read, b"", label):
                return hit
        elif not ENCLOSING.get() and (hit := current_hit(codec, keys, read, label)):  # `find` also gives the sources
            return hit
        row = (read[key] and unpack_row_with_ttl(read[key])[0].value) if isinstance(read, dict) else read
        if row and is_taken(row, label):
            stamp = None if ENCLOSING.get() else stamp_in(keys, read)
            return None if stamp is None else hit_in(codec, key, row, stamp, self._old_label(form))
        entry: MemoEntry[R]
        if isinstance(read, dict):
            entry = GroupedEntry(codec, keys, label, policy, now_ms, read, taken)
        else:
            entry = MemoEntry(codec, key, label, policy, now_ms)
        if row and not ENCLOSING.get() and (stamp := stamp_in(keys, read)) is not None:
            entry.derived = derived_in(row, stamp, label)
        if self._keys.unstored in own:
            what = "an argument cannot be part of a cache key"
            entry.refusal = InvalidRequest(what, advice="pass ignored arguments by keyword")
        return entry

    def _with_second_row(self, own: Keys, form: str) -> Keys:
        return self._keys.beside(own[0], self._label(form)), *own


class Memoized[**P, R](_Function[P, R]):
    """A function whose results all clients of the cluster share. `App.memoize` and `Table.memoize` make it."""

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        if RUNS.get():  # otherwise a miss could refuse the caller's transaction
            with outside_transaction():
                return self(*args, **kwargs)
        groupings = self._groups.groupings
        (own, groups), client = self._keys_of(args, kwargs, groupings.followed), self._client
        form, taken = self._keys.form(args, kwargs), b""
        try:
            while True:
                entry = self._found(own, groups, read := self._read(own, groups), form, taken)
                if not (entry is None or isinstance(entry, MemoEntry)):
                    return entry.value
                if entry is not None and (hit := self._later_hit(entry, groupings, args, kwargs, read)):
                    return hit.value
                if entry is not None and not entry.is_taken:
                    break
                own, taken = self._with_second_row(own, form), own[0]
            if entry.regrouped is not None:
                self._groups.follow(entry.regrouped)
                return self(*args, **kwargs)
            with _Claim(client.ask, entry) as claim, computing(entry, client.ask, self._tenant):
                return claim._run(entry.store(self._function(*args, **kwargs), known_finished(client.ask)))
        except BaseException as error:
            if not isinstance(error, Outdated):
                report_failure()
            raise

    def invalidate(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        """Drop the result for these arguments. No later call returns a result whose computation began before."""
        if len(keys := self._keys.to_invalidate(args, kwargs)) == 1:
            self._client.delete(keys[0], table=self._codec.name)
            return
        refuse_plain_write(self._client.ask)
        if self._keys.app:  # its rows are neighbours, and the calling thread itself sends a commit to one shard
            with suppress(Conflict):  # plain deletions wait for the locks of a transaction instead
                run(self._client.ask, result_of(commit_request((), [(apps.TABLE, Delete(key)) for key in keys])))
                return
        self._client.ask(ops.mdelete(keys, table=self._codec.name)).result()

    def invalidate_group(self, value: object) -> None:
        """Drop the results of all calls whose parameter `group` has this value, as `invalidate` drops one.

        This is one write. Raises InvalidRequest if the option `group` names no parameter.
        """
        run(self._client.ask, self._drop_generation(self._groups.of_group(value)))

    def invalidate_all(self, *, all_tenants: bool | None = None) -> None:
        """Drop all results of the function. With the option `group` this is one write, and otherwise a scan.

        Raises InvalidRequest in a hash table without that option. A function that is `per_tenant` needs either a
        current tenant or `all_tenants=True`, which drops its results in one tenant after the other.
        """
        run(self._client.ask, self._drop_all())

    def _later_hit(
        self, entry: MemoEntry[R], groupings: Groupings, args: _Args, kwargs: _Kwargs, read: object
    ) -> Hit[R] | None:
        """Return a result that the first read could not confirm or find, or None if this caller must compute it.

        A stored result counts if the data from which it was computed is unchanged. The read cache can answer that.
        Otherwise this waits for a caller that is computing the result.
        """
        client, hit, entry.groupings = self._client, None, groupings
        if (derived := entry.derived) is not None:
            with suppress(*UNREADABLE):
                hit = entry.derived_hit(derived, [client._prepared_read(one) for one in derived.reads()])
        if hit is None and may_claim(entry):
            entry.marks = self._groups.marks_of_call(args, kwargs, groupings.followed)
            if hit := run(client.ask, entry.find(lock_owner(), was_absent=read is None)):
                report_result(entry, client.ask)
        return hit


def refused_at_call[F: Callable[..., Awaitable[None]]](method: F) -> F:
    """Decorates an async invalidation: in the function of a transaction, the call itself raises InvalidRequest.

    `within(txn).invalidate` takes no `await`. So if a caller forgets `within`, the coroutine would never run.
    """

    @wraps(method)
    def begin(self: _Function[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        refuse_plain_write(self._client.ask)
        return method(self, *args, **kwargs)

    inspect.markcoroutinefunction(begin)
    return cast(F, begin)


@twin_of(Memoized)
class AsyncMemoized[**P, R](_Function[P, R]):
    """`Memoized` for asyncio. If the computing caller is cancelled, a waiting one takes over."""

    async def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        if RUNS.get():  # otherwise a miss could refuse the caller's transaction
            with outside_transaction():
                return await self(*args, **kwargs)
        groupings = self._groups.groupings
        (own, groups), client = self._keys_of(args, kwargs, groupings.followed), self._client
        form, taken = self._keys.form(args, kwargs), b""
        try:
            while True:
                entry = self._found(own, groups, read := await self._read(own, groups), form, taken)
                if not (entry is None or isinstance(entry, MemoEntry)):
                    return entry.value
                if entry is not None and (hit := await self._later_hit(entry, groupings, args, kwargs, read)):
                    return hit.value
                if entry is not None and not entry.is_taken:
                    break
                own, taken = self._with_second_row(own, form), own[0]
            if entry.regrouped is not None:
                self._groups.follow(entry.regrouped)
                return await self(*args, **kwargs)
            async with _AsyncClaim(client.ask, entry):
                with computing(entry, client.ask, self._tenant):
                    result = await self._function(*args, **kwargs)
                    return await run_async(client.ask, entry.store(result, known_finished(client.ask)))
        except BaseException as error:
            if not isinstance(error, Outdated):
                report_failure()
            raise

    @refused_at_call
    async def invalidate(self, /, *args: P.args, **kwargs: P.kwargs) -> None:
        keys, client, table = self._keys.to_invalidate(args, kwargs), self._client, self._codec.name
        await (client.ask(ops.mdelete(keys, table=table)) if keys[1:] else client.delete(keys[0], table=table))

    @refused_at_call
    async def invalidate_group(self, value: object) -> None:
        await run_async(self._client.ask, self._drop_generation(self._groups.of_group(value)))

    @refused_at_call
    async def invalidate_all(self, *, all_tenants: bool | None = None) -> None:
        await run_async(self._client.ask, self._drop_all())

    async def _later_hit(
        self, entry: MemoEntry[R], groupings: Groupings, args: _Args, kwargs: _Kwargs, read: object
    ) -> Hit[R] | None:
        client, hit, entry.groupings = self._client, None, groupings
        if (derived := entry.derived) is not None:
            with suppress(*UNREADABLE):
                hit = entry.derived_hit(derived, [await client._prepared_read(one) for one in derived.reads()])
        if hit is None and may_claim(entry):
            entry.marks = self._groups.marks_of_call(args, kwargs, groupings.followed)
            if hit := await self._find(entry, was_absent=read is None):
                report_result(entry, client.ask)
        return hit

    def _find(self, entry: MemoEntry[R], *, was_absent: bool) -> Awaitable[Hit[R] | None]:
        async def undo(finding: "asyncio.Task[Hit[R] | None]") -> None:
            entry.call.is_abandoned = True
            if entry.call.is_waiting:
                finding.cancel()
            await finding
            await run_async(self._client.ask, entry.leave(None))

        return run_to_end(self._client.ask, entry.find(lock_owner(), was_absent=was_absent), undo=undo)


class _Claim(Renewed):
    def __enter__(self) -> Self:
        if self._held.is_held:
            self._begin_renewal()
        return self


class _AsyncClaim(AsyncRenewed):
    async def __aenter__(self) -> None:
        if self._held.is_held:
            self._begin_renewal()


def needs_options[**P, R](memoize: Callable[P, R]) -> Callable[P, R]:
    """Let a method `memoize` raise InvalidRequest if it is used without parentheses, or without `ttl_s=`."""

    @wraps(memoize)
    def checked(*args: P.args, **options: P.kwargs) -> R:
        if len(args) > 1 or "ttl_s" not in options:
            raise InvalidRequest("memoize needs ttl_s, and takes only keywords", advice="write `memoize(ttl_s=60)`")
        return memoize(*args, **options)

    return checked


def result_codec(function: Callable[..., Any], given: AnyCodec | None) -> TableCodec[Any]:
    """Return the codec for the results of an app's function: the given one, or else that of its return annotation."""
    if given is not None:
        return TableCodec(apps.TABLE, given)
    try:
        return TableCodec(apps.TABLE, codec_for(return_type(function)))
    except (NameError, AttributeError, InvalidRequest) as error:
        cause = error.what if isinstance(error, InvalidRequest) else error
        what = f"the return annotation of {function!r} cannot be used to store its results: {cause}"
        raise InvalidRequest(what, advice="give memoize a `codec`") from error
