"""Queues in which the commands of one gateway wait for the keys that they change.

Commands that arrive during a commit on their key wait, and then run and commit together. So a key that many clients
write costs one commit for each round trip, not one for each client. The queues only avoid conflicts: each commit still
checks the versions of its rows.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Sequence
from contextlib import suppress
from typing import NamedTuple

from zkv.errors import Unavailable, ZkvError
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import Reply
from zkv.net import machine

Commit = Callable[[Sequence[CommandBatch]], Awaitable[list[list[Reply]]]]


class _Waiter(NamedTuple):
    """A client that waits for a key.

    With a `batch`, the queue executes it together with other batches. With None, the client gets the key as a lock, and
    executes its commands itself.
    """

    batch: CommandBatch | None
    result: asyncio.Future[list[Reply]]
    since_s: float


class KeyQueues:
    """One queue for each key that a command of this gateway is changing.

    Invariants:
    - a key is in `waiting` exactly while one holder has it: a client, or a task that commits several batches
    - the waiters of a key get it in the order of their arrival

    `commit` executes several batches with one commit, and returns the replies of each.
    """

    def __init__(self, commit: Commit) -> None:
        self.commit = commit
        self.waiting: dict[Hashable, deque[_Waiter]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def join(self, key: Hashable, batch: CommandBatch | None) -> asyncio.Future[list[Reply]]:
        """Queue a batch for a key. The future has its replies, or raises Unavailable.

        With `batch` None, the future ends with no replies when the caller has got the key as a lock.
        """
        result: asyncio.Future[list[Reply]] = asyncio.get_running_loop().create_future()
        is_free = self.try_lock(key)
        self.waiting[key].append(_Waiter(batch, result, machine.monotonic_s()))
        if is_free:
            self.release(key, None)
        return result

    def try_lock(self, key: Hashable) -> bool:
        """Take the key without waiting, and return True. Returns False if another command has it."""
        if key in self.waiting:
            return False
        self.waiting[key] = deque()
        return True

    async def lock(self, key: Hashable) -> None:
        """Wait until no other command has the key, and take it until `release`. Raises Unavailable."""
        if self.try_lock(key):
            return
        waiter = self.join(key, None)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled() and waiter.exception() is None:
                self.release(key, None)
            raise

    def release(self, key: Hashable, outage: ZkvError | None) -> None:
        """Pass the key on: to the next client that locks it, or to one commit of the next waiting batches.

        `outage` says that the last holder got no reply from the cluster. Commands that have waited longer than QUEUED_S
        then fail too, so that they do not each wait for a time-out of their own.
        """
        waiting = self.waiting[key]
        while outage is not None and waiting and machine.monotonic_s() - waiting[0].since_s > limits.QUEUED_S:
            result = waiting.popleft().result
            if not result.cancelled():
                result.set_exception(Unavailable(outage.what))
        while waiting and waiting[0].result.cancelled():
            waiting.popleft()
        if not waiting:
            del self.waiting[key]
            return
        first = waiting.popleft()
        if first.batch is None:
            first.result.set_result([])
            return
        first.batch.queue = self, key
        together = [first, *_take_sharing(waiting, [first.batch])]
        task = asyncio.get_running_loop().create_task(self._commit_together(key, together))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def commit_with_waiting(
        self, key: Hashable, batches: Sequence[CommandBatch], commit: Commit
    ) -> list[list[Reply]]:
        """Commit the batches that hold a key together with those that now wait for it. Returns their own replies."""
        return await _commit_and_reply(commit, batches, _take_sharing(self.waiting[key], batches))

    async def _commit_together(self, key: Hashable, waiting: Sequence[_Waiter]) -> None:
        try:
            with suppress(Exception):  # the waiters have got it
                await _commit_and_reply(self.commit, (), waiting)
        finally:
            last = waiting[-1].batch
            self.release(key, None if last is None else last.outage)


def _take_sharing(waiting: deque[_Waiter], batches: Sequence[CommandBatch]) -> list[_Waiter]:
    """Remove and return the first waiters, as far as they fit one commit with these batches."""
    keys, taken = batches[0].keys.keys(), list[_Waiter]()
    further_keys = sum([len(one.keys.keys() - keys) for one in batches[1:]])
    while waiting and (batch := waiting[0].batch) and len(batches) + len(taken) < limits.COMMANDS_OF_KEY_MAX:
        further_keys += len(batch.keys.keys() - keys)
        if further_keys > limits.FURTHER_KEYS_MAX:
            break
        waiter = waiting.popleft()
        if not waiter.result.cancelled():
            taken.append(waiter)
    return taken


async def _commit_and_reply(
    commit: Commit, own: Sequence[CommandBatch], waiting: Sequence[_Waiter]
) -> list[list[Reply]]:
    """Commit the caller's `own` batches and those of the waiters, answer the waiters, and return the other replies."""
    try:
        replies = await commit([*own, *[waiter.batch for waiter in waiting if waiter.batch is not None]])
        for waiter, reply in zip(waiting, replies[len(own) :], strict=True):
            if not waiter.result.done():
                waiter.result.set_result(reply)
        return replies[: len(own)]
    except Exception as error:  # a bug: each connection answers it
        for waiter in waiting:
            if not waiter.result.done():
                waiter.result.set_exception(error)
        raise
    finally:
        for waiter in waiting:
            waiter.result.cancel()


class ScriptLocks:
    """The keys that a commit with scripts holds in the queues of all commands.

    Scripts that run longer than `hold_s` release the keys, so that they do not block other clients. Those clients can
    then cause a conflict. So `hold_s` grows after each such run, and the next run keeps the keys longer.
    """

    def __init__(self, queues: KeyQueues, keys: Sequence[Hashable]) -> None:
        self._queues = queues
        self._keys = keys
        self._locked: list[Hashable] = []
        self._began_s = 0.0  # of the last run
        self._timer: asyncio.TimerHandle | None = None
        self.hold_s = limits.SCRIPT_HOLD_S

    async def lock(self) -> None:
        """Take, in order, each key that is not held yet, and wait for other holders. Raises Unavailable."""
        for key in self._keys[len(self._locked) :]:
            await self._queues.lock(key)
            self._locked.append(key)

    def release(self, outage: ZkvError | None = None) -> None:
        """Pass all held keys on to their next waiters. For `outage`, see KeyQueues.release."""
        locked, self._locked = self._locked, []
        for key in locked:
            self._queues.release(key, outage)

    def __enter__(self) -> None:
        """Start the timer that releases the keys, while the scripts run or wait for a worker."""
        self._began_s = machine.monotonic_s()
        self._timer = asyncio.get_running_loop().call_later(self.hold_s, self.release) if self._locked else None

    def __exit__(self, *error: object) -> None:
        if self._timer is not None:
            self._timer.cancel()

    async def ended(self) -> None:
        """If the keys were released while the scripts ran, increase `hold_s`, and try to take them for the commit."""
        if len(self._locked) < len(self._keys):
            took_s = max(machine.monotonic_s() - self._began_s, self.hold_s)
            self.hold_s = min(2 * took_s, limits.SCRIPT_S_MAX)
            with suppress(Unavailable):  # the commit needs no lock, and reports the outage by itself
                await self.lock()
