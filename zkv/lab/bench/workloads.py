"""The requests of each workload, for the callback client and as calls of the other clients."""

from collections.abc import Awaitable, Callable
from itertools import accumulate
from random import Random

from zkv.client.aio import AsyncClient
from zkv.client.client import Client
from zkv.core.client import operations
from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.commands import Put
from zkv.lab.bench.plan import BATCH, Plan, Workload, key_of

_STEP = 7_919  # a prime, so that every key is used before one repeats; except if the number of keys is a multiple
_DRAWN = 1 << 17  # random keys that are drawn in advance and repeated
_ZIPF = 0.99  # the exponent of YCSB
_READS = {Workload.a: 0.5, Workload.b: 0.95, Workload.c: 1.0}

Drawn = list[tuple[bool, bytes]]  # (is a read, key)


def zipfian(count: int, samples: int, rng: Random) -> list[int]:
    """Draw `samples` numbers below `count`, scattered over the range.

    The frequency of the n-th most frequent number is proportional to 1 / n ** 0.99.
    """
    sums = list(accumulate(1.0 / rank**_ZIPF for rank in range(1, count + 1)))
    return [rank * _STEP % count for rank in rng.choices(range(count), cum_weights=sums, k=samples)]


class Stream:
    """An endless sequence of requests. `part` is the number of the process; each process starts at another key.

    `keys` limits the stream to the keys of one server, for a store whose clients choose the server.
    """

    def __init__(self, plan: Plan, table: str, part: int = 0, *, keys: list[bytes] | None = None) -> None:
        self._plan = plan
        self._table = table
        self._keys = [key_of(number) for number in range(plan.keys)] if keys is None else keys
        self._value = b"v" * plan.value_bytes
        self._position = part * (len(self._keys) // 7 + 1) % len(self._keys)
        self._drawn = self._draw(Random(part)) if plan.workload in _READS else []
        self._next_drawn = 0

    def requests(self) -> Callable[[], Request[object]]:
        """Return a function that creates the next request for a CallbackClient."""
        value, table, w, r = self._value, self._table, self._plan.w, self._plan.r
        match self._plan.workload:
            case Workload.put:
                return lambda: operations.put(self._key(), value, table=table, w=w)
            case Workload.get:
                return lambda: operations.get(self._key(), table=table, r=r)
            case Workload.mput:
                return lambda: operations.mput(dict.fromkeys(self._batch(), value), table=table, w=w)
            case Workload.mget:
                return lambda: operations.mget(self._batch(), table=table, r=r)
            case Workload.scan:
                return self._scan
            case Workload.transaction:
                return lambda: commit_request([], [(table, Put(key, value)) for key in self.pair()])
            case _:
                return self._mixed

    def calls(self, client: Client) -> Callable[[], object]:
        """Return a function that runs the next request through a sync client and returns the result."""
        if self._plan.workload is Workload.scan:
            return lambda: list(client.scan(self._first(), limit=BATCH, table=self._table, r=self._plan.r))
        request = self.requests()
        return lambda: client.ask(request()).result()

    def awaitables(self, client: AsyncClient) -> Callable[[], Awaitable[object]]:
        """Return a function that starts the next request of an asyncio client and returns its awaitable."""
        value, table, w, r = self._value, self._table, self._plan.w, self._plan.r

        async def scan() -> object:
            return [row async for row in client.scan(self._first(), limit=BATCH, table=table, r=r)]

        async def transaction() -> None:
            async with client.transaction() as txn:
                for key in self.pair():
                    txn.put(key, value, table=table)

        match self._plan.workload:
            case Workload.put:
                return lambda: client.put(self._key(), value, table=table, w=w)
            case Workload.get:
                return lambda: client.get(self._key(), table=table, r=r)
            case Workload.mput:
                return lambda: client.mput(dict.fromkeys(self._batch(), value), table=table, w=w)
            case Workload.mget:
                return lambda: client.mget(self._batch(), table=table, r=r)
            case Workload.scan:
                return scan
            case Workload.transaction:
                return transaction
            case _:
                return lambda: client.ask(self._mixed())

    def operation(self) -> tuple[bool, bytes]:
        """Return whether the next operation on a single key is a read, and its key. For clients of other stores."""
        if not self._drawn:
            return not self._plan.workload.writes, self._key()
        self._next_drawn = number = (self._next_drawn + 1) % _DRAWN
        return self._drawn[number]

    def pair(self) -> list[bytes]:
        """Return the two keys of the next transaction."""
        return [self._key(), self._key()]

    def _key(self) -> bytes:
        self._position = position = (self._position + _STEP) % len(self._keys)
        return self._keys[position]

    def _batch(self) -> list[bytes]:
        keys, count = self._keys, len(self._keys)
        self._position = position = (self._position + BATCH) % count
        return (
            keys[position : position + BATCH]
            if position + BATCH <= count
            else keys[position:] + keys[: position + BATCH - count]
        )

    def _first(self) -> bytes:
        """Return a start key with at least BATCH - 1 keys after it."""
        self._position = position = (self._position + _STEP) % (len(self._keys) - BATCH + 1)
        return self._keys[position]

    def _scan(self) -> KeyRequest[ScanPage]:
        request = Scan(self._table, start=self._first(), limit=BATCH, r=self._plan.r).next_request()
        assert request is not None
        return request

    def _mixed(self) -> Request[object]:
        is_read, key = self.operation()
        if is_read:
            return operations.get(key, table=self._table, r=self._plan.r)
        return operations.put(key, self._value, table=self._table, w=self._plan.w)

    def _draw(self, rng: Random) -> Drawn:
        read_share = _READS[self._plan.workload]
        return [(rng.random() < read_share, self._keys[number]) for number in zipfian(len(self._keys), _DRAWN, rng)]


def rows_of(result: object) -> int:
    """Return the number of rows that a successful batch request has read or written."""
    if isinstance(result, ScanPage):
        return len(result.rows)
    assert isinstance(result, dict | list)
    return len(result)
