"""Executes commands: loads the keys that they use, runs them in memory, and commits what they have changed.

A read waits for no write. A command that writes first waits until no other command of this gateway
changes its keys, and the commands that wait for the same key then share one commit. Likewise, the XREADs that arrive
during an XREAD of the same keys share the next read.

Transactions and commands with several keys first wait in a queue for exactly that set of keys, where they can share
commits. This helps job queues, whose workers all name the same keys.

The scripts of one user share commits if their first key is the same, since their other keys often name a single job.
They then wait for their keys in queues of that user. So the common queue of a key has at most one commit with scripts
of each user.
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Hashable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import NamedTuple
from zlib import crc32

from zkv.documents.meter import tick
from zkv.errors import Unavailable, ZkvError
from zkv.gateway.large_replies import LargeReplies
from zkv.gateway.redis.cluster.pubsub import Relay
from zkv.gateway.redis.commands.flags import BLIND, BLOCKS, ONLY_KEYS, RUNS_SCRIPT
from zkv.gateway.redis.commands.registry import Blocked, Context, Message
from zkv.gateway.redis.commands.scripting import named_scripts
from zkv.gateway.redis.commands.scripts.context import ScriptContext
from zkv.gateway.redis.commands.scripts.memory import WorkingSetMemory
from zkv.gateway.redis.commands.scripts.runner import Lua, Runner, ScriptEnded
from zkv.gateway.redis.engine.attempts import Attempts
from zkv.gateway.redis.engine.blocked_clients import BlockedClients
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch
from zkv.gateway.redis.engine.deletion_counts import only_deletes
from zkv.gateway.redis.engine.error_replies import error_reply, is_outage, lacks_room
from zkv.gateway.redis.engine.key_queues import KeyQueues, ScriptLocks
from zkv.gateway.redis.engine.statistics import Statistics
from zkv.gateway.redis.engine.tracking.tracked_keys import TrackedKeys
from zkv.gateway.redis.engine.turns import Turn, Turns
from zkv.gateway.redis.engine.watched_keys import has_changed
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.model.recent_rows import NewKeys, RecentRows
from zkv.gateway.redis.model.row_store import RowAddress, Rows
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.model.script_cache import KnownScripts, Scripts
from zkv.gateway.redis.model.streamed_replies import large_strings_of
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, Abandoned, RedisError, Reply, reply_bytes
from zkv.gateway.redis.protocol.time_slices import TimeSlice, in_slices, on_rows
from zkv.limits import BATCH_OPERATIONS_MAX
from zkv.net import machine


class _Outcome(NamedTuple):
    """The result of one run of a batch. `messages` are published after the commit; their keys are command indexes."""

    replies: list[Reply]
    messages: dict[int, list[Message]]
    memory: dict[object, object]
    is_refused: bool = False
    reply_bytes: int = 0


_Execution = Callable[[WorkingSet], list[_Outcome] | Coroutine[object, object, list[_Outcome]]]


class Executor:
    """Executes the commands of all connections of a gateway.

    `execute` lets a batch wait for its keys. `_commit` then gives one or more batches to an `Attempts`, which runs
    `_outcomes` until a commit succeeds.

    Invariants:
    - each commit checks the versions of the rows that it has read, so the queues only avoid conflicts
    - a batch takes its keys in sorted order, so two batches cannot wait for each other
    - messages are published only after the commit of their commands

    Fields:
    - `rows` reads and writes the tables
    - `recent` and `new_keys` are hints that save a load
    - `queues` has the commands that wait for a key
    - `blocked` and `tracked` learn of each commit, to wake blocked clients and to send invalidations
    - `relay` sends published messages, and `subscribers` returns the number of clients that get a message
    """

    def __init__(self, rows: Rows, relay: Relay, subscribers: Callable[[Message], int], lua: Lua) -> None:
        self.rows = rows
        self.recent = RecentRows()
        self.statistics = Statistics()
        self.large_replies = LargeReplies()
        self._relay = relay
        self._subscribers = subscribers
        self.new_keys = NewKeys()
        self.blocked = BlockedClients(rows)
        self.tracked = TrackedKeys()
        self.scripts = KnownScripts(rows, SYSTEM_DATABASE)
        self._lua = lua
        self.running_scripts = lua.running
        self._long_executions = asyncio.Semaphore(limits.LONG_EXECUTIONS)
        self._turns = Turns(rows)
        self.queues = KeyQueues(self._commit_in_turn)
        self._reader_queues = KeyQueues(self._commit)
        self._script_queues = KeyQueues(self._commit_scripts)
        self._first_key_queues = KeyQueues(self._commit_scripts_of_user)
        self._key_set_queues = KeyQueues(self._commit_with_keys)

    async def flush(self, databases: Sequence[int]) -> None:
        """Delete all keys of these databases, clear the row cache, and invalidate tracked keys. Raises RedisError."""
        self.recent.clear()
        try:
            await self.rows.flush(databases)
        except ZkvError as error:
            raise error_reply(error) from error
        self.tracked.lose(databases)

    async def execute(self, batch: CommandBatch) -> list[Reply]:
        """Execute a batch and return its replies.

        An error of the cluster becomes a reply too. Raises RedisError if a key is too long.

        A pipeline can get fewer replies than it has commands. It stops after PIPELINE_REPLY_BYTES of replies or after
        PIPELINE_SCRIPTS_S of scripts, and the remaining commands are not executed.
        """
        if batch.arguments > BATCH_OPERATIONS_MAX:
            await in_slices(CommandBatch.list_keys, batch)
        else:
            batch.list_keys()
        events = self.rows.events
        if batch.writes and events.renewal is not None and not events.is_known:
            await events.renewal()
        keys = _lock_order(batch.keys)
        if self.blocked.ready and not batch.awaited:
            await self.blocked.after_ready(batch)
        if not batch.flags & RUNS_SCRIPT:
            if batch.writes and (len(keys) > 1 or (keys and batch.is_transaction)) and not batch.watched:
                return await self._wait_for_keys(self._key_set_queues, [tuple(keys)], batch)
            if batch.flags & BLOCKS and keys and not (batch.writes or batch.is_transaction):
                return await self._wait_for_keys(self._reader_queues, [tuple(keys)], batch)
            return await self._wait_for_keys(self.queues, keys, batch)
        named = [
            digests for call in batch.calls if (digests := named_scripts(call.command.name, call.arguments)) is not None
        ]
        try:
            scripts = await self.scripts.current(chain.from_iterable(named)) if named else Scripts()
        except ZkvError as error:
            return batch.refuse(error_reply(error))
        user = "" if batch.rights is None else batch.rights.owner
        runners = [Runner(self._lua, user, scripts) for _ in range(1 if batch.is_transaction else len(batch.calls))]
        batch.runners = runners * len(batch.calls) if batch.is_transaction else runners  # each has its own budget
        first = [(user, next(iter(batch.keys)))] if keys else []
        replies = await self._wait_for_keys(self._first_key_queues, first, batch)
        if any(call.command.name == "script|flush" for call in batch.calls):
            await self.scripts.flushed()
        return replies

    async def _wait_for_keys(self, queues: KeyQueues, keys: Sequence[Hashable], batch: CommandBatch) -> list[Reply]:
        """Execute the batch when no other command of `queues` changes its keys, and return its replies.

        Of the reads, only XREAD waits. A batch that waits for a single key can share the commit of others.
        If it may need a turn, the queue's task executes it, so that its client cannot cancel a shared commit.
        """
        if not batch.writes and queues is not self._reader_queues:
            return (await queues.commit([batch]))[0]
        may_share = not batch.is_transaction or queues is self._key_set_queues
        if not (may_share and len(keys) == 1 and (keys[0] in queues.waiting or self._turns.contended)):
            return (await _commit_locked(queues, keys, [batch]))[0]
        try:
            return await queues.join(keys[0], batch)
        except Unavailable as error:  # the commands that held the key before got no reply from the cluster
            return _refuse_all([batch], error)[0]

    async def _commit_with_keys(self, batches: Sequence[CommandBatch]) -> list[list[Reply]]:
        """Commit batches that all name the same keys, as soon as no other command changes those keys."""
        return await _commit_locked(self.queues, _lock_order(batches[0].keys), batches)

    async def _commit_scripts_of_user(self, batches: Sequence[CommandBatch]) -> list[list[Reply]]:
        """Commit batches with scripts of one user when no other script of the user changes their keys."""
        user = batches[0].runners[0].user
        return await _commit_locked(self._script_queues, [(user, key) for key in _written_keys(batches)], batches)

    async def _commit_scripts(self, batches: Sequence[CommandBatch]) -> list[list[Reply]]:
        """Commit batches with scripts when no other command changes their keys."""
        locks = ScriptLocks(self.queues, _written_keys(batches))
        try:
            await locks.lock()
            return await self._commit_in_turn(batches, locks)
        except Unavailable as error:  # the commands that held the key before got no reply from the cluster
            return _refuse_all(batches, error)
        finally:
            locks.release(batches[-1].outage)

    def _commit_in_turn(
        self, batches: Sequence[CommandBatch], locks: ScriptLocks | None = None
    ) -> Coroutine[object, object, list[list[Reply]]]:
        """Commit batches that hold their keys in this gateway. On a contended key, first wait for the turn."""
        if (
            self._turns.contended
            and not batches[0].watched
            and (turn := self._turns.needed_for(_written_keys(batches)))
        ):
            return self._commit_after(turn, batches, locks)
        return self._commit(batches, locks)

    async def _commit_after(
        self, turn: Turn, batches: Sequence[CommandBatch], locks: ScriptLocks | None
    ) -> list[list[Reply]]:
        """Wait for the turn, and commit the batches together with those that have arrived meanwhile."""
        commit, queue = partial(self._commit, locks=locks, turn=turn), batches[0].queue
        try:
            await turn.wait()
            return await (commit(batches) if queue is None else queue[0].commit_with_waiting(queue[1], batches, commit))
        finally:
            turn.reserved.release()

    async def _commit(
        self, batches: Sequence[CommandBatch], locks: ScriptLocks | None = None, turn: Turn | None = None
    ) -> list[list[Reply]]:
        """Execute batches with one commit, publish their messages, and return the replies of each batch.

        If that commit is refused, it executes smaller parts one after the other where that can help. `locks` is given
        if the batches have scripts.
        """
        is_divisible = len(batches) == 1 and batches[0].is_divisible
        used = await self._used_rows(batches)
        if locks is None:
            run: _Execution = partial(self._outcomes, batches)
        else:
            run = partial(self._script_outcomes, batches, locks, used)
        attempts = Attempts[list[_Outcome]](
            self.rows,
            self.recent,
            used,
            run,
            self._long_executions,
            is_divisible=is_divisible,
            is_shared=len(batches) > 1,
            has_watch=bool(batches[0].watched),
        )
        if turn is not None:
            attempts.reserved = turn.reserved
            turn.fill(used, [key for batch in batches for key in batch.keys])
        try:
            outcomes: list[_Outcome] | RedisError | ZkvError = await attempts.result()
        except (RedisError, ZkvError) as error:
            outcomes = error
        if not isinstance(outcomes, list):
            attempts.release(outcomes)
            return await self._after_refusal(batches, locks, outcomes)
        attempts.release()
        if attempts.reserved is not None:
            self._turns.committed(attempts.reserved.changed, attempts.written)
        self._pass_on(attempts, batches, outcomes)
        if attempts.deletions is not None:
            for batch, outcome in zip(batches, outcomes, strict=True):
                await on_rows(len(batch.keys), partial(attempts.deletions.correct, batch), outcome.replies)
        if any(outcome.messages for outcome in outcomes):
            await self._publish(batches, outcomes)
        return [outcome.replies for outcome in outcomes]

    def _pass_on(
        self, attempts: Attempts[list[_Outcome]], batches: Sequence[CommandBatch], outcomes: Sequence[_Outcome]
    ) -> None:
        """Tell the batches, the tracking clients and the blocked clients what a commit has done."""
        self.statistics.add_lookups(*attempts.lookups)
        # All later batches are blocked too. Otherwise the commit can have an element that the blocked one has not seen.
        is_last = True
        for batch, outcome in zip(reversed(batches), reversed(outcomes), strict=True):
            batch.memory, batch.is_refused = outcome.memory, outcome.is_refused
            batch.reply_bytes = outcome.reply_bytes
            batch.is_streamed = attempts.is_streamed and any(large_strings_of(outcome.replies))
            if outcome.replies and isinstance(blocked := outcome.replies[0], Blocked):
                addresses = [RowAddress(batch.calls[0].database, metadata_key(key)) for key in blocked.keys]
                batch.awaited = {address: attempts.version(address, after_commit=is_last) for address in addresses}
            else:
                is_last = False
        if self.tracked.feeds:  # before the changefeed has them, so that a client reads its own writes
            self.tracked.changed(attempts.written)
        if self.blocked.by_key:
            self.blocked.changed(attempts.written)

    async def _after_refusal(
        self, batches: Sequence[CommandBatch], locks: ScriptLocks | None, error: RedisError | ZkvError
    ) -> list[list[Reply]]:
        """Handle a refused commit: try smaller parts where that can help, and otherwise reply with the error.

        Parts can help after a limit or a conflict. They also help with a full table or disk, which still accepts reads
        and deletions.
        """
        is_divisible = len(batches) == 1 and batches[0].is_divisible
        if isinstance(error, ZkvError) and not (lacks_room(error) and (len(batches) > 1 or is_divisible)):
            return _refuse_all(batches, error)
        if isinstance(ended := error.__cause__, ScriptEnded) and ended.runner is not None:
            ended.runner.ending = ended  # so that the killed script does not run again with each half
        if len(batches) > 1:
            middle = len(batches) // 2
            return [*await self._commit(batches[:middle], locks), *await self._commit(batches[middle:], locks)]
        if not is_divisible and isinstance(error, RedisError):
            return [batches[0].refuse(error)]
        return [await self._commit_halves(batches[0], locks)]

    async def _commit_halves(self, batch: CommandBatch, locks: ScriptLocks | None) -> list[Reply]:
        """Commit the halves of a batch one after the other. The second half can be left for a later execution.

        It is left after large replies. It is also left after a streamed reply, because it could replace the string
        before that is sent. And it is left if reads are tracked, because `reads` holds only one version of a key.
        """
        first, second = batch.halves()
        replies, room = (await self._commit([first], locks))[0], limits.PIPELINE_REPLY_BYTES
        may_go_on = len(replies) == len(first.calls) and not first.is_streamed and batch.reads is None
        if may_go_on and reply_bytes(replies, room) <= room:
            replies = replies + (await self._commit([second], locks))[0]
        batch.is_streamed = first.is_streamed or second.is_streamed
        batch.reply_bytes = first.reply_bytes + second.reply_bytes
        return replies

    async def _publish(self, batches: Sequence[CommandBatch], outcomes: Sequence[_Outcome]) -> None:
        """Send the messages. If that fails, an error replaces the reply of each command that has published."""
        try:
            await self._relay.publish(
                [message for outcome in outcomes for sent in outcome.messages.values() for message in sent]
            )
        except ZkvError as error:
            for batch, outcome in zip(batches, outcomes, strict=True):
                reply = error_reply(error)
                if batch.writes:
                    reply = RedisError(
                        f"UNKNOWN zkv: {error.what}; the writes were done, but perhaps no message was sent"
                    )
                for place in outcome.messages:
                    outcome.replies[place] = reply

    async def _used_rows(self, batches: Sequence[CommandBatch]) -> UsedRows:
        """Return a new UsedRows for an execution, which wants the keys that the batches name or watch.

        A single command that only replaces its keys wants none. Only batches that write may use the cache of rows.
        """
        calls = batches[0].calls if len(batches) == 1 else [call for batch in batches for call in batch.calls]
        if not batches[0].writes:  # either all batches write, or none
            used = UsedRows(None, self.new_keys, ("", 0))
        else:
            name = calls[0].command.name
            script = calls[0].arguments[0] if name.startswith("eval") else b""
            used = UsedRows(self.recent, self.new_keys, (name, crc32(script)))
            used.has_reads = any(not call.command.writes or call.command.flags & RUNS_SCRIPT for call in calls)
        if batches[0].flags & ONLY_KEYS:
            used.only_keys = all(call.command.flags & ONLY_KEYS for call in calls)
            used.only_deletes = not used.has_reads and all(map(only_deletes, batches))
        if not _is_blind(calls) or batches[0].watched:
            wanted: dict[RowAddress, object] = {}
            for batch in batches:
                wanted |= batch.keys
                wanted |= batch.watched
            await on_rows(len(wanted), used.want, wanted)
        return used

    def _outcomes(self, batches: Sequence[CommandBatch], working_set: WorkingSet) -> list[_Outcome]:
        """Run the handlers of all batches on one working set."""
        return together(partial(self._outcome, working_set), batches)

    def _outcome(self, working_set: WorkingSet, batch: CommandBatch) -> _Outcome:
        if batch.watched and has_changed(working_set, batch.watched):
            return _Outcome([NULL_ARRAY], {}, {}, is_refused=True)
        outcome = _Outcome([], {}, {**batch.memory})  # a copy, because the working set can be outdated
        before = working_set.reply_bytes
        together(partial(self._add_reply, working_set, batch, outcome), _calls_with_room(working_set, batch, outcome))
        return _Outcome(outcome.replies, outcome.messages, outcome.memory, reply_bytes=working_set.reply_bytes - before)

    def _add_reply(self, working_set: WorkingSet, batch: CommandBatch, outcome: _Outcome, call: Call) -> None:
        tick()
        self._run(call, self._context(Context, working_set, batch, call, outcome), outcome)
        working_set.count_reply(outcome.replies[-1])

    async def _script_outcomes(
        self,
        batches: Sequence[CommandBatch],
        locks: ScriptLocks,
        rows: UsedRows,
        working_set: WorkingSet,
    ) -> list[_Outcome]:
        """Run batches with scripts on one working set.

        A conflict or a missing page of one script makes all of them run again. So this raises Abandoned, which makes
        the caller try halves, if a slow script shares the commit.
        """
        used, may_halve = WorkingSetMemory(working_set), len(batches) > 1 or batches[0].is_divisible
        if may_halve and any(runner.is_slow for batch in batches for runner in batch.runners):
            raise Abandoned("a script is too slow to share a commit")
        with locks:
            outcomes = [await self._script_outcome(working_set, batch, used) for batch in batches]
        if not rows.is_reserved:  # otherwise a command that has a lock can be waiting for this commit
            await locks.ended()
        return outcomes

    async def _script_outcome(self, working_set: WorkingSet, batch: CommandBatch, used: WorkingSetMemory) -> _Outcome:
        """Run one batch with scripts. Unlike in `_outcome`, a handler can be a coroutine that waits for a worker."""
        if has_changed(working_set, batch.watched):
            return _Outcome([NULL_ARRAY], {}, {}, is_refused=True)
        for runner in set(batch.runners):
            runner.begin_attempt()
        outcome, scripts = _Outcome([], {}, {**batch.memory}), batch.runners[0].scripts
        time_slice, before = TimeSlice(), working_set.reply_bytes
        end_s = machine.monotonic_s() + limits.PIPELINE_SCRIPTS_S
        for place, call in enumerate(_calls_with_room(working_set, batch, outcome)):
            if time_slice.is_over():
                await time_slice.pause()
            context = self._context(ScriptContext, working_set, batch, call, outcome)
            context.runner, context.scripts, context.used = batch.runners[place], scripts, used
            self._run(call, context, outcome)
            if isinstance(running := outcome.replies[place], Coroutine):
                try:
                    outcome.replies[place] = await running
                except RedisError as error:
                    outcome.replies[place] = error
                if context.messages:
                    outcome.messages[place] = context.messages
            working_set.count_reply(outcome.replies[place])
            scripts = context.scripts
            if batch.is_divisible and machine.monotonic_s() > end_s:
                break  # or a slow script would run again whenever a later one does
        return outcome._replace(reply_bytes=working_set.reply_bytes - before)

    def _context[C: Context](
        self, kind: type[C], working_set: WorkingSet, batch: CommandBatch, call: Call, outcome: _Outcome
    ) -> C:
        c = kind(
            working_set,
            call.database,
            working_set.random,
            self._subscribers,
            version=batch.version,
            rights=batch.rights,
        )
        c.is_last_attempt, c.memory, c.is_cluster = batch.is_last_attempt, outcome.memory, batch.is_cluster
        c.may_stream, c.may_write = batch.may_stream and not batch.flags & RUNS_SCRIPT, batch.writes
        c.reads = batch.reads
        return c

    def _run(self, call: Call, context: Context, outcome: _Outcome) -> None:
        try:
            outcome.replies.append(context.call(call.command, call.arguments))
        except RedisError as error:
            # The traceback would keep the working set until a garbage collection.
            outcome.replies.append(error.with_traceback(None))
        if context.messages:
            outcome.messages[len(outcome.replies) - 1] = context.messages


async def _commit_locked(
    queues: KeyQueues, keys: Sequence[Hashable], batches: Sequence[CommandBatch]
) -> list[list[Reply]]:
    """Take the keys in the given order, commit the batches, and release the keys."""
    locked: list[Hashable] = []
    try:
        for key in keys:
            await queues.lock(key)
            locked.append(key)
        return await queues.commit(batches)
    except Unavailable as error:  # the commands that held the key before got no reply from the cluster
        return _refuse_all(batches, error)
    finally:
        for key in locked:
            queues.release(key, batches[-1].outage)


def _calls_with_room(working_set: WorkingSet, batch: CommandBatch, outcome: _Outcome) -> Iterator[Call]:
    """Yield the commands of a batch. A pipeline ends early when its replies so far are too large."""
    for call in batch.calls:
        if working_set.reply_bytes > limits.PIPELINE_REPLY_BYTES and not batch.is_transaction and outcome.replies:
            return
        yield call


def _lock_order(keys: Collection[RowAddress]) -> list[RowAddress]:
    """Return the keys to wait for, in order.

    A command with more than BATCH_OPERATIONS_MAX keys waits for none, and relies on the versions that its commit
    checks.
    """
    return sorted(keys) if len(keys) <= BATCH_OPERATIONS_MAX else []


def _written_keys(batches: Sequence[CommandBatch]) -> list[RowAddress]:
    return _lock_order({key for batch in batches if batch.writes for key in batch.keys})


def _refuse_all(batches: Sequence[CommandBatch], error: ZkvError) -> list[list[Reply]]:
    for batch in batches:
        batch.outage = error if is_outage(error) else None
    return [batch.refuse(error_reply(error)) for batch in batches]


def _is_blind(calls: Sequence[Call]) -> bool:
    """Whether there is exactly one command and it replaces its keys, so that usually nothing has to be read."""
    return len(calls) == 1 and bool(calls[0].command.flags & BLIND)
